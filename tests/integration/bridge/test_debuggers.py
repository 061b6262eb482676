"""A program keeps its session at a breakpoint, and breakpoints in its callbacks are hit."""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType

import pytest

from coord.internal.child_python import without_debugger
from coord.testing import server_in_thread
from coord.testing.threads import ServerHandle
from tests.integration.local.local_servers import kill_servers, servers_of
from tests.support.debugger import debugging

pytest.importorskip("debugpy", reason="the environments for Windows and for the oldest versions lack debugpy")
pytestmark = pytest.mark.slow

SESSION_SECONDS = 4

BLOCKING = f"""
import sys
from coord.blocking import Lock, connect

with connect(sys.argv[1], timeout={SESSION_SECONDS}) as zk, Lock(zk, "/lock") as grant:
    grant.verify()  # breakpoint
"""

ASYNCIO = f"""
import asyncio, sys
from coord.aio import Lock, connect

async def main():
    async with connect(sys.argv[1], timeout={SESSION_SECONDS}) as zk, Lock(zk, "/lock") as grant:
        await grant.verify()  # breakpoint

asyncio.run(main())
"""

BUSY_THREAD = f"""
import sys, threading, time
from coord.blocking import Lock, connect

def read():
    while not done.is_set():
        zk.exists("/")
        has_read.set()

done, has_read = threading.Event(), threading.Event()
with connect(sys.argv[1], timeout={SESSION_SECONDS}) as zk, Lock(zk, "/lock") as grant:
    reader = threading.Thread(target=read)
    reader.start()
    has_read.wait()
    time.sleep(0.5)
    done.set()  # breakpoint
    reader.join()
    grant.verify()
"""

HELPER_PROCESS = """
import subprocess, sys
from coord.internal.child_python import without_debugger

with without_debugger():
    code = "import sys; print('pydevd' in sys.modules)"
    output = subprocess.check_output([sys.executable, "-c", code], text=True)
pass  # breakpoint
"""

CALLBACKS = """
import sys, threading
from coord.blocking import Election, Lock, LockLost, Queue, Timetable, connect

def child():
    pass  # breakpoint

def lead(term):
    thread = threading.Thread(target=child)  # breakpoint
    thread.start()
    thread.join()
    election.stop()

def handle(item):
    queue.stop()  # breakpoint

def job(run):
    timetable.stop()  # breakpoint

def on_lost(grant):
    lost.set()  # breakpoint

with connect(sys.argv[1]) as zk:
    election = Election(zk, "/election")
    election.run(lead)
    queue = Queue(zk, "/queue")
    queue.put(b"item")
    queue.run(handle)
    timetable = Timetable(zk, "/timetable")
    timetable.add("job", job, every=1)
    timetable.run()
    lost = threading.Event()
    grant = Lock(zk, "/lock").acquire(on_lost=on_lost)
    zk.delete(grant.path)
    try:
        grant.verify()
    except LockLost:
        lost.wait()
"""


@pytest.fixture
def server() -> Iterator[ServerHandle]:
    with server_in_thread() as server:
        yield server


def saved(directory: Path, source: str) -> Path:
    program = directory / "program.py"
    program.write_text(source)
    return program


@pytest.mark.parametrize("source", [BLOCKING, ASYNCIO, BUSY_THREAD], ids=["blocking", "aio", "busy thread"])
def test_a_program_keeps_its_lock_at_a_breakpoint(server: ServerHandle, tmp_path: Path, source: str) -> None:
    with debugging(saved(tmp_path, source), server.connect_string) as debugger:
        debugger.wait_for_breakpoint()
        sessions = server.sessions()
        time.sleep(SESSION_SECONDS + 2.5)  # The pause must outlast the session timeout in real time.
        assert server.sessions() == sessions
        debugger.finish()


def test_the_debug_console_can_call_coord_even_after_a_disconnection(
    server: ServerHandle, tmp_path: Path
) -> None:
    with debugging(saved(tmp_path, BLOCKING), f"localhost:{server.port}") as debugger:
        debugger.wait_for_breakpoint()
        assert debugger.evaluate("len(zk.children('/lock'))") == "1"
        server.drop_connections()
        debugger.evaluate("grant.verify()")
        debugger.finish()


def test_the_debug_console_can_connect_to_a_host_name(server: ServerHandle, tmp_path: Path) -> None:
    """The first lookup of the name may leave an idle thread, which the debugger suspends."""
    with debugging(saved(tmp_path, BLOCKING), f"localhost:{server.port}") as debugger:
        debugger.wait_for_breakpoint()
        assert debugger.evaluate("len(connect(sys.argv[1]).start().children('/lock'))") == "1"
        debugger.finish()


def test_breakpoints_in_callbacks_and_their_threads_are_hit(server: ServerHandle, tmp_path: Path) -> None:
    with debugging(saved(tmp_path, CALLBACKS), server.connect_string) as debugger:
        for function in ("lead", "child", "handle", "job"):
            assert debugger.wait_for_breakpoint() == function
            debugger.resume()
        assert debugger.wait_for_breakpoint() == "on_lost"
        debugger.finish()


@pytest.mark.posix("finds the server by its command line")
def test_the_first_example_starts_its_server_outside_the_debugger(tmp_path: Path) -> None:
    readme = (Path(__file__).parents[3] / "README.md").read_text(encoding="utf-8")
    example = readme.split("```python\n")[1].partition("```")[0]
    directory = tmp_path / "data"
    source = example.replace('connect("local:")', f'connect("local:{directory}")')
    assert source != example
    try:
        with debugging(saved(tmp_path, f"{source}pass  # breakpoint\n")) as debugger:
            debugger.wait_for_breakpoint()
            debugger.finish()
        assert "fencing token" in debugger.output
        (server,) = servers_of(directory)
        assert "pydevd" not in subprocess.check_output(["ps", "-ww", "-o", "args=", str(server)], text=True)
    finally:
        kill_servers(tmp_path)


def test_a_helper_process_starts_outside_the_debugger(tmp_path: Path) -> None:
    """This debugger attaches to no child, so one that waited for it would never print."""
    with debugging(saved(tmp_path, HELPER_PROCESS)) as debugger:
        debugger.wait_for_breakpoint()
        assert debugger.evaluate("output.strip()") == "'False'"
        debugger.finish()


def test_a_debugger_may_lack_the_function_for_that(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "pydevd", ModuleType("pydevd"))
    with without_debugger():
        assert subprocess.check_output([sys.executable, "-c", "print(1)"]).strip() == b"1"
