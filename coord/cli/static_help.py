"""The output of `coord help`, `--help` and `--version`, which needs neither click nor any command.

It is therefore fast, and works without the ``cli`` extra. ``python -m docs.reference_pages`` writes `HELP`
from click's help, and a test checks that it is current.
"""

from __future__ import annotations

import re
import textwrap
from collections.abc import Sequence
from typing import Final

from coord.version import __version__

EPILOG: Final = """\b
Examples:
  coord serve
  coord create /config "host=db1"
  coord get /config
  coord lock /jobs/nightly -- make report
  coord --server zk1:2181,zk2:2181/app ls -R /
  COORD_AUTH=digest:ann:secret coord setAcl /app auth::cdrwa
  coord multi "check -v 3 /lock; set /state on; delete /todo/7"
  coord export /app | coord --server zk9:2181 import - /copy

\b
Exit codes:
    0  success
    1  the request failed: no such znode, version mismatch, not empty, …
       (or the output could not be written)
    2  the command line or an input file is invalid
    3  no server answered in time, or the connection was lost
       (a write may or may not have been applied)
    4  authentication failed, or an ACL denied permission
  130  interrupted by Ctrl-C (143: by SIGTERM, 129: by SIGHUP)

\b
Client commands accept these options before or after their name, but
--timeout must come before `lock`, `elect` and `once`. It covers both
connecting and running the command. Commands on whole subtrees (ls -R, tree,
locks, export, import, deleteall, setAcl -R) have no time limit while the
client is connected. `serve`, `demo`, `ensemble`, `init`, `leave`, `restore`,
`inspect`, `migrate` and `salvage` have their own options instead.
"""
"""The end of the help. ``\\b`` keeps click from wrapping the lines up to the next empty one."""

_FURTHER_HELP: Final = """\
Choose the servers with --server HOST:PORT, or with --server local: for a local
server. `coord help` describes all commands, options and exit codes, and
`coord help COMMAND` describes one command."""

_INDENTED: Final = "\n".join(f"  {line}".rstrip() for line in EPILOG.splitlines() if line != "\b")

