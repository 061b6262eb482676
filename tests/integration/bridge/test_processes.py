"""Tests the bridge in real processes: Ctrl-C, forks, and interpreter exit."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

import coord
from coord import blocking
from coord.blocking import Client, connect
from coord.bridge.portal import Portal, as_default
from coord.bridge.thread_side import wrap_context_manager
from coord.testing import EmbeddedServer, embedded_server
from tests.integration.bridge.leader_programs import LEADERS
from tests.support.tools import require_module
from tests.support.waiting import WAIT_SECONDS, wait_until

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[3]

ALLOW_FORKS = "ignore:This process (pid=:DeprecationWarning"
"""Python warns of a fork in a process with threads, which some of these programs do on purpose."""

BEGIN = """
import atexit, os, sys, threading, time
after_coord = []  # these exit handlers are registered before coord's, and so run later
atexit.register(lambda: [handler() for handler in after_coord])
import coord.bridge.portal
from coord import blocking
coord.bridge.portal.CLOSE_SECONDS = 3600  # a slow close may finish, and a needless wait hangs the test
from coord.blocking import Lock, connect
HOSTS = sys.argv[1]
def say(*words):
    print(*words, flush=True)
"""

INTERRUPTS = """
import random, signal, traceback
random.seed(1)
signal.signal(signal.SIGALRM, signal.default_int_handler)
def report(ignored):  # Python itself drops, and reports, an interrupt that comes in a destructor
    if ignored.exc_type is not KeyboardInterrupt:
        sys.__unraisablehook__(ignored)
sys.unraisablehook = report
"""


@pytest.fixture
def server() -> Iterator[EmbeddedServer]:
    """A server in real time, for other processes. None of its threads stays for later tests."""
    # The tests list the children of a released lock, so the server must not delete the empty container.
    start = partial(embedded_server, container_check_interval_ms=24 * 3600 * 1000)
    with Portal() as portal, as_default(portal), wrap_context_manager(portal, start) as server:
        yield server


@pytest.fixture(autouse=True)
def zk(server: EmbeddedServer) -> Iterator[Client]:
    with connect(server.connect_string, timeout=60) as zk:
        yield zk


class Script:
    """A Python program in a process of its own, and its output."""

    def __init__(self, text: str, hosts: str) -> None:
        self._process = subprocess.Popen(
            [sys.executable, "-W", "error", "-W", ALLOW_FORKS, "-c", BEGIN + text, hosts],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            cwd=ROOT,
        )

    def says(self, line: str) -> None:
        assert self._process.stdout is not None
        limit = threading.Timer(WAIT_SECONDS, self._process.kill)
        limit.start()
        try:
            assert self._process.stdout.readline() == line + "\n", f"the program did not print {line!r}"
        finally:
            limit.cancel()

    def interrupt(self, by: signal.Signals = signal.SIGINT) -> None:
        self._process.send_signal(by)

    def ends(self) -> tuple[int, str, str]:
        """Wait for the process, and return its exit status, stdout and stderr."""
        try:
            out, errors = self._process.communicate(timeout=WAIT_SECONDS)
        except subprocess.TimeoutExpired:
            self._process.kill()
            out, errors = self._process.communicate()
            pytest.fail(f"it hangs: {out}{errors}")
        return self._process.returncode, out, errors


def until_waiting(zk: Client, path: str, count: int) -> None:
    with zk.watch_children(path) as states, blocking.fail_after(WAIT_SECONDS):
        for names in states:
            if names is not None and len(names) == count:
                return


# -- Ctrl-C -------------------------------------------------------------------------------------------


def test_ctrl_c_while_waiting_for_a_lock(server: EmbeddedServer, zk: Client) -> None:
    text = """
with connect(HOSTS, timeout=60) as zk:
    try:
        with Lock(zk, "/lock"):
            say("never")
    except KeyboardInterrupt:
        zk.janitor.idle()
        say("interrupted", len(zk.children("/lock")))
