"""Items that are put with a delay are never taken early, and do not slow down the others."""

from __future__ import annotations

import math
import time

import pytest
import trio

import coord
from coord.recipes.queues.delays import LIST_SECONDS, MOVE_ITEMS, REFUSED_SECONDS
from coord.wire.records import Op
from recipes import OutcomeUnknown, Queue
from tests.unit.recipes.faults import cancel_everywhere, open_world
from tests.unit.recipes.queues.test_queue import take_all
from tests.unit.recipes.request_costs import PATH, a_queue, cost, each_layout, repeat, take_one

pytestmark = pytest.mark.usefixtures("autojump_clock")


@each_layout
async def test_items_join_the_queue_when_they_are_due(layout):
    async with open_world(0) as world:
        queue, began = a_queue(world.zk, layout), trio.current_time()
        await queue.put(b"last", 1, delay=9)
        assert len(await queue.put_all([b"one", b"two"], 5, delay=4)) == 2
        assert (await queue.size(), await take_all(queue)) == (3, [])
        for data, seconds in ((b"one", 4), (b"two", 4), (b"last", 9)):
            async with queue.take() as item:
                assert (item.data, item.tries) == (data, 1)
                assert seconds <= trio.current_time() - began < seconds + 0.05
        assert await queue.size() == 0


async def test_the_stored_format():
    async with open_world(0) as world:
        name = await Queue(world.zk, PATH).put(b"data", 7, delay=60)
        now_ms = (await world.zk.exists(f"{PATH}/__delayed__")).mtime
        assert name == f"{now_ms + 60_001:015d}-entry-007-0000000000"
        assert (await world.zk.get(f"{PATH}/__delayed__/{name}"))[0] == b"data"
        assert await world.zk.children(f"{PATH}/entries") == []


@pytest.mark.parametrize("skew", [-3600, 3600])
async def test_a_waiting_consumer_is_on_time_whatever_its_clock_says(skew, monkeypatch):
    async with open_world(1) as world, trio.open_nursery() as nursery:
        now = time.time()
        monkeypatch.setattr(time, "time", lambda: now + skew)

        async def put():
            await a_queue(world.zk).put(b"late", delay=7200)
            await trio.sleep(5)
            await a_queue(world.zk).put(b"soon", delay=0.25)

        began = trio.current_time()
        nursery.start_soon(put)
        async with Queue(world.members[0].zk, PATH, longest_delay=0).take(timeout=10) as item:
            assert item.data == b"soon"
            assert 5.25 <= trio.current_time() - began < 5.3


async def test_an_item_does_not_starve_behind_a_standing_backlog():
    async with open_world(0) as world:
        queue, taken = a_queue(world.zk), []
        await queue.put_all([b"backlog"] * 5)
        await take_one(queue)
        await queue.put(b"delayed", delay=0.1)
        await queue.put(b"urgent", 1, delay=0.1)
        for _ in range(10):
            await queue.put(b"backlog")
            taken.append(await take_one(queue))
            await trio.sleep(0.6 * LIST_SECONDS)
        assert taken.index(b"urgent") == 2
        assert b"delayed" in taken


@pytest.mark.slow
async def test_many_delayed_items_do_not_slow_down_take():
    async with open_world(1) as world:
        costs = []
        for path, number in (("/a", 2 * MOVE_ITEMS), ("/b", 1000)):
            producer, queue = a_queue(world.zk, path=path), a_queue(world.members[0].zk, path=path)
            await producer.put_all([b"delayed"] * number, delay=2)
            await producer.put_all([b"now"] * 3)
            waiting = await cost(world.members, repeat(queue.take, 3))
            await trio.sleep(2.1)
            costs.append((waiting, await cost(world.members, repeat(queue.take, 1))))
        for few, many in zip(*costs, strict=True):
            assert many[0] == few[0]
            assert many[1] <= few[1]


@pytest.mark.slow
async def test_large_items_that_are_due_together_are_moved():
    async with open_world(0) as world:
        queue, items = a_queue(world.zk), [b"", b"a" * 600_000, b"b" * 600_000, b"c"]
        for data in items:
            await queue.put(data, delay=1)
        await trio.sleep(2)
        assert await take_all(queue) == items


