"""Many waiting threads rarely wake up, but timeouts and interruptions reach them on time."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial

import pytest

from coord import blocking
from coord.bridge.calls import CallFuture
from coord.bridge.thread_callback import thread_state
from tests.support.waiting import wait_until
from tests.unit.bridge.world import World, join

InThread = Callable[[Callable[[], object]], threading.Thread]

THREADS = 300


class RecordingLock:
    """A lock that records the timeout of each wait. The first wait times out when `expired` is set."""

    def __init__(self, expired: threading.Event) -> None:
        self.timeouts: list[float] = []
        self._expired = expired
        self._lock = threading.Lock()
        self.release = self._lock.release

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        if timeout == -1:
            return self._lock.acquire(blocking)
        self.timeouts.append(timeout)
        if len(self.timeouts) > 1:
            return self._lock.acquire()
        self._expired.wait()
        return False


class ExpiringLock:
    """A lock for which each wait times out at once."""

    def __init__(self) -> None:
        self.timeouts: list[float] = []

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        self.timeouts.append(timeout)
        return False


def future_with(latch: object) -> CallFuture[None]:
    future = CallFuture[None]()
    future._latch = latch
    return future


def wakeups_per_second(locks: list[RecordingLock], expired: threading.Event) -> float:
    """Return the rate at which the threads wake up once all of them wait."""
    try:
        wait_until(lambda: sum(len(lock.timeouts) for lock in locks) == THREADS)
    finally:
        expired.set()
    wait_until(lambda: sum(len(lock.timeouts) for lock in locks) == 2 * THREADS)
    return sum(1 / lock.timeouts[-1] for lock in locks)


@contextmanager
def waiting_threads(in_thread: InThread) -> Iterator[float]:
    """Let `THREADS` threads wait during the block, and yield their wakeups per second."""
    expired = threading.Event()
    locks = [RecordingLock(expired) for _ in range(THREADS)]
    futures = [future_with(lock) for lock in locks]
    for lock, future in zip(locks, futures, strict=True):
        lock.acquire()
        in_thread(future.wait)
    try:
        yield wakeups_per_second(locks, expired)
    finally:
        for future in futures:
            future.set_result(None)


def test_threads_that_wait_for_calls_share_their_wakeups(in_thread: InThread) -> None:
    with waiting_threads(in_thread) as rate:
        assert 50 <= rate <= 150


def test_threads_that_wait_for_events_share_their_wakeups(
    world: World, in_thread: InThread, monkeypatch: pytest.MonkeyPatch
) -> None:
    expired = threading.Event()
    locks: list[RecordingLock] = []

    def new_lock() -> RecordingLock:
        lock = RecordingLock(expired)
        locks.append(lock)
        return lock

    with blocking.connect(world.hosts) as zk:
        watches = [zk.watch() for _ in range(THREADS)]
        for watch in watches:
            zk.exists("/a", watch=watch)
        with monkeypatch.context() as patch:
            patch.setattr("coord.bridge.thread_side.Lock", new_lock)
            threads = [in_thread(watch.wait) for watch in watches]
            rate = wakeups_per_second(locks, expired)
        zk.create("/a")
        for thread in threads:
            join(thread)
    assert 50 <= rate <= 150


def test_the_main_thread_polls_every_second_and_timeouts_are_exact(in_thread: InThread) -> None:
    main = ExpiringLock()
    other = ExpiringLock()
    with waiting_threads(in_thread):
        assert not future_with(main).wait(2.5)
        join(in_thread(partial(future_with(other).wait, 7.5)))
    assert main.timeouts == [1, 1, 0.5]
    assert sum(other.timeouts) == pytest.approx(7.5)


def test_a_few_threads_poll_every_second(in_thread: InThread) -> None:
    latch = ExpiringLock()
    join(in_thread(partial(future_with(latch).wait, 2)))
    assert latch.timeouts == [1, 1]


def test_a_second_ctrl_c_reaches_a_waiting_function_without_a_poll(
    world: World, in_thread: InThread, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("coord.bridge.latches.SIGNAL_POLL_SECONDS", 3600)
    expired = threading.Event()
    expired.set()
    latch = RecordingLock(expired)
    latch.acquire()
    cleanup = future_with(latch)  # like the exit of a block, which a request to stop does not cancel
    callbacks = []
    interrupted = threading.Event()

    def lead(_: object) -> None:
        callbacks.append(thread_state.callback)
        with pytest.raises(KeyboardInterrupt):
            cleanup.wait()
        interrupted.set()

    with blocking.connect(world.hosts) as zk:
        leader = in_thread(partial(blocking.Election(zk, "/election").run, lead))
        try:
            wait_until(lambda: len(latch.timeouts) == 2)
            world.portal.post(callbacks[0].interrupt, KeyboardInterrupt)
            wait_until(interrupted.is_set)
            assert not cleanup.done()
        finally:
            cleanup.set_result(None)
        join(leader)
