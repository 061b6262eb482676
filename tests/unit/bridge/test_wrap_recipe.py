"""`wrap_recipe` makes a user's trio class usable from threads and asyncio."""

import asyncio
from contextlib import asynccontextmanager

import pytest
import trio

import recipes
from coord import aio, blocking
from coord.testing import server_in_thread


class Ticket:
    async def number(self):
        await trio.lowlevel.checkpoint()
        return 7


class Turnstile:
    def __init__(self, zk, path):
        self._queue = recipes.ContenderQueue(zk, path)

    @asynccontextmanager
    async def turn(self):
        async with self._queue.acquire() as grant:
            yield grant

    async def tickets(self):
        yield Ticket()


class CustomLock(recipes.Lock):
    async def queue_length(self):
        return len(await self.contenders())


@pytest.fixture
def hosts():
    with server_in_thread() as server:
        yield server.connect_string


def test_a_thread_uses_blocks_iterators_and_returned_objects(hosts):
    assert blocking.wrap_recipe(Ticket) is blocking.wrap_recipe(Ticket)
    with blocking.connect(hosts) as zk:
        turnstile = blocking.wrap_recipe(Turnstile)(zk, "/turnstile")
        assert [ticket.number() for ticket in turnstile.tickets()] == [7]
        with pytest.raises(blocking.LockLost), turnstile.turn() as grant:  # noqa: PT012 (the exit raises)
            zk.delete(grant.path)
            grant.wait_lost()


def test_a_lost_grant_cancels_an_asyncio_block(hosts):
    async def main():
        async with aio.connect(hosts) as zk, aio.wrap_recipe(Turnstile)(zk, "/turnstile").turn() as grant:
            await zk.delete(grant.path)
            await asyncio.Event().wait()

    with pytest.raises(aio.LockLost):
        asyncio.run(main())


def test_a_subclass_of_a_lock_can_be_released_by_a_thread(hosts):
    with blocking.connect(hosts) as zk:
        lock = blocking.wrap_recipe(CustomLock)(zk, "/lock")
        assert lock.acquire()
        assert lock.queue_length() == 1
        lock.release()
        assert lock.queue_length() == 0


@pytest.mark.parametrize("value", [Ticket(), len, blocking.Lock, aio.Lock])
def test_anything_but_a_trio_class_is_rejected(value):
    with pytest.raises(TypeError, match="expects a class that is written for trio"):
        blocking.wrap_recipe(value)