"""
    with blocking.Lock(zk, "/lock"):
        script = Script(text, server.connect_string)
        until_waiting(zk, "/lock", 2)
        script.interrupt()
        assert script.ends() == (0, "interrupted 1\n", "")


def test_ctrl_c_that_does_not_wake_the_waiting_thread(server: EmbeddedServer) -> None:
    """That happens if the signal arrives just before the wait. Here, another thread receives the signal."""
    text = """
import signal
with connect(HOSTS, timeout=60) as zk:
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT])
    try:
        for names in zk.watch_children("/"):
            say("iterating")
    except KeyboardInterrupt:
        say("interrupted")
"""
    script = Script(text, server.connect_string)
    script.says("iterating")
    script.interrupt()
    assert script.ends() == (0, "interrupted\n", "")


def test_ctrl_c_while_iterating_over_a_watch(server: EmbeddedServer, zk: Client) -> None:
    text = """
with connect(HOSTS, timeout=60) as zk:
    try:
        for names in zk.watch_children("/"):
            say("iterating")
    except KeyboardInterrupt:
        say("interrupted", zk.get("/")[0])
"""
    script = Script(text, server.connect_string)
    script.says("iterating")
    script.interrupt()
    assert script.ends() == (0, "interrupted b''\n", "")


@pytest.mark.parametrize(
    "waiting",
    [
        "with zk.watch() as watch: await watch.wait()",
        "async with zk.add_watch('/') as events: await events.receive()",
        "async with Cache(zk, '/none') as cache: [event async for event in cache.events()]",
    ],
    ids=["one-time watch", "persistent watch", "cache"],
)
def test_ctrl_c_in_a_trio_watch_prints_no_chained_exception(server: EmbeddedServer, waiting: str) -> None:
    text = f"""
import coord, trio, trio.testing
from recipes import Cache
async def announce():
    await trio.testing.wait_all_tasks_blocked(0.2)
    say("waiting")
async def main():
    async with coord.connect(HOSTS, timeout=60) as zk:
        trio.lowlevel.spawn_system_task(announce)
        {waiting}
trio.run(main)
"""
    script = Script(text, server.connect_string)
    script.says("waiting")
    script.interrupt()
    _, _, errors = script.ends()
    assert "KeyboardInterrupt" in errors
    assert "WouldBlock" not in errors


def test_ctrl_c_while_a_trio_client_closes(server: EmbeddedServer) -> None:
    """The server does not answer, so the client is still waiting for the end of its session."""
    text = """
import contextlib, coord, signal, trio, trio.testing
from coord.testing import embedded_server
async def interrupt():
    await trio.testing.wait_all_tasks_blocked()
    signal.raise_signal(signal.SIGINT)
async def main():
    async with embedded_server() as server:
        with contextlib.ExitStack() as faults:
            async with coord.connect(server.connect_string):
                faults.enter_context(server.partition())
                trio.lowlevel.spawn_system_task(interrupt)
try:
    trio.run(main, clock=trio.testing.MockClock(autojump_threshold=5))
except KeyboardInterrupt:
    say("interrupted")
"""
    assert Script(text, server.connect_string).ends() == (0, "interrupted\n", "")


def test_ctrl_c_after_each_step_of_a_trio_clients_close(server: EmbeddedServer) -> None:
    text = """
import coord, itertools, signal, trio
class Interrupter(trio.abc.Instrument):
    def __init__(self, steps):
        self.steps = steps
    def after_task_step(self, task):
        self.steps -= 1
        if self.steps == 0:
            signal.raise_signal(signal.SIGINT)
async def main(interrupter):
    async with coord.connect(HOSTS, timeout=60):
        trio.lowlevel.add_instrument(interrupter)
    trio.lowlevel.remove_instrument(interrupter)
for steps in itertools.count(1):
    try:
        trio.run(main, Interrupter(steps))
    except KeyboardInterrupt:
        continue
    break
