"""``local:`` servers start on demand, detach from the program that starts them, and exit when idle."""

from __future__ import annotations

import os
import shutil
import signal
import socket
import subprocess
import sys
from itertools import pairwise
from pathlib import Path

import pytest
import trio

import coord
from coord.client.local import launcher
from coord.internal.local_directory import AUTOSTART_MARKER, STARTING
from coord.internal.system.local_sockets import connect_in
from coord.limits import SMALL_STATE_ITEMS, SNAPSHOT_SEGMENTS
from coord.operating.commands.local_server import MODULE
from coord.storage import metadata_files, snapshots
from coord.storage.log import Log
from coord.storage.segments import segment_paths
from recipes import Lock
from tests.integration.local import kills
from tests.integration.local.local_servers import (
    PROGRAM,
    ask_until_answered,
    kill_servers,
    refused,
    servers_of,
)
from tests.robustness.recipe_soak.store import Store
from tests.support.extent import NIGHTLY
from tests.support.servers import errors_in
from tests.support.tools import require_module, skip_unless_files_allowed
from tests.support.waiting import WAIT_SECONDS, time_limit, until, wait_until
from tests.unit.storage.log_contents import proposals, zxids

pytestmark = pytest.mark.slow

VERSIONS = "nothing 0.1.1.dev5+gabc 0.1.1.dev12 0.1.1rc1 0.1.1 0.2.dev1 0.2.0 0.2.1.dev1 0.10"
"""From the oldest to the newest."""

NEWER = """#!{python}
import os, sys
assert "PYTHONPATH" not in os.environ, "it leads to the older version"
sys.path.insert(0, "{root}")
from coord.server.disk import code_version

code_version.installed_version = lambda: "{version}"
if sys.argv[2] == "-c":
    print("{version}")
else:
    open("{used}", "w").close()
    from coord.operating.commands import local_server

    sys.exit(local_server.main(sys.argv[4:]))
"""
"""A stand-in for the interpreter of another version."""


def program(directory, **options):
    command = [sys.executable, "-c", PROGRAM, f"local:{directory}"]
    return subprocess.Popen(command, stdout=subprocess.PIPE, text=True, **options)


def outputs(programs: list[subprocess.Popen[str]]) -> list[str]:
    return sorted(process.communicate(timeout=WAIT_SECONDS)[0].strip() for process in programs)


@pytest.mark.smoke
def test_concurrent_programs_share_one_server(directory: Path) -> None:
    said = outputs([program(directory) for _ in range(4)])
    assert said == ["done already"] * 3 + ["reporting"]
    assert (directory / "coord/server.log").read_text().count("started by a program") == 1


async def test_a_killed_server_is_replaced(directory: Path) -> None:
    """Its clients notice a pause."""
    async with coord.connect(f"local:{directory}") as zk, Lock(zk, "/lock") as grant:
        session = zk.session.id
        (server,) = servers_of(directory)
        os.kill(server, signal.SIGKILL)
        await ask_until_answered(zk)
        assert servers_of(directory) != [server]
        assert (zk.session.id, grant.lost) == (session, False)


async def test_the_start_does_not_wait_for_the_default_thread_limiter(directory: Path) -> None:
    limiter = trio.to_thread.current_default_thread_limiter()
    limiter.total_tokens = 1
    async with limiter:
        with trio.fail_after(20):
            async with coord.connect(f"local:{directory}") as zk:
                assert await zk.create("/a") == "/a"


async def test_two_hundred_clients(directory: Path) -> None:
    """More than `maxClientCnxns` allows to one host."""
    connected = 0

    async def client(task_status) -> None:
        nonlocal connected
        async with coord.connect(f"local:{directory}") as zk:
            await zk.create("/all/one-", sequential=True, make_parents=True)
            connected += 1
            task_status.started()
            await trio.sleep_forever()

    async with trio.open_nursery() as nursery:
        async with trio.open_nursery() as starting:
            for _ in range(200):
                starting.start_soon(nursery.start, client)
        assert connected == 200
        nursery.cancel_scope.cancel()


