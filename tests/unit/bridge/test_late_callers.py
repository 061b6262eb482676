"""Callers that wake up after their grant was lost, that would deadlock with themselves, or that pickle a
proxy."""

from __future__ import annotations

import asyncio
import copy
import pickle
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

import pytest

import coord
from coord import Observer, aio, blocking
from coord.blocking import Client, GrantLost, Lock, MultiLock, connect
from tests.support.signals import SPARE_SIGNAL, signal_main_thread
from tests.support.waiting import WAIT_SECONDS, wait_until
from tests.unit.bridge.world import World


@pytest.fixture
def zk(world: World) -> Any:
    with connect(world.hosts) as zk:
        yield zk


class Thief(Observer):
    """An observer that makes its client lose a grant."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._granted = threading.Event()

    def granted(self, recipe: str, path: str, waited: float) -> None:
        self._granted.set()

    def steal(self, client: Client | aio.Client) -> None:
        """Block this thread until the client was granted the lock /a, and knows that it has lost it."""

        async def delete(zk: coord.Client) -> None:
            (name,) = await zk.children("/a")
            await zk.delete(f"/a/{name}")
            await zk.sync()

        assert self._granted.wait(WAIT_SECONDS), "timed out waiting for the grant"
        self._world.portal.call(delete, client._real)


@pytest.mark.parametrize("cancel", [False, True])
def test_a_busy_event_loop_does_not_enter_with_a_lost_grant(world: World, cancel: bool) -> None:
    thief = Thief(world)

    async def hold(lock: aio.Lock) -> None:
        async with lock:
            pytest.fail("entered with a lost grant")

    async def main() -> None:
        async with aio.connect(world.hosts, observer=thief) as client:
            task = asyncio.create_task(hold(aio.Lock(client, "/a")))
            # Pause the trio thread, or it may grant the lock before the task begins to wait.
            task_is_waiting = threading.Event()
            world.portal.post(task_is_waiting.wait, WAIT_SECONDS)
            await asyncio.sleep(0)
            task_is_waiting.set()
            thief.steal(client)
            if cancel:
                task.cancel()
            await asyncio.wait([task], timeout=WAIT_SECONDS)
            with pytest.raises(asyncio.CancelledError if cancel else GrantLost):
                task.result()

    asyncio.run(main())


def test_a_busy_event_loop_does_not_call_a_leader_with_a_lost_term(world: World) -> None:
    thief = Thief(world)
    terms: list[bool] = []

    async def lead(term: aio.Grant) -> None:
        terms.append(term.lost)

    def start_late(client: aio.Client, loop: Any, coroutine: Any, **options: Any) -> Any:
        loop.set_task_factory(None)
        loop.call_soon(thief.steal, client)  # right before the task's first step
        return loop.create_task(coroutine, **options)

    async def main() -> None:
        async with aio.connect(world.hosts, observer=thief) as client, asyncio.timeout(WAIT_SECONDS):
            asyncio.get_running_loop().set_task_factory(partial(start_late, client))
            await aio.Election(client, "/a").run(lead, pause=0)

    asyncio.run(main())
    assert terms == [False]


def test_a_signal_handler_does_not_let_a_thread_enter_with_a_lost_grant(world: World, zk: Client) -> None:
    thief = Thief(world)

    def handle(*_: object) -> None:
        held.release()
        thief.steal(client)

    def interrupt() -> None:
        wait_until(lambda: len(zk.children("/a")) == 2, "the main thread waits for the lock")
        signal_main_thread(SPARE_SIGNAL)

    with ThreadPoolExecutor(1) as other, connect(world.hosts, observer=thief) as client:
        held = other.submit(Lock(zk, "/a").acquire).result(WAIT_SECONDS)
        before = signal.signal(SPARE_SIGNAL, handle)
        try:
            other.submit(interrupt)
            with pytest.raises(GrantLost), Lock(client, "/a"):
                pytest.fail("entered with a lost grant")
        finally:
            signal.signal(SPARE_SIGNAL, before)


@pytest.mark.parametrize("several", [False, True])
def test_a_lost_grant_cannot_be_entered(zk: Client, several: bool) -> None:
    lock = Lock(zk, "/b")
    held = MultiLock(Lock(zk, "/a"), lock).acquire() if several else lock.acquire(on_loss="move_on")
    last = held[-1] if several else held
    zk.delete(last.path)
    assert last.wait_lost(WAIT_SECONDS)
    with pytest.raises(GrantLost), held:
        pytest.fail("entered with a lost grant")
    assert zk.children("/a" if several else "/b") == []


def test_a_leaders_function_does_not_wait_for_its_own_term(zk: Client) -> None:
    def lead_again(term: blocking.Grant) -> None:
        with blocking.Election(zk, "/a").lead():
            pytest.fail("two leaders")

    with pytest.raises(RuntimeError, match="already holds or is waiting for <Election /a>"):
        blocking.Election(zk, "/a").run(lead_again, timeout=WAIT_SECONDS)


def test_a_thread_nests_permits_up_to_the_limit(zk: Client) -> None:
    permits = blocking.Semaphore(zk, "/a", 2)
    with permits, permits, pytest.raises(RuntimeError, match="too few other permits exist"), permits:
        pytest.fail("three holders")


def test_a_thread_does_not_enter_its_double_barrier_twice(zk: Client) -> None:
    barrier = blocking.DoubleBarrier(zk, "/a", 1, layout=blocking.KAZOO)
    with barrier, pytest.raises(RuntimeError, match="already inside"):
        barrier.enter(timeout=WAIT_SECONDS)


def test_pickling_says_what_to_do(zk: Client) -> None:
    lock = Lock(zk, "/a")
    with lock as grant:
        for local in (zk, lock, grant, blocking.ReadWriteLock(zk, "/b").read, aio.connect("127.0.0.1:1")):
            with pytest.raises(TypeError, match="call `connect` in that process"):
                pickle.dumps(local)
    assert copy.copy(lock) == lock
