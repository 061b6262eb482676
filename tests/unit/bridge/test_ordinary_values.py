"""Text and `timedelta` in threads and asyncio.

tests/unit/recipes/test_arguments_and_errors.py covers each parameter.
"""

import asyncio
from datetime import timedelta

import pytest

from coord import aio, blocking

TEXT, DATA = "hôte7", "hôte7".encode()
SECOND = timedelta(seconds=1)


def test_threads_accept_ordinary_values(world):
    zk, instant = blocking.LazyClient(world.hosts, timeout=30 * SECOND), timedelta(0)
    zk.create("/a", "old", ttl=60 * SECOND)
    zk.set("/a", TEXT)
    assert zk.get("/a", timeout=SECOND)[0] == DATA
    with zk.watch_data("/a") as states, blocking.fail_after(SECOND):
        assert states.receive(timeout=SECOND).data == DATA
    with blocking.move_on_after(instant) as scope, blocking.Queue(zk, "/queue").take():
        pytest.fail("the queue is empty")
    assert scope.cancelled_caught
    with blocking.Lock(zk, "/lock").acquire(timeout=instant) as grant:  # one attempt, as with 0
        grant.verify(timeout=SECOND)
        assert not grant.wait_lost(instant)

    @blocking.with_lock(zk, "/lock", data=TEXT, timeout=SECOND, hold_at_most=SECOND)
    def holders():
        return blocking.Lock(zk, "/lock").contenders()

    assert [holder.data for holder in holders()] == [DATA]


def test_asyncio_accepts_ordinary_values(world):
    zk = aio.LazyClient(world.hosts, timeout=30 * SECOND)

    @aio.with_semaphore(zk, "/permits", 1, data=TEXT, timeout=SECOND)
    async def main():
        await zk.create("/a", TEXT, ttl=60 * SECOND)
        return [(await zk.get("/a"))[0], (await aio.Semaphore(zk, "/permits").holders())[0].data]

    assert asyncio.run(main()) == [DATA, DATA]