async def test_a_path_that_is_too_long_for_a_socket(directory: Path) -> None:
    deep = directory.joinpath(*["d" * 100] * 3)
    async with coord.connect(f"local:{deep}#/jobs") as zk:
        await zk.create("/a", b"", make_parents=True)
        assert (zk.chroot, zk.session.server) == ("/jobs", f"local:{deep}")


@pytest.mark.skipif(sys.platform != "linux", reason="it reads the state of the process from /proc")
def test_the_server_detaches_from_the_program(directory: Path, tmp_path: Path) -> None:
    """The program that starts it has a terminal, a pipe, limits and signals of its own."""
    here, there = os.pipe()
    os.set_inheritable(there, True)

    def prepare() -> None:
        import resource

        os.umask(0)
        os.sched_setaffinity(0, {min(os.sched_getaffinity(0))})
        resource.setrlimit(resource.RLIMIT_CPU, (30, resource.getrlimit(resource.RLIMIT_CPU)[1]))
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGHUP})

    starter = program(directory, cwd=tmp_path, pass_fds=[there], preexec_fn=prepare)
    os.close(there)
    assert outputs([starter]) == ["reporting"]
    assert os.read(here, 1) == b"", "the server keeps a pipe open"
    os.close(here)
    (server,) = servers_of(directory)
    about = Path(f"/proc/{server}")
    status = dict(line.split(":\t", 1) for line in (about / "status").read_text().splitlines())
    assert (status["Umask"], int(status["SigBlk"], 16), int(status["SigIgn"], 16) >> 14 & 1) == ("0077", 0, 0)
    assert len(os.sched_getaffinity(server)) == len(os.sched_getaffinity(0))
    assert os.readlink(about / "cwd") == "/"
    assert os.getsid(server) not in (server, os.getsid(0), starter.pid)
    assert {os.readlink(about / f"fd/{number}") for number in range(3)} == {"/dev/null"}
    (cpu,) = (line for line in (about / "limits").read_text().splitlines() if "cpu time" in line)
    assert cpu.split()[3] != "30"


def test_an_idle_server_exits(directory: Path) -> None:
    home = directory / "coord"
    home.mkdir(parents=True)
    (home / AUTOSTART_MARKER).touch()
    started = subprocess.run(
        [sys.executable, "-m", MODULE, home, "0"], capture_output=True, text=True, timeout=WAIT_SECONDS
    )
    assert started.stdout.startswith("serving ")
    wait_until(lambda: not servers_of(directory))
    assert "the server has been idle" in (home / "server.log").read_text()
    assert outputs([program(directory)]) == ["reporting"], "the next server finds what this one has left"