HELP: Final = f"""\
Usage: coord [OPTIONS] COMMAND [ARGS]...

  Distributed locks, leader election and job scheduling for Python, with a
  ZooKeeper-compatible server included.

  Run `coord help COMMAND` for details. The commands for znodes have zkCli's
  names and options, and also work with Apache ZooKeeper.

Everyday commands:
  serve                 Run a server: coord serve, or coord serve zoo.cfg
  demo                  Watch a cluster of brokers elect a controller. `coord
                        demo --list` lists all demos.
  console               Show znodes, locks and servers in a browser.
  shell                 Start an interactive shell, like zkCli.
  lock                  Run a command while holding a lock.
  once                  Run a cron job on only one of several machines.
  status                List the recipes in a subtree, stuck ones first.
  locks                 List the holders and waiters of the locks in a subtree.
  jobs                  List scheduled jobs, or the runs of one job.
  members               Print the mode and the latest zxid of each server.

Znodes:
  create                Create a znode and print its path.
  get                   Print a znode's data.
  set                   Replace a znode's data.
  ls                    List a znode's children.
  stat                  Print a znode's Stat.
  delete                Delete a znode that has no children.
  deleteall             Delete a znode and everything below it.
  getAcl                Print a znode's ACL.
  setAcl                Set a znode's ACL.
  sync                  Wait until the server has caught up with the leader.
  getEphemerals         List the ephemeral znodes of this session.
  getAllChildrenNumber  Count the znodes below a path.
  setquota              Set a quota on a subtree.
  listquota             Print a path's quota and its current usage.
  delquota              Remove a path's quota, or only the given limits.
  whoami                Print the identities of this client.
  addauth               Add credentials: addauth digest user:password
  multi                 Run several operations in one transaction.

Subtrees:
  tree                  Draw a subtree, with sizes, owners and watches.
  export                Export a subtree's data and ACLs to a file.
  import                Import a subtree from an export file.

Locks, jobs and monitoring:
  elect                 Run a command as the elected leader.
  unlock                Ask the holder of a lock to release it, or force a
                        release.
  leader                List the leader and candidates of an election.
  brokers               List Kafka brokers and the partitions they lead.
  watch                 Print changes to a subtree as they happen.
  top                   Show live server statistics.
  queue                 Inspect and repair a queue.
  topics                Inspect, change and repair Kafka topics.

Servers:
  ensemble              Run a local ensemble of servers: coord ensemble 3
  init                  Bootstrap an ensemble from servers started with `coord
                        serve --join`.
  leave                 Remove a server from its ensemble and stop it.
  restore               Create an ensemble from a backup or an archive: coord
                        restore FILE zoo.cfg
  inspect               Show and verify the contents of a server's data files or
                        of a backup.
  prune                 Delete the old files of a log archive: coord prune
                        ARCHIVE --days 30
  migrate               Migrate the data of Apache ZooKeeper: coord migrate
                        DATADIR zoo.cfg
  salvage               Recover the readable data from a server's damaged disk:
                        coord salvage zoo.cfg
  yield                 Transfer the leadership to another member.
  config                Print the members of the ensemble.
  reconfig              Change the members of the ensemble, and print them.
  backup                Back up the ensemble's state to a file.
  raise-tokens          Make all later fencing tokens exceed a given one.
  version               Print the versions of coord and of the servers.
  bench                 Measure the throughput and latency of servers.

Other tools:
  completion            Print the completion script for bash, zsh or fish.

Options:
  --server HOST:PORT[,…][/CHROOT]
                                  Servers to connect to, or local: for a local
                                  server. Environment: COORD_SERVER.  [default:
                                  127.0.0.1:2181]
  --timeout SECONDS               Time limit for connecting and running the
                                  command.  [default: 10.0; x>0]
  --auth SCHEME:CREDENTIALS       Credentials, e.g. digest:user:password or
                                  kerberos:zookeeper. Repeatable. Environment:
                                  COORD_AUTH (space-separated), which other
                                  users of the machine cannot see.
  --acl ACL                       ACL for new znodes that are not given one,
                                  e.g. auth::cdrwa (default: open to everyone).
                                  Environment: COORD_ACL.
  --tls                           Connect with TLS. Implied by the next three
                                  options.
  --tls-ca FILE                   CA bundle for verifying the servers (default:
                                  the system's trust store). Environment:
                                  COORD_TLS_CA.
  --tls-cert FILE                 Client certificate, for servers that require
                                  one. Environment: COORD_TLS_CERT.
  --tls-key FILE                  Private key of the client certificate, if it
                                  is in a separate file. Environment:
                                  COORD_TLS_KEY, and COORD_TLS_PASSWORD for its
                                  password.
  --version                       Print the version of coord, without asking a
                                  server.
  --json                          Print each result as one line of JSON, for
                                  scripts.
  -h, --help                      Show this message and exit.

{_INDENTED}
"""


def static_output(arguments: Sequence[str]) -> str:
    """Return the text to print if the arguments ask only for the help or the version, and "" otherwise."""
    match list(arguments):
        case [] | ["-h"] | ["--help"]:
            return short_help()
        case ["help"]:
            return HELP.rstrip()
        case ["--version"]:
            return version_line()
    return ""


def short_help() -> str:
    """Return the everyday commands of `HELP` with their descriptions, and the others by name."""
    commands = HELP.partition("\n\nOptions:")[0]
    usage, description, _, everyday, *sections = commands.split("\n\n")
    others = "\n".join(["Other commands:", *map(_names_in, sections)])
    return "\n\n".join([usage, description, everyday, others, _FURTHER_HELP])


def _names_in(section: str) -> str:
    heading = section.partition("\n")[0]
    names = ", ".join(re.findall(r"^  (\S+)", section, re.MULTILINE))
    return textwrap.fill(
        f"{heading} {names}", 79, initial_indent="  ", subsequent_indent="    ", break_on_hyphens=False
    )


def version_line() -> str:
    return f"coord {__version__}"
