"""One test for each reliance on internals of CPython, asyncio or trio, as internals.md lists them.

If one fails on a new version, the code that the table names for it must change.
"""

from __future__ import annotations

import asyncio
import ctypes
import re
import signal
import socket
import subprocess
import sys
import threading
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path

import pytest
import trio
from trio_util import AsyncValue

import coord
from coord.bridge import fast_path
from coord.bridge.asyncio_cancel import RepeatedCancel, _idle_wait_of, check_entered_in_body_task
from coord.bridge.iterables import _event_loop_hidden
from coord.internal.api.usage_hints import WatchBlock, with_block_class
from coord.internal.guest.fork_check import _discard_trio_workers
from coord.recipes.base.attempts import _READY_STEPS, one_attempt, wait_for_others
from coord.recipes.base.caller_deadline import _enclosing_scopes
from coord.recipes.base.exit_status import is_deliberate_exit
from coord.recipes.base.reentrancy import runs_event_loop
from tests.support.waiting import WAIT_SECONDS, wait_until

ROOT = Path(__file__).parents[3]


def output_of(program):
    """Run `program` in a bare interpreter. A coverage tracer would add places where signal handlers run."""
    command = [sys.executable, "-I", "-S", "-c", program]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_SECONDS, check=False)
    assert ended.stderr == ""
    return ended.stdout.strip()


def test_the_table_lists_every_test_of_a_reliance():
    listed = re.findall(
        r"\| `(test_\w+)` \|$", Path(__file__).with_name("internals.md").read_text(), re.MULTILINE
    )
    assert listed == [name for name in globals() if name.startswith("test_")][2:]


@pytest.mark.parametrize(
    ("implementation", "version", "abiflags", "is_tested"),
    [
        ("cpython", (3, 11), "", True),
        ("cpython", (3, 14), "", True),
        ("cpython", (3, 14), "d", True),
        ("cpython", (3, 15), "", True),
        ("cpython", (3, 13), "t", False),
        ("cpython", (3, 14), "td", False),
        ("cpython", (3, 16), "", False),
        ("pypy", (3, 11), "", False),
    ],
)
def test_the_direct_read_is_only_for_tested_interpreters(implementation, version, abiflags, is_tested):
    assert fast_path.is_tested_interpreter(implementation, version, abiflags) is is_tested


# -- signals and threads ------------------------------------------------------------------------------


def test_no_handler_runs_in_a_chain_of_c_calls():
    """If a call of the chain fails, the list has the results of the earlier ones."""
    program = """
import _thread, signal
from functools import partial
from operator import call
signal.signal(signal.SIGINT, signal.default_int_handler)
lock = _thread.allocate_lock()
for steps in ((lock.acquire, _thread.interrupt_main, lock.release), (int, partial({}.pop, 0), int)):
    done = []
    try:
        done.extend(map(call, steps))
        while True:
            pass
    except (KeyboardInterrupt, KeyError):
        print(len(done), lock.locked())
"""
    assert output_of(program) == "3 False\n1 False"


def test_no_handler_runs_before_the_first_call_in_finally():
    program = """
import _thread, collections, signal
signal.signal(signal.SIGINT, signal.default_int_handler)
def work(lock, interrupt):
    try:
        lock.acquire()
        interrupt[0]  # makes the signal pending without a call, after which its handler would run
    finally:
        try:
            lock.release()
        except RuntimeError:
            pass
lock = _thread.RLock()
try:
    work(lock, collections.defaultdict(_thread.interrupt_main))
    while True:
        pass
except KeyboardInterrupt:
    print(lock._is_owned())
"""
    assert output_of(program) == "False"


@pytest.mark.slow
@pytest.mark.skipif("t" in getattr(sys, "abiflags", ""), reason="without the GIL, the direct read is off")
def test_no_thread_switch_interrupts_a_swap():
    program = """
import sys, threading
sys.setswitchinterval(1e-6)
class Shared:
    spare = []
duplicates = []
def work(shared):
    for _ in range(100_000):
        mine, shared.spare = shared.spare, None
        if mine is not None:
            mine.append(0)
            duplicates.extend(mine[1:])
            mine.pop()
            shared.spare = mine
shared = Shared()
threads = [threading.Thread(target=work, args=[shared]) for _ in range(3)]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
print(len(duplicates), shared.spare)
"""
    assert output_of(program) == "0 []"


