"""A task that holds a read lock gets it again although a writer waits, and the writer stays excluded.

tests/unit/bridge/test_nested_grants.py has the blocks that end out of order, which trio does not allow.
"""

# ruff: noqa: PT012, SIM117 (the whole `async with` block is expected to raise)

from __future__ import annotations

from contextlib import asynccontextmanager
from uuid import uuid4

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

import coord
from coord.internal.tasks import background_task
from coord.recipes.base.contender_names import nested_reader_name, parse_contender
from coord.wire.records import Op
from recipes import CURATOR, KAZOO, ContenderQueue, Kind, LayoutConflict, LockLost, Once, ReadWriteLock
from tests.support.proxy import open_proxy
from tests.unit.recipes.contenders import fail_if_stuck, until_waiting
from tests.unit.recipes.faults import cancel_everywhere

PATH = "/rw"
layouts = pytest.mark.parametrize("layout", [KAZOO, CURATOR], ids=lambda layout: layout.name)


class Writer:
    """A writer with its own client. `tokens` has its token once it has entered."""

    def __init__(self, zk, nursery, layout):
        self.tokens = []
        self._zk = zk
        self._nursery = nursery
        self._layout = layout

    async def queue(self):
        count = len(await self._zk.children(PATH, linearizable=True))
        self._nursery.start_soon(self._write)
        await until_waiting(self._zk, PATH, count + 1)

    async def has_entered(self):
        await self._zk.sync()
        await wait_all_tasks_blocked()
        return bool(self.tokens)

    async def _write(self):
        async with ReadWriteLock(self._zk, PATH, layout=self._layout).write as grant:
            self.tokens.append(grant.token)


@asynccontextmanager
async def open_writer(hosts, layout=KAZOO):
    async with (
        background_task(fail_if_stuck),
        coord.connect(hosts, timeout=30) as zk,
        trio.open_nursery() as nursery,
    ):
        yield Writer(zk, nursery, layout)


@pytest.mark.sampled
@layouts
@pytest.mark.parametrize("through", ["the same object", "another object", "another client"])
async def test_a_nested_read_passes_a_waiting_writer(hosts, zk, layout, through):
    lock = ReadWriteLock(zk, PATH, layout=layout)
    async with coord.connect(hosts) as other, open_writer(hosts, layout) as writer:
        client = other if through == "another client" else zk
        nested = lock if through == "the same object" else ReadWriteLock(client, PATH, layout=layout)
        async with lock.read as outer:
            await writer.queue()
            async with nested.read.acquire(data=b"inner") as inner, nested.read.acquire(wait=False) as third:
                assert inner.token == third.token == outer.token
                assert b"inner" in [contender.data for contender in await nested.contenders()][:3]
                await inner.verify()
                async with inner.transaction() as transaction:
                    transaction.create("/by-the-inner-block")
            with pytest.raises(LockLost, match="its block has ended"):
                inner.ensure()
            await outer.verify()
            assert not await writer.has_entered()
    assert writer.tokens[0] > inner.token
    assert await zk.children(PATH, linearizable=True) == []


async def test_a_nested_read_keeps_the_order_of_arrival_if_no_writer_waits(zk):
    lock = ReadWriteLock(zk, PATH)
    async with lock.read.acquire(data=b"outer") as outer, lock.read.acquire(data=b"inner") as inner:
        assert outer.token < inner.token
        assert [contender.data for contender in await lock.contenders()] == [b"outer", b"inner"]


async def test_the_clients_may_have_different_chroots(hosts, zk):
    async with coord.connect(hosts + PATH) as below, open_writer(hosts) as writer:
        async with ReadWriteLock(zk, PATH).read:
            await writer.queue()
            async with ReadWriteLock(below, "/").read as inner:
                await inner.verify()


async def test_a_downgraded_writer_can_read_again(hosts, zk):
    lock = ReadWriteLock(zk, PATH)
    async with open_writer(hosts) as writer, lock.write as grant:
        await writer.queue()
        async with lock.downgrade(grant), lock.read as inner:
            assert inner.token == grant.token
            assert not await writer.has_entered()


async def test_a_shared_contender_can_be_nested(hosts, zk):
    queue = ContenderQueue(zk, PATH)
    async with open_writer(hosts) as writer, queue.acquire(shared=True):
        await writer.queue()
        async with queue.acquire(shared=True):
            assert not await writer.has_entered()


async def test_another_task_does_not_pass_the_writer(hosts, zk):
    """It is a child task that outlives the block in which it was started."""
    lock = ReadWriteLock(zk, PATH)

    async def read():
        async with lock.read:
            assert writer.tokens

    async with open_writer(hosts) as writer, trio.open_nursery() as nursery, lock.read:
        await writer.queue()
        nursery.start_soon(read)
        await until_waiting(zk, PATH, 3)


