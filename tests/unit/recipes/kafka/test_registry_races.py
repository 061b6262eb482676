"""Brokers and controllers whose znodes change between a read and the write that depends on it."""

import pytest
import trio

from coord.recipes.kafka.records import NO_LEADER, decode_disk, disk_path, state_path
from coord.wire.records import Op
from recipes import BrokerRegistry, Topics
from tests.support.waiting import until
from tests.unit.recipes.kafka.failure_histories import come_and_go, fail_with_minimum, settle
from tests.unit.recipes.kafka.kafka_cluster import ORDERS, broker, controlled, until_gone, until_led
from tests.unit.recipes.kafka.partition_leader import behind_proxy, elect
from tests.unit.recipes.kafka.test_eligible_leaders import OPTION

pytestmark = pytest.mark.usefixtures("autojump_clock")


async def test_a_broker_records_its_disk_if_another_one_was_recorded_a_moment_ago(hosts, zk):
    """Otherwise the other disk could return later, and would count as intact."""
    await come_and_go(zk, 1, "first")
    async with behind_proxy(hosts) as (proxy, own), trio.open_nursery() as nursery:
        registration = proxy.hold(Op.MULTI)
        nursery.start_soon(come_and_go, own, 1, "first")
        await until(registration.is_set)
        await come_and_go(zk, 1, "second")
        proxy.let_pass()
    data, _ = await zk.get(disk_path(1))
    assert decode_disk(disk_path(1), data) == "first"


async def test_a_broker_whose_disk_record_has_just_been_deleted_is_not_eligible(zk):
    await fail_with_minimum(zk)
    async with broker(zk, 2, **OPTION):
        await zk.delete(disk_path(2))
        assert await settle(zk) == (NO_LEADER, (3,))


async def test_a_preferred_election_is_not_forgotten_when_a_follower_has_restarted(zk):
    topics = Topics(zk)
    await topics.create("orders", {0: [1, 2, 3]})
    async with broker(zk, 1), broker(zk, 2):
        await elect(zk, 2, 0, isr=(1, 2, 3))
        async with broker(zk, 3):
            await topics.elect_preferred([ORDERS])
            async with controlled(zk, rebalance=False):
                assert (await until_led(topics, 1)).isr == (1, 2)
                await until_gone(zk, "/admin/preferred_replica_election")


async def test_a_follower_has_left_the_isr_when_its_shutdown_is_granted(zk):
    async with controlled(zk) as topics, broker(zk, 1), broker(zk, 2), broker(zk, 3) as me:
        await topics.create("orders", {0: [1, 2, 3]})
        await until_led(topics, 1)
        await BrokerRegistry(zk).leave(me)
        _, state = await zk.get(state_path(*ORDERS))
        _, grant = await zk.get(me.request.path)
        assert (await topics.state(ORDERS)).isr == (1, 2)
        assert state.mzxid < grant.mzxid


async def test_a_topic_that_is_being_deleted_gets_no_leader(zk):
    topics = Topics(zk)
    await topics.create("orders", {0: [1]})
    await topics.delete("orders")
    async with zk.add_watch(state_path(*ORDERS)) as events, broker(zk, 1), controlled(zk):
        await until_gone(zk, "/brokers/topics/orders")
        with pytest.raises(trio.WouldBlock):
            events.receive_nowait()