@pytest.mark.slow
def test_a_dict_can_be_copied_while_another_thread_changes_it():
    program = """
import sys, threading
sys.setswitchinterval(1e-6)
shared = dict.fromkeys(range(10))
def change():
    for key in range(10, 100_000):
        shared[key] = None
        del shared[key - 10]
thread = threading.Thread(target=change)
thread.start()
sizes = {10, 11}
while thread.is_alive():
    sizes |= {len(list(shared)), len(list(shared.values()))}
print(sorted(sizes))
"""
    assert output_of(program) == "[10, 11]"


def test_an_error_of_a_c_function_has_no_frame_of_its_own():
    left, right = socket.socketpair()
    left.setblocking(False)
    with left, right, pytest.raises(BlockingIOError) as caught:
        left.recv(1)
    assert caught.value.__traceback__.tb_next is None


def test_an_exception_can_be_raised_in_another_thread():
    started, raised = threading.Event(), threading.Event()

    def work():
        try:
            started.set()
            wait_until(lambda: False, "the exception")
        except SystemExit:
            raised.set()

    thread = threading.Thread(target=work, daemon=True)
    thread.start()
    wait_until(started.is_set)
    ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(thread.ident), ctypes.py_object(SystemExit))
    wait_until(raised.is_set)


# -- frames -------------------------------------------------------------------------------------------


def test_a_with_statement_enters_and_exits_in_one_frame():
    frames = []

    class Manager:
        def __enter__(self, *_):
            frames.append(id(sys._getframe(1)))

        async def __aenter__(self, *_):
            frames.append(id(sys._getframe(1)))

        __exit__, __aexit__ = __enter__, __aenter__

    async def main():
        async with Manager():
            with Manager():
                await asyncio.sleep(0)
        return id(sys._getframe())

    assert [asyncio.run(main())] * 4 == frames


def test_the_caller_of_a_tasks_coroutine_is_no_coroutine():
    class Manager:
        async def __aenter__(self):
            check_entered_in_body_task(sys._getframe(1))

        async def __aexit__(self, *_):
            pass

    async def main():
        async with Manager(), AsyncExitStack() as stack:
            await stack.enter_async_context(Manager())
            with pytest.raises(RuntimeError, match="must be entered in the task"):
                await asyncio.create_task(stack.enter_async_context(Manager()))

    asyncio.run(main())


def test_a_traceback_shows_a_signal_handler():
    earlier = signal.signal(signal.SIGUSR1, lambda *_: sys.exit())
    try:
        with pytest.raises(SystemExit) as by_signal:
            signal.raise_signal(signal.SIGUSR1)
    finally:
        signal.signal(signal.SIGUSR1, earlier)
    with pytest.raises(SystemExit) as chosen:
        sys.exit()
    assert (is_deliberate_exit(by_signal.value), is_deliberate_exit(chosen.value)) == (False, True)


# -- asyncio ------------------------------------------------------------------------------------------


def test_the_future_that_a_task_waits_for_can_be_found():
    async def wait_for_a_child():
        async with asyncio.TaskGroup() as group:
            group.create_task(asyncio.sleep(100))

    async def main():
        idle = (
            asyncio.sleep(100),
            asyncio.Event().wait(),
            asyncio.Queue().get(),
            asyncio.StreamReader().read(1),
        )
        tasks = [asyncio.create_task(wait) for wait in (*idle, wait_for_a_child())]
        await asyncio.sleep(0)
        return [_idle_wait_of(task) is not None for task in tasks]

    assert asyncio.run(main()) == [True, True, True, True, False]


def test_a_result_of_wait_for_does_not_replace_a_cancellation():
    async def main():
        queue = asyncio.Queue()
        task = asyncio.create_task(asyncio.wait_for(queue.get(), 100))
        await asyncio.sleep(0)
        queue.put_nowait("result")
        insistence = RepeatedCancel(task, "the lock is lost")
        with suppress(asyncio.CancelledError):
            await task
        insistence.withdraw()
        return task.cancelled()

    assert asyncio.run(main())