@pytest.mark.slow
async def test_only_a_lost_reply_to_the_write_makes_the_outcome_unknown():
    async with open_world(1) as world:
        queue, proxy = a_queue(world.members[0].zk), world.members[0].proxy
        proxy.swallow_reply(Op.SET_DATA)
        await queue.put(b"one", delay=1)
        assert proxy.lost.is_set()
        proxy.swallow_reply(Op.MULTI)
        with pytest.raises(OutcomeUnknown):
            await queue.put(b"two", delay=2)
        await trio.sleep(3)
        proxy.swallow_reply(Op.MULTI)  # the move
        assert await take_all(queue) == [b"one", b"two"]
        assert proxy.lost.is_set()


@pytest.mark.slow
async def test_cancelled_at_any_step_an_item_is_moved_once():
    async with open_world(1) as world:
        zk, taken = world.members[0].zk, []

        async def attempt():
            async with a_queue(zk).take() as item, item.consume():
                taken.append(item.data)

        async def check():
            await world.settle()
            await zk.janitor.idle()
            assert await take_all(a_queue(world.zk)) in ([[], [b"one"]] if taken else [[b"one"]])
            taken.clear()
            await a_queue(world.zk).put(b"one", delay=0.01)
            await trio.sleep(0.02)

        await a_queue(world.zk).put(b"one")
        await check()
        assert await cancel_everywhere(attempt, check, stride=9) > 20


async def test_a_consumer_that_may_not_move_items_takes_the_others(caplog):
    async with open_world(0) as world:
        queue = a_queue(world.zk)
        await queue.put(b"delayed", delay=1)
        await queue.put(b"plain")
        await world.zk.set_acl(
            f"{PATH}/__delayed__",
            [coord.ACL(coord.Perms.READ | coord.Perms.ADMIN, coord.Id("world", "anyone"))],
        )
        await trio.sleep(2)
        assert await take_all(queue) == [b"plain"]
        assert "could not move the delayed items" in caplog.text
        async with trio.open_nursery() as nursery:
            nursery.start_soon(repeat(lambda: queue.take(timeout=REFUSED_SECONDS + 1), 1))
            await trio.sleep(1)
            await world.zk.set_acl(f"{PATH}/__delayed__", coord.OPEN_ACL)
        assert await queue.size() == 0


async def test_an_invalid_delay_is_refused():
    async with open_world(0) as world:
        for delay in (-1, math.inf, math.nan):
            with pytest.raises(ValueError, match="delay must be from 0"):
                await a_queue(world.zk).put(b"", delay=delay)
        assert await world.zk.exists(PATH) is None


async def test_a_consumer_follows_a_jump_of_the_leaders_clock():
    async with open_world(0) as world:
        consumer = a_queue(world.zk)
        await a_queue(world.zk).put(b"first", delay=0.05)
        await trio.sleep(0.1)
        assert await take_one(consumer) == b"first"
        world.server.put_clock_forward(1.9)  # the server accepts a larger jump only after ten minutes
        await trio.sleep(2)
        await a_queue(world.zk).put(b"second", delay=0.05)
        async with consumer.take(timeout=0.5) as item:
            assert item.data == b"second"


async def test_an_unreadable_item_does_not_block_the_others(caplog):
    async with open_world(0) as world:
        queue = a_queue(world.zk)
        secret = await queue.put(b"secret", delay=0.1)
        await queue.put(b"readable", delay=0.2)
        only_admin = [coord.ACL(coord.Perms.ADMIN, coord.Id("world", "anyone"))]
        await world.zk.set_acl(f"{PATH}/__delayed__/{secret}", only_admin)
        await trio.sleep(1)
        assert [await take_all(queue), await take_all(queue)] == [[b"readable"], []]
        assert caplog.text.count("could not move the delayed items") == 1
        await world.zk.set_acl(f"{PATH}/__delayed__/{secret}", coord.OPEN_ACL)
        async with queue.take(timeout=REFUSED_SECONDS + 1) as item:
            assert item.data == b"secret"


async def test_a_due_item_is_taken_with_a_timeout_of_zero():
    async with open_world(0) as world:
        queue = a_queue(world.zk)
        assert await take_all(queue) == []
        await queue.put(b"due", delay=0.05)
        await trio.sleep(0.2)
        async with queue.take(timeout=0) as item:
            assert item.data == b"due"
