"""A cancelled move keeps its added replicas until the original ones can meet the brokers' minimum."""

from contextlib import AsyncExitStack, asynccontextmanager

import pytest
import trio

from tests.unit.recipes.kafka.kafka_cluster import ORDERS, broker, controlled

pytestmark = pytest.mark.usefixtures("autojump_clock")


class Cluster:
    """Brokers that can be started and stopped one by one, and a controller that outlives them."""

    def __init__(self, zk, topics, nursery):
        self.topics = topics
        self._zk = zk
        self._nursery = nursery
        self._scopes = {}

    async def start(self, *ids, minimum):
        for broker_id in ids:
            self._scopes[broker_id] = await self._nursery.start(self._run, broker_id, minimum)
        await self.settle()

    async def _run(self, broker_id, minimum, task_status):
        with trio.CancelScope() as scope:
            async with broker(self._zk, broker_id, disk_id="first", min_in_sync=minimum):
                task_status.started(scope)
                await trio.sleep_forever()

    async def stop(self, *ids):
        for broker_id in ids:
            self._scopes.pop(broker_id).cancel()
        await self.settle()

    async def catch_up(self, follower):
        state = await self.topics.state(ORDERS)
        await self.topics.change_isr(
            ORDERS, leader=state.leader, leader_epoch=state.leader_epoch, add=[follower]
        )
        await self.settle()

    async def settle(self):
        """Virtual time advances only while the controller is idle."""
        await trio.sleep(1)

    async def replicas(self):
        return set((await self.topics.assignments())[ORDERS])


@asynccontextmanager
async def waiting_move(zk, minimum, origin=(1, 2, 3)):
    """Begin a move that waits, because only broker 1 and the added broker 4 are in sync."""
    async with AsyncExitStack() as stack:
        topics = await stack.enter_async_context(controlled(zk))
        nursery = await stack.enter_async_context(trio.open_nursery())
        cluster = Cluster(zk, topics, nursery)
        await cluster.start(*origin, 4, 9, minimum=minimum)
        await topics.create("orders", {0: origin})
        await cluster.settle()
        await cluster.stop(*origin[1:])
        await topics.reassign({ORDERS: [1, 4, 9]})
        await cluster.settle()
        await cluster.catch_up(4)
        yield cluster
        nursery.cancel_scope.cancel()


async def cancel(cluster):
    assert await cluster.topics.cancel_reassignment() == [ORDERS]
    await cluster.settle()


async def test_a_cancellation_waits_for_a_second_original_replica(zk):
    async with waiting_move(zk, minimum=2) as cluster:
        await cancel(cluster)
        assert 4 in await cluster.replicas()
        await cluster.start(2, minimum=2)
        assert 4 in await cluster.replicas(), "broker 2 is registered, but not in sync"
        await cluster.catch_up(2)
        assert await cluster.replicas() == {1, 2, 3}


async def test_without_a_minimum_one_original_replica_is_enough(zk):
    async with waiting_move(zk, minimum=1) as cluster:
        await cancel(cluster)
        assert await cluster.replicas() == {1, 2, 3}


async def test_all_original_replicas_are_enough_below_the_minimum(zk):
    async with waiting_move(zk, minimum=2, origin=(1,)) as cluster:
        await cancel(cluster)
        assert await cluster.replicas() == {1}


async def test_a_dead_member_of_the_isr_does_not_count(zk):
    async with waiting_move(zk, minimum=2, origin=(1,)) as cluster:
        await cluster.stop(4)
        await cluster.stop(1)
        await cancel(cluster)
        assert (await cluster.topics.state(ORDERS)).isr == (1,)
        assert 4 in await cluster.replicas()
        await cluster.start(1, minimum=2)
        assert await cluster.replicas() == {1}


async def test_the_highest_minimum_of_any_broker_counts_until_it_leaves(zk):
    async with waiting_move(zk, minimum=1) as cluster:
        await cluster.start(5, minimum=2)
        await cancel(cluster)
        assert 4 in await cluster.replicas()
        await cluster.stop(5)
        assert await cluster.replicas() == {1, 2, 3}


async def test_a_cancellation_keeps_waiting_when_the_last_broker_stops(zk):
    async with waiting_move(zk, minimum=2) as cluster:
        await cancel(cluster)
        await cluster.stop(1, 4, 9)
        assert 4 in await cluster.replicas()


async def test_an_ordinary_move_waits_for_all_of_its_targets(zk):
    async with waiting_move(zk, minimum=2) as cluster:
        assert await cluster.replicas() == {1, 2, 3, 4, 9}
        await cluster.catch_up(9)
        assert await cluster.replicas() == {1, 4, 9}