def test_a_running_event_loop_is_detected():
    async def main():
        return runs_event_loop()

    assert (runs_event_loop(), asyncio.run(main())) == (False, True)


def test_a_running_event_loop_can_be_hidden():
    async def main():
        loop = asyncio.get_running_loop()
        with _event_loop_hidden(), pytest.raises(RuntimeError, match="no running event loop"):
            asyncio.get_running_loop()
        return asyncio.get_running_loop() is loop

    assert asyncio.run(main())


# -- other libraries ----------------------------------------------------------------------------------


@pytest.mark.slow
def test_a_child_of_multiprocessing_runs_finalizers():
    program = """
import multiprocessing, multiprocessing.util
def work():
    multiprocessing.util.Finalize(work, print, args=["finalized"], kwargs={"flush": True}, exitpriority=0)
multiprocessing.get_context("fork").Process(target=work).start()
"""
    assert output_of(program) == "finalized"


def test_an_import_statement_can_be_told_from_an_attribute_access():
    with pytest.raises(ImportError, match="for threads"):
        exec("from coord import Lock", {})
    assert not hasattr(coord, "Lock")


def test_the_idle_worker_threads_of_trio_can_be_discarded():
    def worker():
        return trio.run(trio.to_thread.run_sync, threading.get_native_id)

    idle = worker()
    assert _discard_trio_workers()
    assert worker() != idle


def test_scopes_and_events_of_trio_can_be_prepared_and_read_in_other_threads():
    scope, event = trio.CancelScope(), trio.Event()
    scope.deadline = 1e9

    async def main():
        with scope:
            event.set()
            return await trio.to_thread.run_sync(lambda: (scope.deadline, event.is_set()))

    assert trio.run(main) == (1e9, True)


def test_the_cancel_scopes_of_a_task_can_be_listed():
    async def main():
        with trio.CancelScope(), trio.CancelScope(shield=True) as shield, trio.CancelScope() as inner:
            await trio.lowlevel.checkpoint()
            assert list(_enclosing_scopes()) == [inner, shield]

    trio.run(main)


async def test_an_attempt_completes_a_wait_whose_condition_is_true():
    async def succeeds(wait):
        with one_attempt(WAIT_SECONDS) as scope:
            await wait_for_others(wait)
        return not scope.cancelled_caught

    async def longest_wait():
        for _ in range(_READY_STEPS):
            await trio.lowlevel.checkpoint()

    event = trio.Event()
    assert not await succeeds(event.wait)
    event.set()
    sender, receiver = trio.open_memory_channel(1)
    for _ in range(20):  # trio runs the tasks of an iteration in random order
        sender.send_nowait("value")
        assert await succeeds(receiver.receive)
        assert await succeeds(event.wait)
        assert await succeeds(lambda: AsyncValue(1).wait_value(1))
        assert await succeeds(longest_wait)


UNDER_A_LOCK_PROFILER = """
import asyncio, threading

class ProfiledRLock:
    def __init__(self, plain=threading.RLock):
        self._lock = plain()
    def __getattr__(self, name):
        return getattr(self._lock, name)
    def __enter__(self):
        return self._lock.__enter__()
    def __exit__(self, *details):
        return self._lock.__exit__(*details)

threading.RLock = ProfiledRLock
from coord import aio, blocking
from coord.testing import server_in_thread

async def main(hosts):
    async with aio.connect(hosts) as zk, aio.Lock(zk, "/lock"):
        print("granted")

with server_in_thread() as server:
    with blocking.connect(server.connect_string) as zk, blocking.Lock(zk, "/lock"):
        print("granted")
    asyncio.run(main(server.connect_string))
"""


@pytest.mark.slow
def test_the_lock_of_trios_entry_queue_can_be_replaced() -> None:
    command = [sys.executable, "-c", UNDER_A_LOCK_PROFILER]
    assert subprocess.check_output(command, text=True, timeout=WAIT_SECONDS).split() == ["granted"] * 2


async def test_a_generators_context_manager_can_have_another_class() -> None:
    @asynccontextmanager
    async def doubled(number):
        yield 2 * number

    block = with_block_class(WatchBlock)(doubled)(1)
    assert isinstance(block, type(doubled(1)))
    async with block as value:
        assert value == 2
