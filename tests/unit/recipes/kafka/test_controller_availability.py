"""The controller keeps serving despite size limits, damaged records and dead brokers."""

from __future__ import annotations

from dataclasses import replace

import pytest
import trio

import coord
from coord.limits import FRAME_BYTES_MAX
from coord.recipes.kafka.records import (
    CONTROLLER_EPOCH,
    ISR_CHANGES,
    REASSIGN_PARTITIONS,
    encode_reassignment,
    encode_state,
    state_path,
    topic_path,
)
from coord.testing import embedded_server
from recipes import BrokerRegistry, TopicPartition, Topics
from tests.support.waiting import time_limit, until
from tests.unit.recipes.kafka.kafka_cluster import (
    ORDERS,
    broker,
    controlled,
    until_gone,
    until_led,
    until_view,
)


@pytest.fixture
async def zk(autojump_clock, request):
    """A client in virtual time. The parameter is the server's size limit."""
    async with (
        embedded_server(tick_time=1, jute_maxbuffer=getattr(request, "param", FRAME_BYTES_MAX)) as server,
        coord.connect(server.connect_string, timeout=30) as client,
    ):
        yield client


small_limit = pytest.mark.parametrize("zk", [4096], indirect=True)


@pytest.mark.slow
async def test_a_topic_is_deleted_while_the_reassignment_request_is_almost_full(zk):
    doomed, other = "d" * 240, "o" * 240
    moves = {TopicPartition(other, number): [2] for number in range(3500)}
    async with broker(zk, 1), controlled(zk) as topics:
        await topics.create(doomed, {number: [1] for number in range(200)})
        await topics.wait_for_leaders(doomed)
        await zk.create(topic_path(other), b"{")  # its moves wait for the repair
        await zk.create(REASSIGN_PARTITIONS, encode_reassignment(moves | {TopicPartition(doomed, 0): [2]}))
        await topics.delete(doomed)
        await until_gone(zk, topic_path(doomed))
        assert (await zk.get(REASSIGN_PARTITIONS))[0] == encode_reassignment(moves)


@pytest.mark.slow
@small_limit
async def test_a_deletion_adapts_to_a_small_limit(zk):
    async with broker(zk, 1), controlled(zk) as topics:
        await topics.create("orders", {number: [1] for number in range(50)})
        await topics.wait_for_leaders("orders", timeout=60)
        await topics.delete("orders")
        await topics.wait_for_deletion("orders", timeout=60)


@pytest.mark.slow
@small_limit
async def test_moves_adapt_to_a_small_limit(zk):
    moves = {TopicPartition("orders", number): (2,) for number in range(50)}
    async with broker(zk, 1), broker(zk, 2), controlled(zk) as topics:
        await topics.create("orders", {number: [1, 2] for number in range(50)})
        await topics.wait_for_leaders("orders", timeout=60)
        await topics.reassign(moves)
        await until_gone(zk, REASSIGN_PARTITIONS)
        assert await topics.assignments() == moves


@pytest.mark.slow
@small_limit
async def test_the_deletion_of_notifications_adapts_to_a_small_limit(zk):
    paths = [await zk.create(f"{ISR_CHANGES}/{number}", make_parents=True) for number in range(120)]
    async with controlled(zk):
        for path in paths:
            await until_gone(zk, path)


@pytest.mark.slow
async def test_an_impossible_controller_epoch_is_reported_until_it_is_repaired(zk):
    async with broker(zk, 1), broker(zk, 2), controlled(zk) as topics:
        await topics.create("orders", {0: [1, 2]})
        state = await until_led(topics, 1)
        damaged = replace(state, controller_epoch=9)
        await zk.set(state_path(*ORDERS), encode_state(damaged))
        view = await until_view(topics, lambda view: view.errors)
        assert "the state of orders-0 is damaged" in view.errors["orders"]
        await topics.reassign({ORDERS: [2]})
        await topics.create("audit", {0: [1]})
        await topics.wait_for_leaders("audit", timeout=10)
        await trio.sleep(4)  # the controller retries twice
        assert await topics.state(ORDERS) == damaged
        await zk.set(state_path(*ORDERS), encode_state(state))
        await until_view(topics, lambda view: not view.errors and view.states[ORDERS].leader == 2)
        assert (await zk.get(CONTROLLER_EPOCH))[0] == b"1"


@pytest.mark.slow
async def test_all_brokers_can_leave_although_another_is_dead(zk):
    registry = BrokerRegistry(zk)
    async with broker(zk, 1) as first, broker(zk, 2) as second, controlled(zk) as topics:
        await topics.create("orders", {0: [1, 3], 1: [2, 3]})
        await topics.wait_for_leaders("orders")
        with pytest.raises(trio.TooSlowError, match="no other replica is in sync"):
            await registry.leave(first, timeout=10)
        with time_limit("both brokers have left", 30):
            async with trio.open_nursery() as nursery:
                for me in (first, second):
                    nursery.start_soon(registry.leave, me)


async def test_the_partitions_of_a_damaged_topic_count_as_offline(hosts):
    counts = {}

    class Counter(coord.Observer):
        def partitions_counted(self, chroot, condition, count, change):
            assert condition in ("offline", "under_replicated", "moving")
            counts[condition] = count

    async with coord.connect(hosts, observer=Counter()) as zk, broker(zk, 1):
        await Topics(zk).create("orders", {0: [1], 1: [1], 2: [1]})
        record, _ = await zk.get(topic_path("orders"))
        async with controlled(zk) as topics:
            await topics.wait_for_leaders("orders")
            await until(lambda: counts["offline"] == 0)
            await zk.set(topic_path("orders"), b"{")
            await until(lambda: counts["offline"] == 3)
        assert counts["offline"] == 0
        async with controlled(zk):
            await until(lambda: counts["offline"] == 1)
            await zk.set(topic_path("orders"), record)
            await until(lambda: counts["offline"] == 0)


@pytest.mark.parametrize("replica", [("id", 0), ORDERS, 0, ("id", "t0"), ("id", "orders", 0)])
async def test_run_cleanup_explains_an_invalid_replica(zk, replica):
    async def discard(removal):
        pytest.fail("no replica has been removed")

    async def stored():
        return [("id", ORDERS), (None, ("orders", 1)), replica]

    async with broker(zk, 1) as me:
        with time_limit("the call fails", 10), pytest.raises(TypeError, match="must return pairs") as raised:
            await BrokerRegistry(zk).run_cleanup(me, discard, stored=stored)
    assert str(raised.value).endswith(f"got {replica!r}")
