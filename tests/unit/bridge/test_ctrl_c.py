"""Ctrl-C is injected at every step of a thread. A lock that it was acquiring or releasing must end up
free."""

from __future__ import annotations

import errno
import gc
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from itertools import count
from math import inf
from types import FrameType

import pytest

import coord
from coord import blocking
from coord.blocking import Client, Lock, connect, move_on_after
from coord.bridge.portal import Portal
from coord.bridge.thread_side import exit_innermost_block
from tests.support.waiting import WAIT_SECONDS, wait_until
from tests.unit.bridge.world import World


class Interruption:
    """Raises `kind` at a given step of its block, and suppresses it. A step is a point where Python checks
    for signals: the start of a Python function, or the return from a C function."""

    def __init__(self, step: int, spared: Callable[..., object] | None, kind: type[BaseException]) -> None:
        self._kind = kind
        self.has_come = False
        self._left = step
        self._spared = getattr(spared, "__code__", None)

    def __enter__(self) -> None:
        self._before, self._collects = sys.getprofile(), gc.isenabled()
        gc.disable()  # Python drops an interruption in a callback of the collector, and hypothesis has one
        sys.setprofile(self._look)

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> bool:
        sys.setprofile(self._before)
        if self._collects:
            gc.enable()
        return kind is self._kind and self.has_come

    def _look(self, frame: FrameType, event: str, _: object) -> None:
        may_come = event == "c_return" or (event == "call" and frame.f_code is not self._spared)
        if may_come and not _is_outside(frame):
            self._left -= 1
            if self._left == 0:
                self.has_come = True
                raise self._kind(errno.EINTR, "at a step")


def _is_outside(frame: FrameType | None) -> bool:
    """Return whether the frame belongs to the test itself, or to a destructor, where Python ignores
    exceptions."""
    own = frame is not None and frame.f_globals["__name__"].startswith("tests.")
    while frame is not None and frame.f_code.co_name != "__del__":
        frame = frame.f_back
    return own or frame is not None


def interruptions(
    *, spared: Callable[..., object] | None = None, kind: type[BaseException] = KeyboardInterrupt
) -> Iterator[Interruption]:
    """Yield an `Interruption` for each step of the block under test. The start of `spared` is not
    interrupted."""
    for step in count(1):
        yield (interruption := Interruption(step, spared, kind))
        if not interruption.has_come:
            assert step > 10
            return


def left_of(zk: Client) -> list[str]:
    zk.janitor.idle()
    return zk.children("/a") if zk.exists("/a") else []


@pytest.fixture
def zk(world: World) -> Iterator[Client]:
    with connect(world.hosts) as zk:
        yield zk


@pytest.mark.slow
def test_a_block_is_left(zk: Client) -> None:
    """The very start of `__exit__` is spared, because Python does not exit a block that is interrupted
    there."""
    for interruption in interruptions(spared=exit_innermost_block):
        lock = Lock(zk, "/a")
        with interruption, lock:
            pass
        assert (lock._blocks, left_of(zk)) == ([], [])


@pytest.mark.slow
def test_what_was_acquired_can_be_released(zk: Client) -> None:
    """Otherwise, `release` reports that nothing is held."""
    for interruption in interruptions():
        lock = Lock(zk, "/a")
        with interruption:
            lock.acquire()
        with suppress(RuntimeError):
            lock.release()
        assert (lock._held, left_of(zk)) == ({}, [])


@pytest.mark.slow
def test_a_client_is_closed(world: World) -> None:
    blocks = list(world.portal.blocks)
    for interruption in interruptions(spared=exit_innermost_block):
        with interruption, connect(world.hosts) as zk:
            zk.exists("/")
        assert world.portal.call_sync(lambda: list(world.portal.blocks)) == blocks


# -- locks --------------------------------------------------------------------------------------------
# On Python 3.14, a step lies between the `__enter__` of a lock and its block.


def succeeds_in_another_thread(fn: Callable[[], object]) -> bool:
    """The interrupted thread itself would not notice a reentrant lock that it has left held."""
    results: list[object] = []
    thread = threading.Thread(target=lambda: results.append(fn()), daemon=True)
    thread.start()
    thread.join(WAIT_SECONDS)
    return bool(results)


@pytest.mark.slow
def test_other_threads_can_make_calls_after_an_interrupted_call(zk: Client) -> None:
    for interruption in interruptions():
        with interruption:
            zk.exists("/", timeout=5)
        assert succeeds_in_another_thread(lambda: zk.exists("/", timeout=5))


@pytest.mark.slow
def test_other_threads_can_connect_after_an_interrupted_connect(world: World) -> None:
    for interruption in interruptions():
        with interruption:
            connect(world.hosts)
        assert succeeds_in_another_thread(lambda: connect(world.hosts))


def test_a_guard_can_be_closed_after_an_interrupted_read(world: World, zk: Client) -> None:
    def lapsed_guard() -> coord.Guard:
        with zk._real.session.guard() as guard:
            pass
        guard.over, guard.scope.deadline = False, -inf  # the next reader is the first to notice the loss
        return guard

    for interruption in interruptions():
        guard = world.portal.call_sync(lapsed_guard)
        with interruption:
            assert guard.lost
        assert succeeds_in_another_thread(partial(world.portal.call_sync, guard.close))


def locks_entered_by(fn: Callable[[], object]) -> list[str]:
    """The functions that use a lock in a `with` statement while this thread calls `fn`."""
    found: list[str] = []
    locks = type(threading.Lock()), type(threading.RLock())

    def look(frame: FrameType, event: str, called: object) -> None:
        # Before Python 3.14, a profiler sees only the `__exit__` of a `with` statement.
        is_exit = event == "c_call" and getattr(called, "__name__", "") == "__exit__"
        if is_exit and isinstance(getattr(called, "__self__", None), locks):
            found.append(frame.f_code.co_qualname)

    before = sys.getprofile()
    sys.setprofile(look)
    try:
        fn()
    finally:
        sys.setprofile(before)
    return found


def test_the_calling_thread_enters_no_lock(world: World) -> None:
    """This covers the locks inside trio and the standard library, on every version of Python."""

    def control() -> None:
        threading.Event().set()

    def use() -> None:
        portal = Portal().start()
        world.portal.call_sync(threading.Thread(target=portal.close).start)
        with connect(world.hosts) as zk, move_on_after(5):
            zk.get("/", watch=zk.watch())  # the finalizer of the watch runs in this thread
            grant = Lock(zk, "/a").acquire(on_lost=lambda grant: None)
            repr(grant)
            grant.release()
            blocking.Election(zk, "/leader").run(lambda term: None)
        wait_until(lambda: portal.closing)

    assert locks_entered_by(control) == ["Condition.__exit__"]
    assert locks_entered_by(use) == []