say(steps > 3)
"""
    assert Script(text, server.connect_string).ends() == (0, "True\n", "")


def test_ctrl_c_ends_the_wait_of_an_elected_function(server: EmbeddedServer, zk: Client) -> None:
    text = """
with connect(HOSTS, timeout=60) as zk:
    def lead(term):
        while not term.lost:
            for names in zk.watch_children("/"):
                say("leading")
    try:
        blocking.Election(zk, "/lead").run(lead)
    except KeyboardInterrupt:
        say("interrupted", zk.children("/lead"))
"""
    script = Script(text, server.connect_string)
    script.says("leading")
    script.interrupt()
    status, output, errors = script.ends()
    assert (status, output) == (0, "interrupted []\n")
    (warning,) = errors.splitlines()
    assert warning.startswith("leadership of /lead: cancelled a call of lead (next()) because the grace")


def interrupted_twice(text: str, server: EmbeddedServer) -> tuple[int, str, str]:
    """Send a second Ctrl-C to a program whose leader function ignores the first, and return how it ends."""
    begin = """
def notice(term):
    say("leading")
    term.wait_lost()
    say("told")
"""
    script = Script(begin + text, server.connect_string)
    for line in ("leading", "told"):
        script.says(line)
        script.interrupt()
    return script.ends()


def test_a_second_ctrl_c_interrupts_a_function_that_does_not_stop(server: EmbeddedServer) -> None:
    """The function stays the leader until its `finally` block has ended, so there are never two leaders."""
    text = """
import coord.bridge.callback
coord.bridge.callback.INTERRUPT_GRACE_SECONDS = coord.bridge.calls.INTERRUPT_GRACE_SECONDS = 3600
with connect(HOSTS, timeout=60) as zk:
    def lead(term):
        try:
            notice(term)
            while True:
                time.sleep(0.001)
        finally:
            say("still leading", len(zk.children("/lead")))
    try:
        blocking.Election(zk, "/lead").run(lead)
    except KeyboardInterrupt:
        say("interrupted", zk.children("/lead"))
"""
    assert interrupted_twice(text, server) == (0, "still leading 1\ninterrupted []\n", "")


def test_what_a_function_raises_while_the_program_ends_is_logged(server: EmbeddedServer) -> None:
    """The exit status does not reflect the error."""
    text = """
import signal
signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
def lead(term):
    say("leading")
    term.wait_lost()
    raise OSError("the disk is full")
with connect(HOSTS, timeout=60) as zk:
    blocking.Election(zk, "/lead").run(lead)
"""
    script = Script(text, server.connect_string)
    script.says("leading")
    script.interrupt(signal.SIGTERM)
    status, _, errors = script.ends()
    assert status == 0
    assert (
        "a function raised an exception after it was asked to stop: OSError('the disk is full')\n" in errors
    )
    assert errors.endswith("OSError: the disk is full\n")


def test_that_error_is_logged_if_the_signal_precedes_the_callers_wait(server: EmbeddedServer) -> None:
    """On a busy machine, the function can start before its caller has begun to wait for it."""
    text = """
leading = threading.Event()
def lead(term):
    leading.set()
    term.wait_lost()
    raise OSError("the disk is full")
def exit_once_the_call_has_started(frame, event, argument):
    if (event, frame.f_code.co_name) == ("return", "start_call"):
        leading.wait()
        sys.exit(0)
with connect(HOSTS, timeout=60) as zk:
    election = blocking.Election(zk, "/lead")
    sys.setprofile(exit_once_the_call_has_started)
    election.run(lead)
"""
    status, _, errors = Script(text, server.connect_string).ends()
    assert status == 0
    assert errors.count("a function raised an exception after it was asked to stop: OSError") == 1


def test_a_second_ctrl_c_leaves_a_function_that_cannot_be_interrupted(
    server: EmbeddedServer, zk: Client
) -> None:
    text = """
def lead(term):
    never = threading.Lock()
    never.acquire()
    try:
        notice(term)
        never.acquire()
    except KeyboardInterrupt:  # it came before the thread was inside the call
        never.acquire()
    say("continues")
