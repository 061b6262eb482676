"""An async generator of a wrapped recipe runs in one trio task."""

import asyncio
from contextlib import aclosing, closing

import pytest
import trio

import recipes
from coord import aio, blocking
from coord.testing import server_in_thread
from tests.support.waiting import wait_until
from tests.unit.bridge.world import join


class Table:
    def __init__(self, zk):
        self._lock = recipes.Lock(zk, "/lock")
        self.log = []
        self.stream = self.rows()

    async def rows(self):
        async with self._lock:
            for row in range(3):
                yield row

    async def one_row(self):
        try:
            async with self._lock:
                yield 0
                self.log.append("waiting")
                await trio.sleep_forever()
        finally:
            self.log.append("ended")

    async def with_a_nursery(self):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.sleep_forever)
            yield trio.lowlevel.current_task().name
            nursery.cancel_scope.cancel()

    async def failing(self):
        async with self._lock:
            yield 0
            raise OSError("the disk is full")


@pytest.fixture
def zk(world):
    with blocking.connect(world.hosts) as zk:
        yield zk


@pytest.fixture
def table(zk):
    return blocking.wrap_recipe(Table)(zk)


def test_it_holds_its_lock_until_it_ends(zk, table):
    rows = table.rows()
    assert [(row, len(zk.ephemerals())) for row in rows] == [(0, 1), (1, 1), (2, 1)]
    assert zk.ephemerals() == list(rows) == []


def test_an_attribute_keeps_its_position(table):
    assert [next(table.stream) for _ in range(3)] == [0, 1, 2]


def test_an_attribute_of_a_lazy_clients_recipe_releases_its_lock(world):
    with blocking.LazyClient(world.hosts) as zk:
        table = blocking.wrap_recipe(Table)(zk)
        assert [next(table.stream), *table.stream] == [0, 1, 2]
        assert zk.ephemerals() == []


def test_closing_or_dropping_it_releases_the_lock(zk, table):
    with closing(table.rows()) as rows:
        next(rows)
    assert zk.ephemerals() == list(rows) == []
    assert next(table.rows()) == 0
    wait_until(lambda: not zk.ephemerals(), "the release")


def test_it_may_yield_in_a_nursery(table):
    assert len(list(table.with_a_nursery())) == 1
    with closing(table.with_a_nursery()) as names:
        assert next(names)


def test_its_error_reaches_the_caller(zk, table):
    with pytest.raises(OSError, match="the disk is full"):
        list(table.failing())
    assert zk.ephemerals() == []


def test_it_yields_nothing_after_its_lock_is_lost(world, zk, table):
    rows = table.rows()
    next(rows)
    world.expire(zk)
    with pytest.raises(blocking.LockLost):
        next(rows)


def test_an_expired_deadline_leaves_it_untouched(table):
    rows = table.rows()
    next(rows)
    with blocking.move_on_after(0):
        next(rows)
    assert list(rows) == [1, 2]


def test_another_thread_can_close_it_during_a_step(zk, table, in_thread):
    rows = table.one_row()
    next(rows)

    def wait():
        with pytest.raises(blocking.ClosedResourceError):
            next(rows)

    waiter = in_thread(wait)
    wait_until(lambda: table.log, "the second step")
    with pytest.raises(RuntimeError, match="already running"):
        next(rows)
    rows.close()
    assert zk.ephemerals() == []
    join(waiter)


def test_a_cancelled_step_releases_the_lock_and_does_not_look_like_the_end(world):
    async def main():
        async with aio.connect(world.hosts) as zk:
            table = aio.wrap_recipe(Table)(zk)
            async with aclosing(table.rows()) as rows:
                assert await anext(rows) == 0
            rows = table.one_row()
            await anext(rows)
            step = asyncio.ensure_future(anext(rows))
            await asyncio.to_thread(wait_until, lambda: table.log, "the second step")
            step.cancel()
            await asyncio.wait([step])
            assert step.cancelled()
            assert (table.log, await zk.ephemerals()) == (["waiting", "ended"], [])
            with pytest.raises(aio.ClosedResourceError, match="cancelled or timed out"):
                await anext(rows)

    asyncio.run(main())


def test_a_closing_portal_ends_it():
    with server_in_thread() as server:
        table = blocking.wrap_recipe(Table)(blocking.connect(server.connect_string).start())
        rows = table.one_row()
        next(rows)
    assert table.log == ["ended"]
