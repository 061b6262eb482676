"""The requests and bytes that a queue item and a semaphore permit cost (see requests.md)."""

from __future__ import annotations

import pytest
import trio

from coord.recipes.semaphore.taking import BRIEF_WAIT_SECONDS
from coord.state import selection
from coord.wire.records import Op
from recipes import KAZOO, Semaphore
from tests.support.extent import NIGHTLY
from tests.support.seeds import seeded_choices
from tests.unit.recipes.faults import open_world
from tests.unit.recipes.request_costs import PATH, a_queue, cost, each_layout, repeat, take_one

LONG = 50_000 if NIGHTLY else 2_000

pytestmark = pytest.mark.usefixtures("autojump_clock")


@pytest.mark.slow
@each_layout
async def test_the_cost_of_an_item_does_not_grow_with_the_queue(layout):
    async with open_world(1) as world:
        costs = []
        for path, length in (("/a", 200), ("/b", LONG)):
            for start in range(0, length, 2_000):
                await a_queue(world.zk, layout, path).put_all([b"item"] * min(2_000, length - start))
            queue = a_queue(world.members[0].zk, layout, path)

            async def use(queue=queue, length=length):
                await queue.put(b"item")
                await repeat(queue.take, 3)()
                if layout == KAZOO:
                    assert await queue.size() == length - 2

            costs.append(await cost(world.members, use))
        assert costs[1][0] == costs[0][0]
        assert costs[1][1] <= costs[0][1]
        requests, _ = await cost(world.members, repeat(queue.take, 10))
        assert requests == {Op.GET_CHILDREN2: 20, Op.GET_DATA: 10, Op.MULTI: 20, Op.EXISTS: 10}


@pytest.mark.slow
@pytest.mark.parametrize("is_complete", [False, True], ids=["selections", "complete lists"])
async def test_an_item_is_found_behind_unusable_children(is_complete, monkeypatch):
    if is_complete:  # as on Apache ZooKeeper
        monkeypatch.setattr(selection, "FEW_CHILDREN", 10**6)
    async with open_world(1) as world:
        queue = a_queue(world.members[0].zk)
        claimed, failing = (
            await queue.put_all([b"claimed"] * 40, 1),
            await queue.put_all([b"failing"] * 20, 2),
        )
        async with world.zk.transaction() as transaction:
            for name in claimed:
                transaction.create(f"{PATH}/taken/{name}")
                transaction.create(f"{PATH}/entries/another-{name}")
            for name in failing * 10:
                transaction.set(f"{PATH}/entries/{name}", b"failing")
        await queue.put_all([b"low"] * 100, 4)
        await queue.put(b"high", 3)
        async with queue.take(timeout=0) as item:
            assert item.data == b"high"
        requests, _ = await cost(world.members, repeat(queue.take, 2))
        assert requests.total() == 2 * 6, "the consumer remembers what it has to skip"
        await world.zk.delete(f"{PATH}/taken/{claimed[-1]}")
        assert await take_one(queue) == b"claimed"
        assert await queue.size() == 39 + 20 + 98


@pytest.mark.slow
@pytest.mark.parametrize("is_shared", [False, True], ids=["processes", "tasks"])
async def test_ten_consumers_lose_few_races(is_shared):
    with seeded_choices(1):
        async with open_world(1 if is_shared else 10) as world:
            await a_queue(world.zk).put_all([b"%03d" % number for number in range(300)])
            queues = [a_queue(member.zk) for member in world.members] * (10 if is_shared else 1)
            await cost(world.members, *[repeat(queue.take, 5) for queue in queues])
            requests, _ = await cost(world.members, *[repeat(queue.take, 10) for queue in queues])
            assert requests.total() / 100 < 8.5
            assert not requests[Op.SYNC]
            await take_one(queues[0])  # this list still shows the changes of the others
            alone = [await take_one(queues[0]) for _ in range(5)]
            assert max(alone) < await take_one(a_queue(world.zk)), "a single consumer skips no item"
            assert alone == sorted(alone)


async def test_an_uncontended_permit_takes_six_requests():
    async with open_world(1) as world:
        semaphore = Semaphore(world.members[0].zk, PATH, 3)
        await repeat(semaphore.acquire, 1)()
        requests, _ = await cost(world.members, repeat(semaphore.acquire, 1))
        assert requests == {Op.CREATE2: 1, Op.GET_CHILDREN2: 2, Op.MULTI: 1, Op.EXISTS: 1, Op.DELETE: 1}


@pytest.mark.slow
@pytest.mark.parametrize(("limit", "most", "removals"), [(1, 9, 0), (3, 13, 10)])
async def test_the_cost_of_a_contended_permit_does_not_grow_with_the_waiters(limit, most, removals):
    async with open_world(10) as world:
        semaphores = [Semaphore(member.zk, PATH, limit) for member in world.members]
        await cost(world.members, *[repeat(semaphore.acquire, 1) for semaphore in semaphores])
        sizes = []
        for tasks, times in ((1, 6), (6, 1)):
            jobs = [repeat(semaphore.acquire, times) for semaphore in semaphores] * tasks
            requests, size = await cost(world.members, *jobs)
            # Contenders that join at the same moment list their neighbors again, after a sync.
            assert requests.total() - 2 * requests[Op.SYNC] <= most * 60
            assert requests[Op.REMOVE_WATCHES] <= removals
            sizes.append(size)
        assert sizes[1] < 1.2 * sizes[0]


async def test_a_recreated_limit_with_the_same_version_is_read_again():
    async with open_world(0) as world:
        semaphore = Semaphore(world.zk, PATH, 2)
        await repeat(semaphore.acquire, 1)()
        await world.zk.delete(PATH)
        await world.zk.create(PATH, b"1")
        async with Semaphore(world.zk, PATH):
            with pytest.raises(trio.TooSlowError):
                async with semaphore.acquire(timeout=1):
                    pytest.fail("the limit is 1")


@pytest.mark.parametrize(("name", "seconds"), [("settings", 0), ("0" * 32, BRIEF_WAIT_SECONDS)])
async def test_only_a_persistent_child_that_is_named_like_a_permit_causes_a_brief_wait(name, seconds):
    async with open_world(0) as world:
        await world.zk.create(PATH, b"1")
        await world.zk.create(f"{PATH}/{name}")
        began = trio.current_time()
        async with Semaphore(world.zk, PATH).acquire(timeout=1):
            assert trio.current_time() - began == pytest.approx(seconds, abs=0.01)


async def test_a_limit_that_is_raised_during_the_brief_wait_is_noticed():
    async with open_world(0) as world, Semaphore(world.zk, PATH, 1), trio.open_nursery() as nursery:
        nursery.start_soon(repeat(lambda: Semaphore(world.zk, PATH).acquire(timeout=1), 1))
        await trio.sleep(BRIEF_WAIT_SECONDS / 2)
        await world.zk.set(PATH, b"2")
        assert len(await world.zk.children(f"{PATH}-__lock__")) == 1


async def test_a_transaction_reports_the_stat_of_a_created_znode_on_request():
    async with open_world(0) as world:
        async with world.zk.transaction() as transaction:
            transaction.create("/plain")
            transaction.create("/numbered-", sequential=True, with_stat=True)
        path = transaction.results[1]
        assert transaction.stats == {path: await world.zk.exists(path)}