with connect(HOSTS, timeout=60) as zk:
    blocking.Election(zk, "/lead").run(lead)
"""
    status, out, errors = interrupted_twice(text, server)
    assert (status, out) == (-signal.SIGINT, ""), errors
    assert "no longer waiting for lead, which has to stop but has not returned\n" in errors
    assert zk.children("/lead") == []


def test_a_second_ctrl_c_ends_the_wait_for_a_function_in_trios_thread(server: EmbeddedServer) -> None:
    text = """
import logging, logging.config
logging.config.dictConfig({"version": 1})  # which switches off the loggers that are there
logging.basicConfig(stream=sys.stdout, format="%(message)s")
coord.bridge.calls.BUSY_WARNING_SECONDS = 0.001
def change(old):
    say("changing")
    threading.Event().wait()
with connect(HOSTS, timeout=60) as zk:
    blocking.Counter(zk, "/number").update(change)
"""
    script = Script(text, server.connect_string)
    script.says("changing")
    script.interrupt()
    script.says(
        "still waiting for change, which is blocking coord's background thread: it must return immediately"
    )
    script.interrupt()
    status, _, errors = script.ends()
    assert status == -signal.SIGINT
    assert errors.endswith("KeyboardInterrupt\n")


def test_ctrl_c_inside_a_block_releases_it(server: EmbeddedServer, zk: Client) -> None:
    text = """
with connect(HOSTS, timeout=60) as zk, Lock(zk, "/lock"):
    say("inside")
    while True:
        time.sleep(1)
"""
    script = Script(text, server.connect_string)
    script.says("inside")
    script.interrupt()
    status, _, errors = script.ends()
    assert status == -signal.SIGINT
    assert errors.endswith("KeyboardInterrupt\n")
    assert zk.children("/lock") == []


def test_repeated_ctrl_c_never_leaves_a_lock_held(server: EmbeddedServer, zk: Client) -> None:
    """Ctrl-C arrives before, during and after the acquisition. The only exception is the moment before the
    first step of `__exit__`, where Python itself does not exit the block."""
    text = """
def interrupted(lock):
    try:
        signal.setitimer(signal.ITIMER_REAL, random.uniform(0.0001, 0.004))
        with lock:
            time.sleep(0.001)
        signal.setitimer(signal.ITIMER_REAL, 0)
    except KeyboardInterrupt as error:
        frame, line = list(traceback.walk_tb(error.__traceback__))[-1]
        if frame.f_code.co_name == "exit_innermost_block" and line == frame.f_code.co_firstlineno:
            lock.__exit__(None, None, None)
        return True
    return False
with connect(HOSTS, timeout=60) as zk:
    lock = Lock(zk, "/lock")
    times = sum(interrupted(lock) for _ in range(150))
    zk.janitor.idle()
    say(times > 10, zk.children("/lock"), lock._blocks)
"""
    script = Script(INTERRUPTS + text, server.connect_string)
    assert script.ends() == (0, "True [] []\n", "")


def test_after_repeated_ctrl_c_everything_can_be_released(server: EmbeddedServer, zk: Client) -> None:
    text = """
def interrupted(lock):
    try:
        signal.setitimer(signal.ITIMER_REAL, random.uniform(0.0001, 0.004))
        lock.acquire()
        time.sleep(0.001)
        signal.setitimer(signal.ITIMER_REAL, 0)
    except KeyboardInterrupt:
        return True
    finally:
        try:
            lock.release()
        except RuntimeError:  # it came before
            pass
    return False
with connect(HOSTS, timeout=60) as zk:
    lock = Lock(zk, "/lock")
    times = sum(interrupted(lock) for _ in range(150))
    zk.janitor.idle()
    say(times > 10, zk.children("/lock"))
