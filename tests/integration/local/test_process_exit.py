"""A ``local:`` session ends as soon as its process has exited, unless it has opted out.

The server runs in the test's process, and the clients run in programs that the tests kill. No session can
time out during a test. To show that a session survives an exit, a test waits for another session of the same
process to end, because the server expires all of a process's sessions together.
"""

from __future__ import annotations

import errno
import json
import os
import resource
import subprocess
import sys
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pytest
import trio

import coord
from coord.client.local.process_file import ProcessFile
from coord.internal.system.local_sockets import connect_in, pid_namespace
from coord.server import client_processes
from coord.storage.files import has_data
from coord.testing import embedded_ensemble, embedded_server
from coord.wire.client_names import PROCESSES, ProcessFileName
from recipes import Lock
from tests.support.waiting import time_limit, until

pytestmark = [
    pytest.mark.skipif(sys.platform != "linux", reason="the server needs pidfds to see an exit"),
]

TIMEOUT = 3600

INTERPRETER = f"""
import json, os, sys, coord
from coord import blocking

hosts = sys.argv[1]

def hold(path, **options):
    zk = blocking.connect(hosts, timeout={TIMEOUT}, **options).start()
    zk.create(path, ephemeral=True)
    return zk

def say(value=None):
    print(json.dumps(value), flush=True)

for line in sys.stdin:
    exec(json.loads(line))
"""

HOLDERS = {
    "threads": f"""
with blocking.connect(hosts, timeout={TIMEOUT}) as zk, blocking.Lock(zk, "/lock"):
    say(), input(), os._exit(0)
""",
    "trio": f"""
import recipes, trio
async def main():
    async with coord.connect(hosts, timeout={TIMEOUT}) as zk, recipes.Lock(zk, "/lock"):
        say(), input(), os._exit(0)
trio.run(main)
""",
    "asyncio": f"""
import asyncio
from coord import aio
async def main():
    async with aio.connect(hosts, timeout={TIMEOUT}) as zk, aio.Lock(zk, "/lock"):
        say(), input(), os._exit(0)
asyncio.run(main())
""",
}


class Program:
    """A Python process that executes the code that it is sent."""

    def __init__(self, process: trio.Process) -> None:
        self.process = process

    async def run(self, code: str):
        """Return the value that the code passes to `say`."""
        await self.process.stdin.send_all(json.dumps(code).encode() + b"\n")
        line = b""
        with time_limit(f"the program runs {code}"):
            while not line.endswith(b"\n"):
                data = await self.process.stdout.receive_some()
                assert data, "the program has failed"
                line += data
        return json.loads(line)

    async def kill(self) -> None:
        self.process.kill()
        await self.process.wait()


@asynccontextmanager
async def running(*command):
    process = await trio.lowlevel.open_process(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    async with process.stdin, process.stdout:
        try:
            yield Program(process)
        finally:
            with trio.CancelScope(shield=True):
                await Program(process).kill()


def program_for(directory: Path):
    return running(sys.executable, "-c", INTERPRETER, f"local:{directory}")


def server_in(directory: Path, **settings):
    return embedded_server(data_dir=directory, max_session_timeout=TIMEOUT, **settings)


def files_in(directory: Path) -> list[str]:
    return os.listdir(directory / "coord" / PROCESSES)


def watched_pids() -> list[int]:
    """Return the pid of each pidfd in this process. The pid is -1 if that process is gone."""
    lines = []
    for info in Path("/proc/self/fdinfo").iterdir():
        with suppress(OSError):
            lines += info.read_text().splitlines()
    return [int(line.split()[1]) for line in lines if line.startswith("Pid:")]


async def survivors(server) -> set[str]:
    """Wait until ``/control`` is deleted, and return the other znodes."""
    async with coord.connect(server.connect_string) as zk:

        async def is_deleted() -> bool:
            return not await zk.exists("/control")

        await until(is_deleted, "the control session ends")
        await zk.set("/", b"")  # is applied after all expiries that were proposed with that one
        return set(await zk.children("/")) - {"zookeeper"}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("api", "death"),
    [
        ("threads", "kill"),
        ("trio", "kill"),
        ("asyncio", "_exit"),
        pytest.param("threads", "_exit", marks=pytest.mark.nightly),
        pytest.param("trio", "_exit", marks=pytest.mark.nightly),
        pytest.param("asyncio", "kill", marks=pytest.mark.nightly),
    ],
)
async def test_a_dead_holder_frees_its_lock(tmp_path: Path, api: str, death: str) -> None:
    async with server_in(tmp_path), program_for(tmp_path) as holder, coord.connect(f"local:{tmp_path}") as zk:
        await holder.run(HOLDERS[api])
        assert len(await zk.children("/lock")) == 1
        if death == "kill":
            holder.process.kill()  # it remains a zombie
        else:
            await holder.process.stdin.send_all(b"\n")
        with time_limit("the lock is free"):
            async with Lock(zk, "/lock"):
                await holder.process.wait()  # closes trio's own pidfd
                assert watched_pids() == [os.getpid()]