async def test_a_nested_read_in_another_layout_is_refused(zk):
    async with ReadWriteLock(zk, PATH).read:
        with pytest.raises(LayoutConflict):
            async with ReadWriteLock(zk, PATH, layout=CURATOR).read:
                pytest.fail("entered")


async def test_the_hold_time_of_a_nested_block_does_not_end_the_outer_one(hosts, zk):
    lock = ReadWriteLock(zk, PATH)
    async with open_writer(hosts) as writer, lock.read as outer:
        await writer.queue()
        with pytest.raises(LockLost, match="maximum hold time"):
            async with lock.read.acquire(hold_at_most=0.5):
                await trio.sleep_forever()
        await outer.verify()
        assert not await writer.has_entered()


async def test_the_loss_of_the_outer_grant_cancels_the_nested_block_before_a_writer_enters(hosts, zk):
    lock = ReadWriteLock(zk, PATH)
    async with open_writer(hosts) as writer:
        with pytest.raises(LockLost, match="its znode is gone"):
            async with lock.read as outer:
                await writer.queue()
                async with lock.read:
                    try:
                        await zk.delete(outer.path)
                        await trio.sleep_forever()
                    finally:
                        with trio.CancelScope(shield=True):
                            assert not await writer.has_entered()


async def test_a_nested_read_waits_for_the_writer_if_the_outer_znode_is_gone(hosts, zk):
    async with ReadWriteLock(zk, PATH).read.acquire(on_loss="move_on") as outer:
        with trio.CancelScope(shield=True):
            async with trio.open_nursery() as nursery:

                async def write(task_status):
                    async with ReadWriteLock(zk, PATH).write:
                        task_status.started()
                        await trio.sleep_forever()

                await zk.delete(outer.path)
                await nursery.start(write)
                with pytest.raises(trio.TooSlowError):
                    async with ReadWriteLock(zk, PATH).read.acquire(timeout=0.2):
                        pytest.fail("entered beside a writer")
                nursery.cancel_scope.cancel()


@pytest.mark.parametrize("fault", ["swallow_reply", "lose_request"])
async def test_a_lost_connection_leaves_no_znode(hosts, zk, fault):
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as reader:
        lock = ReadWriteLock(reader, PATH)
        async with open_writer(hosts) as writer, lock.read:
            await writer.queue()
            getattr(proxy, fault)(Op.MULTI)
            async with lock.read:
                assert proxy.lost.is_set()
                await reader.janitor.idle()
                assert len(await lock.contenders()) == 3


async def test_a_nested_read_times_out_at_a_silent_server(hosts, zk):
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as reader:
        lock = ReadWriteLock(reader, PATH)
        async with open_writer(hosts) as writer, lock.read:
            await writer.queue()
            proxy.hold(Op.MULTI)
            with pytest.raises(trio.TooSlowError, match="does not answer"):
                async with lock.read.acquire(timeout=0.2):
                    pytest.fail("entered")
            proxy.let_pass()
            await reader.janitor.idle()
            assert len(await lock.contenders()) == 2


async def test_a_nested_read_that_is_cancelled_at_any_step_leaves_no_znode(hosts, zk):
    lock = ReadWriteLock(zk, PATH)

    async def read():
        async with lock.read as grant:
            await grant.verify()

    async def only_the_outer_reader_and_the_writer_stay():
        await zk.janitor.idle()
        assert len(await zk.children(PATH)) == 2

    async with open_writer(hosts) as writer, lock.read:
        await writer.queue()
        assert await cancel_everywhere(read, only_the_outer_reader_and_the_writer_stay) > 8


async def test_a_nested_parallel_turn_does_not_pass_the_worker_that_runs_it(zk):
    job = Once(zk, "/job", parallel=True)

    async def run_tuesday(task_status):
        async with job.turn("tuesday"):
            task_status.started()
            await trio.sleep_forever()

    async with job.turn("monday"), trio.open_nursery() as nursery:
        await nursery.start(run_tuesday)
        with pytest.raises(trio.WouldBlock, match="busy with the requested turn"):
            async with job.turn("tuesday", wait=False):
                pytest.fail("the turn is still running")
        nursery.cancel_scope.cancel()


@layouts
@pytest.mark.parametrize(("outer", "nested"), [(0, 0), (-5, -5), (2**31 - 1, 2**31 - 2)])
def test_a_nested_reader_precedes_every_contender_that_is_newer_than_the_outer_one(layout, outer, nested):
    """Apache ZooKeeper gives its highest number to all further contenders."""
    outer_name = f"{layout.prefix(uuid4(), Kind.READ)}{outer:010d}"
    assert parse_contender(nested_reader_name(layout, uuid4(), outer_name)).sequence == nested