"""
    script = Script(INTERRUPTS + text, server.connect_string)
    assert script.ends() == (0, "True []\n", "")


# -- leaders --------------------------------------------------------------------------------------------


def test_the_trio_leader_uses_the_signal_handler_of_the_manual() -> None:
    page = (ROOT / "docs" / "howto" / "elections.md").read_text(encoding="utf-8")
    statements = re.findall(r"`([^`\n]*trio_token[^`\n]*)`", page)
    assert statements
    assert [statement for statement in statements if statement not in LEADERS["trio"]] == []


@pytest.mark.parametrize("program", LEADERS.values(), ids=LEADERS)
@pytest.mark.parametrize("end", ["SIGTERM when idle", "SIGTERM at work", "sys.exit"])
def test_a_leader_resigns_cleanly(server: EmbeddedServer, zk: Client, program: str, end: str) -> None:
    text = program.replace('"127.0.0.1:2181"', "HOSTS")
    work = re.compile(r"^( +).*# the work.*", flags=re.MULTILINE)
    jobs = blocking.Queue(zk, "/service/jobs")
    if end == "sys.exit":
        script = Script(text.replace("jobs.run(process)", "sys.exit(0)"), server.connect_string)
        assert script.ends() == (0, "leading\n", "")
    elif end == "SIGTERM at work":
        jobs.put_all(["a", "b"])
        wait = "await " if "async def" in text else ""
        text = text.replace('print("leading"', 'globals().update(term=term, jobs=jobs); print("leading"')
        steps = rf"\1os.kill(os.getpid(), signal.SIGTERM); {wait}term.wait_stopping(); {wait}jobs.size()"
        steps += "; item.consume()"  # the item has seen the stop, so it has to say that it is done
        script = Script(work.sub(steps, text), server.connect_string)
        assert script.ends() == (0, "leading\ncleaning up\n", "")
        with jobs.take(wait=False) as item:
            assert (item.data, item.tries) == (b"b", 1)
    else:
        script = Script(text, server.connect_string)
        script.says("leading")
        script.interrupt(signal.SIGTERM)
        assert script.ends() == (0, "cleaning up\n", "")
    assert zk.children("/service/main") == []


# -- exit of the process --------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("end", "status"),
    [("pass", 0), ("sys.exit(3)", 3), ("1 / 0", 1), ("raise KeyboardInterrupt", -signal.SIGINT)],
)
@pytest.mark.parametrize("busy", [False, True])
def test_clients_that_are_still_open_are_closed(
    server: EmbeddedServer, zk: Client, end: str, status: int, busy: bool
) -> None:
    text = """
zk = connect(HOSTS, timeout=60).start()
zk.create("/me", b"", ephemeral=True)
inside = threading.Event()
def wait():
    with Lock(zk, "/lock"):
        inside.set()
        for _ in zk.watch_data("/me"):
            pass
if BUSY:
    for _ in range(3):
        threading.Thread(target=wait, daemon=True).start()
    inside.wait()
END
"""
    script = Script(text.replace("BUSY", str(busy)).replace("END", end), server.connect_string)
    got, _, errors = script.ends()
    assert got == status, errors
    assert errors.count("Traceback") == (status in (1, -signal.SIGINT))
    assert "coord" not in errors
    assert zk.exists("/me") is None
    assert not busy or zk.children("/lock") == []


def test_unreleased_grants_end_with_the_process(server: EmbeddedServer, zk: Client) -> None:
    text = """
zk = connect(HOSTS, timeout=60).start()
lock, other = Lock(zk, "/lock"), Lock(zk, "/other")
zk.ensure_path("/other")
lock.acquire()
is_held = threading.Event()
def acquire_and_stay():  # a thread that ends with a lock is warned of
    other.acquire()
    is_held.set()
    threading.Event().wait()
for _ in range(2):
    threading.Thread(target=acquire_and_stay, daemon=True).start()
is_held.wait()  # a grant that reaches its thread during the exit is already lost
while len(zk.children("/other")) < 2:
    pass