@pytest.mark.slow
async def test_sessions_that_opt_out_survive_their_process(tmp_path: Path) -> None:
    async with server_in(tmp_path) as server, program_for(tmp_path) as program:
        handle = await program.run("""
control = hold("/control")
repr(control), repr(control.session), control.session.id, dir(control.session)
second = hold("/second")
option = hold("/option", end_with_process=False)
(by_handle := hold("/handle")).session.handle
(by_password := hold("/password")).session.password
resumed = blocking.connect(hosts, timeout=3600, session=hold("/resumed").detach()).start()
handle = hold("/detached").detach()
say([handle.id, handle.password.hex()])
""")
        await program.kill()
        assert await survivors(server) == {"option", "handle", "password", "resumed", "detached"}
        session = coord.SessionHandle(handle[0], bytes.fromhex(handle[1]))
        async with coord.connect(f"local:{tmp_path}", session=session) as zk:
            assert zk.session.id == (await zk.exists("/detached")).ephemeral_owner


@pytest.mark.slow
async def test_disconnects_and_restarts_change_nothing(tmp_path: Path) -> None:
    async with server_in(tmp_path) as server, program_for(tmp_path) as program:
        await program.run('all = [hold(f"/{n}") for n in ("control", "before", "during", "after")]; say()')
        sessions = server.sessions()
        await program.run("all[1].session.handle; say()")
        server.drop_connections()
        await program.run('[zk.exists("/") for zk in all]; say()')
        await server.kill()
        await program.run("all[2].session.handle; say()")
        await server.start()
        await program.run('[zk.exists("/") for zk in all]; all[3].session.handle; say()')
        assert set(server.sessions()) == set(sessions)
        await program.kill()
        assert await survivors(server) == {"before", "during", "after"}


@pytest.mark.slow
async def test_an_exit_while_no_server_runs_is_noticed(tmp_path: Path) -> None:
    async with server_in(tmp_path) as server, program_for(tmp_path) as program:
        await program.run('control, kept = hold("/control"), hold("/kept"); say()')
        await server.kill()
        await program.run("kept.detach(); say()")
        await program.kill()
        assert watched_pids() == []
        await server.start()
        assert await survivors(server) == {"kept"}


@pytest.mark.slow
async def test_forked_children_neither_end_nor_keep_a_session(tmp_path: Path) -> None:
    """One child reads a handle and exits. Another one outlives the parent, and keeps its sockets open."""
    async with server_in(tmp_path) as server, program_for(tmp_path) as program:
        await program.run(f"""
import trio, warnings
warnings.simplefilter("ignore", DeprecationWarning)
async def main():
    async with coord.connect(hosts, timeout={TIMEOUT}) as a, coord.connect(hosts, timeout={TIMEOUT}) as b:
        await a.create("/control", ephemeral=True)
        await b.create("/revealed", ephemeral=True)
        if not os.fork():
            b.session.handle, os._exit(0)
        os.wait()
        await a.set("/control", b"the session has survived the child")
        if os.fork():
            say()
        sys.stdin.read(), os._exit(0)
trio.run(main)
""")
        await program.kill()
        assert await survivors(server) == {"revealed"}


