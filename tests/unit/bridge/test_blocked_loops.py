"""A blocking call in an event loop raises instead of waiting forever for a task that uses `coord.aio`."""

from __future__ import annotations

import asyncio
import threading

import pytest

from coord import aio, blocking
from tests.support.waiting import WAIT_SECONDS, wait_until

PATH = "/orders/7"
REFUSAL = "in this event loop"
BLOCKS = {
    "Lock": lambda api, zk: api.Lock(zk, PATH),
    "MultiLock": lambda api, zk: api.MultiLock(api.Lock(zk, PATH), api.Lock(zk, "/other")),
    "ReadWriteLock": lambda api, zk: api.ReadWriteLock(zk, PATH).write,
    "Semaphore": lambda api, zk: api.Semaphore(zk, PATH, 1),
    "Election": lambda api, zk: api.Election(zk, PATH).lead(),
    "Once": lambda api, zk: api.Once(zk, PATH).turn("monday"),
    "parallel Once": lambda api, zk: api.Once(zk, PATH, parallel=True).turn("monday"),
    "DoubleBarrier": lambda api, zk: api.DoubleBarrier(zk, PATH, 1, layout=api.KAZOO).enter(),
    "CyclicBarrier": lambda api, zk: api.CyclicBarrier(zk, PATH, 1).enter(),
}


@pytest.fixture
def zk(world):
    with blocking.connect(world.hosts) as zk:
        yield zk


def beside_holder(world, block_of, action):
    """Return ``await action(leave)``, which runs while another task is inside the block."""

    async def main():
        has_entered = asyncio.Event()
        leave = asyncio.Event()

        async def hold():
            async with block_of(aio, client):
                has_entered.set()
                await leave.wait()

        async with aio.connect(world.hosts) as client:
            holder = asyncio.create_task(hold())
            await asyncio.wait_for(has_entered.wait(), WAIT_SECONDS)
            try:
                return await action(leave)
            finally:
                leave.set()
                await holder

    return asyncio.run(main())


def enter(block):
    with block:
        return "entered"


@pytest.mark.parametrize("recipe", BLOCKS)
def test_a_wait_for_another_task_is_refused(world, zk, recipe):
    async def action(_):
        return enter(BLOCKS[recipe](blocking, zk))

    with pytest.raises(RuntimeError, match=REFUSAL):
        beside_holder(world, BLOCKS[recipe], action)
    assert enter(BLOCKS[recipe](blocking, zk)) == "entered"


def test_a_wait_for_the_calling_task_is_refused(world, zk):
    async def main():
        async with aio.connect(world.hosts) as client, aio.Lock(client, PATH):
            blocking.with_lock(zk, PATH)(print)()

    with pytest.raises(RuntimeError, match=REFUSAL):
        asyncio.run(main())


def test_a_wait_behind_a_waiting_task_is_refused(world, zk):
    async def main():
        async with aio.connect(world.hosts) as client:
            waiter = asyncio.create_task(aio.with_lock(client, PATH)(asyncio.sleep)(0))
            await asyncio.to_thread(wait_until, lambda: len(zk.children(PATH)) == 2)
            with pytest.raises(RuntimeError, match=REFUSAL):
                enter(blocking.Lock(zk, PATH))
            held.release()
            await waiter

    held = blocking.Lock(zk, PATH).acquire()
    asyncio.run(main())


def test_a_task_that_queues_after_the_call_has_begun_ends_it(world, zk):
    """The task may still get its znode first, because the two clients have different connections."""

    def release_once_the_call_waits():
        wait_until(lambda: len(zk.children(PATH)) == 2)
        first.release()  # so that the task's `MultiLock` continues with `PATH`

    async def take_both(client):
        async with aio.MultiLock(aio.Lock(client, "/first"), aio.Lock(client, PATH)):
            pass

    async def main():
        async with aio.connect(world.hosts) as client:
            waiter = asyncio.create_task(take_both(client))
            await asyncio.to_thread(wait_until, lambda: len(zk.children("/first")) == 2)
            releaser.start()
            with pytest.raises(RuntimeError, match=REFUSAL):
                enter(blocking.Lock(zk, PATH))
            second.release()
            await waiter

    first, second = (blocking.Lock(zk, path).acquire() for path in ("/first", PATH))
    releaser = threading.Thread(target=release_once_the_call_waits)
    asyncio.run(main())
    releaser.join()
    assert enter(blocking.Lock(zk, PATH)) == "entered"


@pytest.mark.parametrize("recipe", ["Lock", "Once"])
def test_a_task_may_queue_behind_a_blocking_holder_in_its_loop(world, zk, recipe):
    async def wait():
        async with aio.connect(world.hosts) as client, BLOCKS[recipe](aio, client):
            pass

    async def main():
        with BLOCKS[recipe](blocking, zk) as grant:
            waiter = asyncio.create_task(wait())
            queue = grant.path.rpartition("/")[0]
            await asyncio.to_thread(wait_until, lambda: len(zk.children(queue)) == 2)
            grant.ensure()
        await waiter

    asyncio.run(main())


def test_a_call_with_a_limit_is_not_refused(world, zk):
    async def action(_):
        lock = blocking.Lock(zk, PATH)
        clock = threading.Thread(target=world.pass_time_until, args=[has_returned.is_set])
        clock.start()
        try:
            with pytest.raises(blocking.TooSlowError):
                lock.acquire(timeout=0.2)
            return bool(lock.acquire(wait=False))
        finally:
            has_returned.set()
            clock.join()

    has_returned = threading.Event()
    assert beside_holder(world, BLOCKS["Lock"], action) is False


def test_a_call_may_follow_a_release(world, zk):
    async def action(leave):
        leave.set()
        await asyncio.sleep(0)  # the holder begins its release, and cannot run again before the call
        return enter(blocking.Lock(zk, PATH))

    for _ in range(20):
        assert beside_holder(world, BLOCKS["Lock"], action) == "entered"


@pytest.mark.parametrize("has_own_loop", [False, True])
def test_another_thread_may_wait(world, zk, has_own_loop):
    async def enter_in_loop():
        return enter(blocking.Lock(zk, PATH))

    def work():
        return asyncio.run(enter_in_loop()) if has_own_loop else enter(blocking.Lock(zk, PATH))

    async def action(leave):
        waiter = asyncio.create_task(asyncio.to_thread(work))
        await asyncio.to_thread(wait_until, lambda: waiter.done() or len(zk.children(PATH)) == 2)
        leave.set()
        return await waiter

    assert beside_holder(world, BLOCKS["Lock"], action) == "entered"


@pytest.mark.parametrize(
    "block_of",
    [
        lambda api, zk: api.ReadWriteLock(zk, PATH).read,
        lambda api, zk: api.Semaphore(zk, PATH, 2),
        lambda api, zk: api.Once(zk, PATH, parallel=True).turn(api.__name__),
    ],
    ids=["read lock", "semaphore", "another turn"],
)
def test_a_call_that_need_not_wait_succeeds(world, zk, block_of):
    async def action(_):
        return enter(block_of(blocking, zk))

    assert beside_holder(world, block_of, action) == "entered"