"""
    assert Script(text, server.connect_string).ends() == (0, "", "")
    assert zk.children("/lock") == zk.children("/other") == []


def test_the_exit_does_not_wait_for_functions_or_generators(server: EmbeddedServer, zk: Client) -> None:
    text = """
zk = connect(HOSTS, timeout=60).start()
led = threading.Event()
def lead(term):
    led.set()
    list(zk.watch_data("/"))
def generator():
    with Lock(zk, "/lock"):
        yield
threading.Thread(target=blocking.Election(zk, "/lead").run, args=(lead,), daemon=True).start()
led.wait()
unfinished = generator()
next(unfinished)
"""
    assert Script(text, server.connect_string).ends() == (0, "", "")
    assert zk.children("/lock") == zk.children("/lead") == []


def test_the_exit_does_not_wait_for_functions_that_did_not_stop(server: EmbeddedServer, zk: Client) -> None:
    text = """
import asyncio
from coord import aio
told = threading.Semaphore(0)
def lead(term):
    term.wait_lost()
    told.release()
    while True:
        time.sleep(0.001)
def run():
    zk, seconds = connect(HOSTS, timeout=60).start(), 0.1
    while True:
        try:
            blocking.Election(zk, "/lead").run(lead, timeout=seconds)
        except TimeoutError:  # it came before the function was called
            seconds *= 2
async def main():
    async def lead(term):
        leading.set()
        while True:
            try:
                await asyncio.sleep(0.001)
            except asyncio.CancelledError:
                told.release()
    leading = asyncio.Event()
    async with aio.connect(HOSTS, timeout=60) as zk:
        running = asyncio.create_task(aio.Election(zk, "/loop").run(lead))
        await leading.wait()
        running.cancel()
        await running
threading.Thread(target=run, daemon=True).start()
threading.Thread(target=asyncio.run, args=[main()], daemon=True).start()
told.acquire()
told.acquire()
"""
    assert Script(text, server.connect_string).ends() == (0, "", "")
    assert zk.children("/lead") == zk.children("/loop") == []


def test_grants_are_lost_when_the_exit_releases_them(server: EmbeddedServer, zk: Client) -> None:
    """Daemon threads keep running during the exit handlers that were registered before coord's."""
    text = """
import asyncio
from coord import aio
grants, holding = [], threading.Semaphore(0)
after_coord.append(lambda: say(*(grant.lost for grant in grants)))
def work(grant):
    grants.append(grant)
    holding.release()
    threading.Event().wait()
def hold():
    with Lock(connect(HOSTS, timeout=60).start(), "/lock") as grant:
        work(grant)
async def lead(term):
    work(term)
async def main():
    async with aio.connect(HOSTS, timeout=60) as zk:
        await aio.Election(zk, "/lead").run(lead)
threading.Thread(target=hold, daemon=True).start()
threading.Thread(target=asyncio.run, args=[main()], daemon=True).start()
holding.acquire()
holding.acquire()
"""
    assert Script(text, server.connect_string).ends() == (0, "True True\n", "")
    assert zk.children("/lock") == zk.children("/lead") == []


def test_the_exit_waits_for_non_daemon_threads(server: EmbeddedServer, zk: Client) -> None:
    text = """
zk = connect(HOSTS, timeout=60).start()
def work():
    for node in zk.watch_data("/go"):
        if node is not None:
            return say("done", zk.get("/go")[0])
        say("waiting")
threading.Thread(target=work).start()
"""
    script = Script(text, server.connect_string)
    script.says("waiting")
    zk.create("/go", b"1")
    assert script.ends() == (0, "done b'1'\n", "")


def test_a_program_that_uses_only_trio_starts_no_thread() -> None:
    text = "import coord, recipes\nassert not [key for key in sys.modules if 'coord.bridge.portal' in key]\n"
    text = f"import sys\n{text}import coord.blocking, threading\nassert threading.active_count() == 1"
    subprocess.run([sys.executable, "-c", text], check=True, cwd=ROOT, timeout=WAIT_SECONDS)