@pytest.mark.slow
async def test_a_process_that_dies_before_it_is_accepted(tmp_path: Path) -> None:
    async with server_in(tmp_path) as server, coord.connect(server.connect_string, timeout=TIMEOUT) as zk:
        await zk.create("/control", ephemeral=True)
        code = "import socket, sys; socket.socket(socket.AF_UNIX).connect('clients')"
        with subprocess.Popen([sys.executable, "-Sc", code], cwd=tmp_path / "coord") as process:
            name = ProcessFileName(pid_namespace(), process.pid, zk.session.id)
            (tmp_path / "coord" / PROCESSES / str(name)).touch()
        assert await survivors(server) == set()


@pytest.mark.slow
async def test_files_from_other_namespaces_and_boots_are_ignored(tmp_path: Path) -> None:
    boot, inode = pid_namespace().split(".")
    namespaces = {"control": f"{boot}.{inode}", "container": f"{boot}.1", "reboot": f"0-0.{inode}"}
    dead = await trio.lowlevel.open_process(["true"])
    await dead.wait()
    async with server_in(tmp_path) as server:
        for path, namespace in namespaces.items():
            async with coord.connect(server.connect_string, timeout=TIMEOUT) as zk:
                await zk.create(f"/{path}", ephemeral=True)
                name = ProcessFileName(namespace, dead.pid, (await zk.detach()).id)
            (tmp_path / "coord" / PROCESSES / str(name)).touch()
        (tmp_path / "coord" / PROCESSES / "notes.txt").touch()
        await server.restart()
        assert await survivors(server) == {"container", "reboot"}
        assert "notes.txt" in files_in(tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize(
    "command", [("lock", "/lock", "--", "cat"), pytest.param(("shell",), marks=pytest.mark.nightly)]
)
async def test_commands_keep_the_timeout(tmp_path: Path, command: tuple[str, ...]) -> None:
    arguments = sys.executable, "-m", "coord", "--server", f"local:{tmp_path}", *command
    async with server_in(tmp_path) as server, running(*arguments) as program:
        await program.process.stdin.send_all(b"create -e /lock\n" if command == ("shell",) else b"")
        async with coord.connect(server.connect_string) as zk:
            await until(lambda: zk.exists("/lock"), "the command has a session")
        assert files_in(tmp_path) == []


async def test_each_new_session_opts_in_again(tmp_path: Path) -> None:
    async with server_in(tmp_path) as server, coord.connect(f"local:{tmp_path}") as zk:
        first = zk.session.handle
        assert files_in(tmp_path) == []
        await server.expire_session(first)
        (name,) = await until(lambda: files_in(tmp_path))
        assert ProcessFileName.parse(name) == (pid_namespace(), os.getpid(), zk.session.id)


async def test_a_session_id_that_a_new_directory_reuses_opts_in_again(tmp_path: Path) -> None:
    (tmp_path / "coord" / PROCESSES).mkdir(parents=True)
    process_file = ProcessFile(bytes(16))
    process_file.enabled = True
    process_file.opt_out(b"first")
    process_file.opt_in(7, b"first", str(tmp_path))
    assert files_in(tmp_path) == []
    process_file.opt_in(7, b"second", str(tmp_path))
    assert len(files_in(tmp_path)) == 1


async def test_the_password_is_withheld_if_the_file_remains(tmp_path: Path) -> None:
    async with server_in(tmp_path), coord.connect(f"local:{tmp_path}") as zk:
        file = tmp_path / "coord" / PROCESSES / files_in(tmp_path)[0]
        file.unlink()
        file.mkdir()  # even root cannot unlink this
        with pytest.raises(IsADirectoryError):
            await zk.detach()
        file.rmdir()
        assert zk.session.handle.id == zk.session.id


async def test_a_changed_symbolic_link_does_not_hide_the_file(tmp_path: Path) -> None:
    (tmp_path / "current").symlink_to("app")
    async with server_in(tmp_path / "app"), coord.connect(f"local:{tmp_path}/current") as zk:
        (tmp_path / "current").unlink()
        assert len(files_in(tmp_path / "app")) == 1
        await zk.detach()
        assert files_in(tmp_path / "app") == []


async def test_files_are_private_and_are_not_data(tmp_path: Path) -> None:
    async with server_in(tmp_path), coord.connect(f"local:{tmp_path}"):
        directory = tmp_path / "coord" / PROCESSES
        (file,) = directory.iterdir()
        assert (directory.stat().st_mode & 0o007, file.stat().st_mode & 0o077) == (0, 0)
        (tmp_path / "other").mkdir()
        directory.rename(tmp_path / "other" / PROCESSES)
        assert not has_data(tmp_path / "other")


async def test_closing_a_session_deletes_its_file(tmp_path: Path) -> None:
    async with server_in(tmp_path):
        async with coord.connect(f"local:{tmp_path}"):
            assert len(files_in(tmp_path)) == 1
        assert files_in(tmp_path) == []


async def test_only_unneeded_files_and_pidfds_are_cleaned_up(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(client_processes, "CLEANUP_SECONDS", 0.01)
    async with server_in(tmp_path) as server, coord.connect(f"local:{tmp_path}", timeout=TIMEOUT) as zk:
        (own,) = files_in(tmp_path)
        zk.set_hosts(server.connect_string)
        await until(lambda: zk.session.server == server.connect_string)
        (tmp_path / "coord" / PROCESSES / f"{pid_namespace()}.1.12345").touch()
        await until(lambda: files_in(tmp_path) == [own])
        assert watched_pids() == [os.getpid()]
        await server.expire_session(zk)
        await until(lambda: files_in(tmp_path) == watched_pids() == [])


@pytest.mark.slow
async def test_a_python_without_the_function_makes_the_system_call(tmp_path: Path, monkeypatch) -> None:
    """conda's builds lack `os.pidfd_open`."""
    monkeypatch.delattr(os, "pidfd_open", raising=False)
    async with server_in(tmp_path) as server, program_for(tmp_path) as program:
        await program.run("hold('/control'); say()")
        await program.kill()
        assert await survivors(server) == set()


@pytest.mark.slow
@pytest.mark.parametrize("missing_in", ["Python", "kernel"])
async def test_a_server_without_pidfds_keeps_the_timeout(tmp_path: Path, monkeypatch, missing_in) -> None:
    def refuse(pid: int) -> int:
        raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))

    async with server_in(tmp_path) as server, coord.connect(f"local:{tmp_path}", timeout=TIMEOUT) as zk:
        await zk.create("/mine", ephemeral=True)
        if missing_in == "Python":
            monkeypatch.delattr(os, "pidfd_open", raising=False)
            monkeypatch.setitem(sys.modules, "ctypes", None)
        else:
            monkeypatch.setattr(os, "pidfd_open", refuse, raising=False)
        await server.restart()
        async with coord.connect(f"local:{tmp_path}") as other:
            assert await other.exists("/mine")
            assert not (tmp_path / "coord" / PROCESSES).exists()


@pytest.mark.slow
async def test_an_ensemble_keeps_the_timeout(tmp_path: Path) -> None:
    async with embedded_ensemble(2, data_dir=tmp_path), coord.connect(f"local:{tmp_path}/1"):
        assert not (tmp_path / "1/coord" / PROCESSES).exists()
        assert watched_pids() == []


async def test_pidfds_count_toward_the_limit_on_open_files(tmp_path: Path, monkeypatch) -> None:
    async with server_in(tmp_path) as server, coord.connect(f"local:{tmp_path}"):
        monkeypatch.setattr(resource, "getrlimit", lambda _: (4, 4))  # two descriptors are for clients
        with connect_in(tmp_path / "coord"):
            await until(lambda: server.server.replica.totals.connection_rejected)