def write_many_starts(home: Path) -> None:
    """Write a log that needs a snapshot, with a state that is too large to be encoded at once."""
    log = Log.open(home / "log")
    for epoch in range(1, SNAPSHOT_SEGMENTS + 1):
        for proposal in proposals(zxids(epoch, 1, SMALL_STATE_ITEMS // SNAPSHOT_SEGMENTS + 1)):
            log.append(proposal.first_zxid, proposal.last_zxid, proposal.payload)
        log.roll()
    (home / AUTOSTART_MARKER).touch()


def test_a_start_is_reported_only_when_its_snapshot_is_done(directory: Path) -> None:
    """Otherwise the pause would count against the client's timeouts."""
    home = directory / "coord"
    write_many_starts(home)
    assert launcher.start(str(home))
    assert len(snapshots.all_valid(home / "snapshots")) == 1


def test_an_idle_server_finishes_its_snapshot(directory: Path) -> None:
    """No client waits for this server."""
    home = directory / "coord"
    write_many_starts(home)
    subprocess.run([sys.executable, "-m", MODULE, home, "0"], check=True, timeout=WAIT_SECONDS)
    wait_until(lambda: not servers_of(directory))
    assert "the server has been idle" in (home / "server.log").read_text()
    assert len(os.listdir(home / "snapshots")) == 1
    assert len(segment_paths(home / "log")) >= SNAPSHOT_SEGMENTS, "one snapshot does not replace the log"
    assert outputs([program(directory)]) == ["reporting"]


async def test_directories_that_cannot_be_used(directory: Path, tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    assert "Not a directory" in await refused(tmp_path / "file/app")
    (directory / "coord").mkdir(parents=True)
    (directory / "coord" / AUTOSTART_MARKER).touch()
    (directory / "coord/log").touch()  # and not a directory
    assert str(directory / "coord/log") in await refused(directory)
    assert (directory / "coord" / STARTING).read_text(), "others need not try the same at once"


async def test_a_server_that_is_slow_to_fail_is_reported(directory: Path, monkeypatch) -> None:
    monkeypatch.setattr("coord.client.client.LOCAL_START_SECONDS", 0.001)
    (directory / "coord").mkdir(parents=True)
    (directory / "coord" / AUTOSTART_MARKER).touch()
    (directory / "coord/log").touch()  # and not a directory
    with time_limit("the failure is reported"):
        assert str(directory / "coord/log") in await refused(directory)


async def test_the_newest_version_serves(directory: Path, tmp_path: Path) -> None:
    """A program of an older version runs the interpreter of a newer one, if that is still installed."""
    home, newer = directory / "coord", tmp_path / "python3.99"
    home.mkdir(parents=True)
    metadata_files.record_newest_version(home, "99.1", str(newer))
    for version, uses in (("99.1", True), ("99.0", False)):
        root = Path(coord.__file__).parents[1]
        newer.write_text(
            NEWER.format(python=sys.executable, root=root, version=version, used=tmp_path / "used")
        )
        newer.chmod(0o755)
        async with coord.connect(f"local:{directory}"):
            assert (tmp_path / "used").exists() is uses
        kill_servers(directory)
        (tmp_path / "used").unlink(missing_ok=True)


def test_which_version_is_newer(tmp_path: Path) -> None:
    for older, newer in pairwise(VERSIONS.split()):
        (tmp_path / metadata_files.NEWEST).unlink(missing_ok=True)
        metadata_files.record_newest_version(tmp_path, newer, "/a b/python")
        metadata_files.record_newest_version(tmp_path, older, "/other")
        assert metadata_files.find_newer_version(tmp_path, older) == (newer, "/a b/python")
        assert metadata_files.find_newer_version(tmp_path, newer) == ("", "")
    (tmp_path / metadata_files.NEWEST).chmod(0o620)
    assert metadata_files.find_newer_version(tmp_path, "0.1") == ("", ""), (
        "somebody else may have written this"
    )


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGSTOP])
def test_terminal_signals_do_not_reach_a_starting_server(directory: Path, number: signal.Signals) -> None:
    """Ctrl-C and Ctrl-Z are for the program, also while the server starts. Here it ignores the first."""
    code = f"import signal\nsignal.signal(signal.SIGINT, signal.SIG_IGN)\n{PROGRAM}"
    command = [sys.executable, "-c", code, f"local:{directory}"]
    starter = subprocess.Popen(command, stdout=subprocess.PIPE, text=True, start_new_session=True)
    wait_until(lambda: servers_of(directory), "the program starts a server")
    os.killpg(starter.pid, number)
    other = program(directory)
    if number == signal.SIGSTOP:
        assert outputs([other]) == ["reporting"]
        os.killpg(starter.pid, signal.SIGCONT)
    assert set(outputs([starter, other])) <= {"reporting", "done already", ""}
    assert starter.returncode == 0


WITHOUT_SETSID = """
import os, posix
def posix_spawn(*arguments, real=os.posix_spawn, **options):
    if options.get("setsid"):
        raise NotImplementedError("posix_spawn: setsid unavailable on this platform")
    return real(*arguments, **options)
os.posix_spawn = posix.posix_spawn = posix_spawn
"""
MANY_FILES = """
import os, resource
resource.setrlimit(resource.RLIMIT_NOFILE, (2048, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
files = [os.open(os.devnull, os.O_RDONLY) for _ in range(1100)]
"""
OTHER_DEBUGGER = """
import os, sys, types
sys.modules["pydevd"] = types.ModuleType("pydevd")
os.posix_spawn = lambda *arguments, **options: os._exit(1)  # It would run the child under the debugger.
"""
PRELUDES = {
    "another debugger": OTHER_DEBUGGER,
    "conda and uWSGI": f"{WITHOUT_SETSID}import sys; sys.executable = '/usr/bin/env'",
    "many files": MANY_FILES,
    "no standard streams": "import os, sys; sys.stdout = open(os.dup(1), 'w'); os.closerange(0, 3)",
    "gevent": "from gevent import monkey; monkey.patch_all(thread=False, select=False)",
}


@pytest.mark.parametrize("host", PRELUDES)
def test_unusual_programs_start_a_server(directory: Path, host: str) -> None:
    if host == "gevent":
        require_module("gevent")
    if host == "many files":
        skip_unless_files_allowed(2048)
    command = [sys.executable, "-c", PRELUDES[host] + PROGRAM, f"local:{directory}"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_SECONDS)
    assert (done.returncode, done.stdout, errors_in(done.stderr)) == (0, "reporting\n", [])


def test_a_program_may_have_modules_with_the_names_of_those_that_only_servers_need(
    directory: Path, tmp_path: Path
) -> None:
    for name in ("getpass", "resource", "termios"):
        (tmp_path / f"{name}.py").write_text(f"raise RuntimeError('the module {name} of the application')")
    (tmp_path / "program.py").write_text(PROGRAM)
    command = [sys.executable, tmp_path / "program.py", f"local:{directory}"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_SECONDS)
    assert (done.stdout, errors_in(done.stderr)) == ("reporting\n", [])


async def test_a_server_whose_files_are_gone(directory: Path) -> None:
    """A server ends with its directory, and does not touch that of its successor."""
    async with coord.connect(f"local:{directory}"):
        (first,) = servers_of(directory)
        os.rename(directory, f"{directory}-old")
        async with coord.connect(f"local:{directory}") as zk:
            await until(lambda: first not in servers_of(directory))
            await zk.create("/a", b"")
            connect_in(directory / "coord").close()


@pytest.mark.parametrize("is_deleted", [False, True], ids=["renamed", "deleted"])
async def test_a_server_ends_if_its_successor_starts_between_two_checks(directory: Path, is_deleted) -> None:
    """The paused server never sees its files missing. Its shutdown must leave the successor's data intact."""
    async with coord.connect(f"local:{directory}") as earlier:
        await earlier.create("/earlier", b"")
        (first,) = servers_of(directory)
        os.kill(first, signal.SIGSTOP)
        if is_deleted:
            shutil.rmtree(directory)
        else:
            os.rename(directory, f"{directory}-old")
        async with coord.connect(f"local:{directory}") as zk:
            await zk.create("/a", b"")
            (second,) = set(servers_of(directory)) - {first}
            os.kill(first, signal.SIGCONT)
            await until(lambda: first not in servers_of(directory))
            assert servers_of(directory) == [second]
    kill_servers(directory)
    async with coord.connect(f"local:{directory}") as zk:
        assert await zk.exists("/a")
        assert not await zk.exists("/earlier")


async def test_the_socket_is_for_its_owner(directory: Path) -> None:
    async with coord.connect(f"local:{directory}") as zk:
        assert (directory / "coord/clients").stat().st_mode & 0o777 == 0o600
        assert (directory / "coord").stat().st_mode & 0o777 == 0o700
        (about,) = [
            line for line in (directory / "coord/server.log").read_text().splitlines() if "opened" in line
        ]
        assert f"client=local:{os.getpid() if hasattr(socket, 'SO_PEERCRED') else 0}" in about
        await zk.create("/mine", b"", acl=[coord.ACL(coord.Perms.ALL, coord.Id("ip", "127.0.0.1"))])
        assert await zk.get("/mine")


async def test_programs_and_servers_are_killed(directory: Path) -> None:
    assert await kills.run(directory.parent, 200 if NIGHTLY else 2) == []


async def test_a_contender_ends_if_it_is_terminated_before_its_restart(directory: Path) -> None:
    """The last rounds of the test above can take less time than a restart."""
    store = Store()
    with time_limit("the end of the contender"):
        async with trio.open_nursery() as nursery:
            await nursery.start(store.run)
            contender = kills.make_contender(0, "coord", directory, 4.0, store.port)
            contender.terminate()
            assert await contender.live() == ""
            nursery.cancel_scope.cancel()