# -- forks ----------------------------------------------------------------------------------------------


def test_after_a_fork_the_child_can_connect(server: EmbeddedServer, zk: Client) -> None:
    """gunicorn and Celery work like this: the parent is connected, and so is each child."""
    text = """
with connect(HOSTS, timeout=60) as zk:
    watch = zk.watch()
    zk.exists("/parent", watch=watch)
    zk.create("/parent", b"", ephemeral=True)
    uses = zk.get, lambda _: zk.session.id, lambda _: Lock(zk, "/lock").__enter__(), lambda _: watch.wait()
    uses += lambda _: zk.watch(), lambda _: zk.transaction(), lambda _: watch.__enter__()
    children = []
    for number in range(3):
        child = os.fork()
        if child == 0:
            for use in uses:
                try:
                    use("/")
                except blocking.ForkedClient as error:
                    assert "create a new client after a fork" in str(error)
                else:
                    raise AssertionError
            mine = connect(HOSTS, timeout=60).start()
            with Lock(mine, "/lock"):
                mine.create(f"/child{number}", b"", ephemeral=True)
                mine.create(f"/done{number}")
            sys.exit(5)
        children.append(child)
    say([os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) for child in children])
    say(sorted(set(zk.children("/")) - {"lock"}))  # the server deletes it some time after its last user
"""
    script = Script(text, server.connect_string)
    status, out, errors = script.ends()
    assert (status, errors) == (0, "")
    assert out.splitlines() == ["[5, 5, 5]", str(["done0", "done1", "done2", "parent", "zookeeper"])]


def test_children_of_multiprocessing_can_connect(server: EmbeddedServer, zk: Client) -> None:
    text = """
import multiprocessing
def work(number):
    zk = connect(HOSTS, timeout=60).start()
    zk.create(f"/child{number}", b"", ephemeral=True)
    return zk.session.id
if __name__ == "__main__":
    with connect(HOSTS, timeout=60) as zk:
        context = multiprocessing.get_context("fork")
        processes = [context.Process(target=work, args=(number,)) for number in range(2)]
        for process in processes:
            process.start()
        for process in processes:
            process.join()
        say([process.exitcode for process in processes], zk.children("/"))
"""
    assert Script(text, server.connect_string).ends() == (0, "[0, 0] ['zookeeper']\n", "")


def test_a_thread_keeps_its_lock_when_the_main_function_of_its_process_returns(
    server: EmbeddedServer, zk: Client
) -> None:
    text = """
import multiprocessing
def work():
    def job():
        with lock as grant:
            holds.set()
            with zk.watch_exists("/go") as states:
                next(state for state in states if state)
            grant.ensure()
            say("worked")
    holds, zk = threading.Event(), connect(HOSTS, timeout=60).start()
    lock = Lock(zk, "/lock")
    for _ in range(2):  # one holds the lock, and the other one waits for it
        threading.Thread(target=job).start()
    holds.wait()
    def report():  # where finalizers run before threads are joined, coord's has run by then
        threading.main_thread().join()
        say("returned")
    threading.Thread(target=report, daemon=True).start()
process = multiprocessing.get_context("fork").Process(target=work)
process.start()
process.join()
"""
    script = Script(text, server.connect_string)
    script.says("returned")
    assert len(zk.children("/lock")) > 0
    zk.create("/go")
    assert script.ends() == (0, "worked\nworked\n", "")
    assert zk.children("/lock") == []


def test_clients_are_closed_when_a_billiard_process_exits(server: EmbeddedServer, zk: Client) -> None:
    """Celery uses billiard. Its processes skip atexit, and are not multiprocessing's."""
    require_module("billiard")
    text = """
import billiard
def work():
    global lock
    lock = Lock(connect(HOSTS, timeout=60).start(), "/lock")
    lock.acquire()
process = billiard.get_context("fork").Process(target=work)
process.start()
process.join()
"""
    status, _, errors = Script(text, server.connect_string).ends()
    assert (status, errors) == (0, "")
    assert zk.children("/lock") == []


