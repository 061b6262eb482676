"""The answers to `coord --help` and `coord --version`, which need neither click nor any command.

So they are quick, and work in a plain installation. A test compares `HELP` with the help that click makes.

Synopsis::

    answer(["--version"])  # "coord 0.2.0"
    answer(["ls", "/"])  # "": ask the command line
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from coord.version import __version__

EPILOG: Final = """\b
Examples:
  coord serve
  coord create /znode_test "this is the data of the znode_test"
  coord get -s /znode_test
  coord --server zk1:2181,zk2:2181/app ls -R /
  coord --auth digest:ann:secret setAcl /app auth::cdrwa
  coord multi "check -v 3 /lock; set /state on; delete /todo/7"
  coord export /app | coord --server zk9:2181 import - /copy

\b
Exit codes:
    0  done
    1  the server refused: no such znode, another version, not empty, …
       (or the output could not be written)
    2  the command line or an input file is wrong
    3  no server answered in time, or the connection was lost
       (a write may or may not have happened)
    4  the credentials or the ACL do not allow it
  130  interrupted by Ctrl-C (143: by SIGTERM)

\b
--timeout limits the connecting and the command. Work on whole subtrees
(ls -R, tree, export, import, deleteall, setAcl -R) has no time limit, as
long as there is a connection.
"""
"""The end of the help. ``\\b`` keeps click from wrapping the lines up to the next empty one."""

_INDENTED: Final = "\n".join(f"  {line}".rstrip() for line in EPILOG.splitlines() if line != "\b")

HELP: Final = f"""\
Usage: coord [OPTIONS] COMMAND [ARGS]...

  coord: ZooKeeper for people who write Python.

  To begin, run a server with `coord serve`. The commands below talk to a server
  of coord or of Apache ZooKeeper. Their names and options are those of zkCli.
  `coord help COMMAND` explains one. The options here can stand before or after
  the command; before `lock`, `elect` and `once`.

Options:
  --server HOST:PORT[,…][/CHROOT]
                                  The servers to try; local: starts one. Also:
                                  COORD_SERVER.  [default: 127.0.0.1:2181]
  --timeout SECONDS               The time limit.  [default: 10.0; x>0]
  --auth SCHEME:CREDENTIALS       Credentials, e.g. digest:user:password;
                                  repeatable. Also: COORD_AUTH (separated by
                                  blanks), which other users of the machine
                                  cannot see.
  --tls                           Encrypt the connections. The next three
                                  options do it, too.
  --tls-ca FILE                   The authorities whose certificates the servers
                                  have, if the system does not trust them. Also:
                                  COORD_TLS_CA.
  --tls-cert FILE                 Your certificate, for servers that demand one.
                                  Also: COORD_TLS_CERT.
  --tls-key FILE                  Its private key, if that is in another file.
                                  Also: COORD_TLS_KEY. COORD_TLS_PASSWORD opens
                                  it.
  --version                       The same as `version`.
  --json                          Print each result as one line of JSON, for
                                  scripts.
  -h, --help                      Show this message and exit.

Znodes:
  create                Create a znode and print its path.
  get                   Print a znode's data.
  set                   Replace a znode's data.
  ls                    List a znode's children.
  stat                  Print a znode's Stat.
  delete                Delete a znode without children.
  deleteall             Delete a znode and everything below it.
  getAcl                Print a znode's ACL.
  setAcl                Set a znode's ACL.
  sync                  Wait until the server has caught up with the leader.
  getEphemerals         List the ephemerals of this session.
  getAllChildrenNumber  Count the znodes below a path.
  setquota              Limit what is below a path.
  listquota             Print a path's limits, and what is used of them.
  delquota              Remove a path's limits, or only those that are named.
  whoami                Print the identities of this client.
  addauth               Add credentials: addauth digest user:password
  multi                 Do several operations, all or nothing.

Subtrees:
  tree                  Draw a subtree, with sizes, owners and watches.
  export                Write a subtree to a file: data and ACLs.
  import                Create the znodes of an export.

Holding and watching:
  lock                  Run a command while holding a lock.
  elect                 Run a command while being the leader.
  once                  Run a command on one of many machines.
  jobs                  Print the jobs of a timetable, or one job's runs.
  locks                 Print who holds a lock, and who waits.
  leader                Print who leads, and who waits.
  brokers               Print Kafka's brokers and what they lead.
  watch                 Print what changes below a path, live.
  top                   Show the servers, live.

Servers:
  members               Print the mode and the newest zxid of each server.
  yield                 Make the leader hand over to another member.
  config                Print the members of the ensemble.
  reconfig              Change the members of the ensemble, and print them.
  backup                Store the state of the ensemble in a file.
  version               Print the versions of coord and of the servers.
  bench                 Measure the rates and latencies of servers.

Programs:
  serve                 Run a server: coord serve, or coord serve zoo.cfg
  ensemble              Run an ensemble of servers on this machine: coord
                        ensemble 3
  init                  Found an ensemble of servers that were started with
                        `coord serve --join`
  leave                 Remove a server from its ensemble, and end it
  restore               Make a new ensemble from a backup or an archive: coord
                        restore FILE zoo.cfg
  inspect               Show what is in the files of a server or a backup, and
                        check them.
  migrate               Take over the data of Apache ZooKeeper: coord migrate
                        DATADIR zoo.cfg
  salvage               Recover what is left on a server's damaged disk: coord
                        salvage zoo.cfg
  demo                  Watch a cluster of brokers elect a controller. `coord
                        demo --list` shows more.
  shell                 Type commands in one session, like in zkCli.
  completion            Print the completion for bash, zsh or fish.
  console               Show znodes, locks and servers in a browser.

{_INDENTED}
"""


def answer(arguments: Sequence[str]) -> str:
    """Return what is to be printed, or "" if the arguments ask for something else."""
    if list(arguments) in ([], ["-h"], ["--help"]):
        return HELP.rstrip()
    return installed() if list(arguments) == ["--version"] else ""


def installed() -> str:
    """Return the line that ``coord --version`` prints."""
    return f"coord {__version__}"