def test_clients_are_closed_when_a_celery_worker_exits(server: EmbeddedServer, zk: Client) -> None:
    """Workers leave by `os._exit`, right after sending one of Celery's signals (here replaced by an object
    with the same interface)."""
    text = """
import types
class Signal:
    def connect(self, receiver, weak=True):
        assert not weak
        self.send = receiver
shutdown = Signal()
sys.modules["celery.signals"] = types.SimpleNamespace(worker_process_shutdown=shutdown)
lock = Lock(connect(HOSTS, timeout=60).start(), "/lock")
lock.acquire()
shutdown.send(signal=shutdown, sender=None, pid=os.getpid(), exitcode=0)
os._exit(0)
"""
    assert Script(text, server.connect_string).ends() == (0, "", "")
    assert zk.children("/lock") == []


def test_greenlets_instead_of_threads_are_refused(server: EmbeddedServer) -> None:
    require_module("gevent")
    text = """
from gevent import monkey
monkey.patch_all()
import sys
from coord.blocking import connect
connect(sys.argv[1])
"""
    command = [sys.executable, "-c", text, server.connect_string]
    ended = subprocess.run(
        command, capture_output=True, text=True, cwd=ROOT, timeout=WAIT_SECONDS, check=False
    )
    assert ended.returncode == 1
    assert "RuntimeError: gevent has patched" in ended.stderr.splitlines()[-1]


def test_the_gevent_patching_that_the_error_recommends_works(server: EmbeddedServer) -> None:
    require_module("gevent")
    text = """
from gevent import monkey
monkey.patch_all(thread=False, select=False)
import sys
from coord.blocking import Lock, connect
with connect(sys.argv[1], timeout=60) as zk, Lock(zk, "/gevent"):
    print(len(zk.children("/gevent")), len(zk.children("/gevent", timeout=60)))
"""
    command = [sys.executable, "-c", text, server.connect_string]
    ended = subprocess.run(
        command, capture_output=True, text=True, cwd=ROOT, timeout=WAIT_SECONDS, check=False
    )
    assert (ended.returncode, ended.stdout, ended.stderr) == (0, "1 1\n", "")


def test_a_deadline_applies_in_a_forked_child(server: EmbeddedServer) -> None:
    text = """
zk = connect(HOSTS, timeout=60).start()
began = time.monotonic()
with blocking.move_on_after(1) as scope:
    child = os.fork()
    if child == 0:
        with connect(HOSTS, timeout=60) as mine:
            list(mine.watch_data("/"))
if child == 0:
    os._exit(5 if scope.cancelled_caught and time.monotonic() - began >= 1 else 2)
say(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
"""
    assert Script(text, server.connect_string).ends() == (0, "5\n", "")


def test_a_fork_under_asyncio(server: EmbeddedServer, zk: Client) -> None:
    text = """
import asyncio
from coord import aio
async def main():
    async with aio.connect(HOSTS, timeout=60) as zk:
        assert await zk.exists("/") is not None
async def parent():
    async with aio.connect(HOSTS, timeout=60) as zk:
        child = os.fork()
        if child == 0:
            try:
                await zk.get("/")
            except aio.ForkedClient:
                os._exit(7)
        say(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
asyncio.run(parent())
child = os.fork()
asyncio.run(main())
if child:
    say(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
"""
    assert Script(text, server.connect_string).ends() == (0, "7\n0\n", "")


# -- descriptors --------------------------------------------------------------------------------------


def test_no_file_descriptor_is_left_open(server: EmbeddedServer) -> None:
    def use() -> None:
        with Portal() as portal, wrap_context_manager(portal, lambda: coord.connect(server.connect_string)):
            pass

    def count() -> int:
        return len(os.listdir("/proc/self/fd"))

    before = count()
    for _ in range(10):
        use()
    wait_until(lambda: count() <= before)  # the server closes its ends when it notices
