"""A broker discards a replica only when the controller has recorded its removal."""

from __future__ import annotations

from dataclasses import replace

import pytest
import trio

import coord
from coord import ACL, OPEN_ACL, Id, Perms
from coord.recipes.kafka.records import encode_topic
from coord.wire.records import Op
from recipes import BrokerRegistry, ReplicaRemoval, TopicPartition
from tests.support.proxy import open_proxy
from tests.support.waiting import until
from tests.unit.recipes.kafka.kafka_cluster import (
    ORDERS,
    broker,
    controlled,
    until_gone,
    until_view,
)
from tests.unit.recipes.kafka.removals import SUBSCRIPTION, cleaning, create_orders, move


@pytest.fixture
def tick_time():
    return 5.0


async def test_a_move_removes_only_its_partition_and_only_earlier_epochs(zk):
    async with controlled(zk) as topics, broker(zk, 2), cleaning(zk) as removals:
        topic_id = await create_orders(topics)
        await move(topics, [2])
        await until(lambda: removals)
        assert removals == [ReplicaRemoval("orders", topic_id, {0: 1})]
        assert removals[0].covers(topic_id, ORDERS, 0)
        assert not removals[0].covers(topic_id, ORDERS, 1)
        assert not removals[0].covers("other", ORDERS, 0)
        assert not removals[0].covers(topic_id, TopicPartition("orders", 1), 0)
        await trio.sleep(1)
        assert await zk.children(SUBSCRIPTION) == []
        assert await zk.children("/admin/replica_removals") == ["1"]


@pytest.mark.slow
async def test_a_removal_waits_for_its_broker_and_starts_a_new_epoch(zk):
    async with controlled(zk) as topics, broker(zk, 2):
        async with cleaning(zk):
            topic_id = await create_orders(topics)
        await until_view(topics, lambda view: view.states[ORDERS].isr == (2,))
        await move(topics, [2])
        assert (await topics.state(ORDERS)).leader_epoch == 2
        for hangs in (True, False):  # the first call does not return, so it is repeated
            async with cleaning(zk, hangs=hangs) as removals:
                await trio.sleep(1)
            assert removals == [ReplicaRemoval("orders", topic_id, {0: 2})]
        assert await zk.children(SUBSCRIPTION) == []


@pytest.mark.slow
async def test_a_removal_does_not_apply_to_a_later_assignment(zk):
    async with controlled(zk, assume_in_sync=True) as topics, broker(zk, 2):
        async with cleaning(zk):
            await create_orders(topics)
        async with broker(zk, 1):
            await move(topics, [2])
            await move(topics, [2, 1])
        assert len(await zk.children(SUBSCRIPTION)) == 1
        async with cleaning(zk) as removals:
            await trio.sleep(1)
        assert (removals, await zk.children(SUBSCRIPTION)) == ([], [])


@pytest.mark.slow
@pytest.mark.parametrize("partitions", [2, pytest.param(300, marks=pytest.mark.slow)])
async def test_a_deletion_removes_the_old_topic_but_not_its_successor(zk, partitions):
    async with controlled(zk) as topics, broker(zk, 2):
        async with cleaning(zk):
            old_id = await create_orders(topics, dict.fromkeys(range(partitions), (2, 1)))
        await topics.delete("orders")
        await topics.wait_for_deletion("orders", timeout=10)
        new_id = await create_orders(topics)
        async with cleaning(zk) as removals:
            await trio.sleep(1)
    (removal,) = removals
    assert removal.covers(old_id, ORDERS, 99)
    assert not removal.covers(new_id, ORDERS, 0)


@pytest.mark.slow
async def test_a_topic_that_survives_an_interrupted_deletion_has_a_new_id(hosts, zk):
    async with broker(zk, 2), cleaning(zk) as removals:
        async with controlled(zk) as topics:
            old_id = await create_orders(topics, dict.fromkeys(range(300), (2, 1)))
        async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts) as far, controlled(far):
            await trio.sleep(1)
            held = proxy.hold(Op.MULTI)
            await topics.delete("orders")
            await held.wait()
            proxy.let_pass()
            held = proxy.hold(Op.MULTI)
            await held.wait()
            await zk.delete("/admin/delete_topics/orders")
            proxy.let_pass()
        await topics.add_partitions("orders", {0: [2, 1]})
        await until(lambda: removals)
        assert removals[0].topic_id == old_id != (await topics.view()).topics["orders"].topic_id


@pytest.mark.slow
@pytest.mark.parametrize("change", ["omitted", "damaged", "missing"])
@pytest.mark.usefixtures("autojump_clock")
async def test_without_a_removal_the_replica_is_kept_and_reported(zk, caplog, change):
    stored = []
    async with controlled(zk) as topics, broker(zk, 2), cleaning(zk, stored) as removals:
        stored.append((await create_orders(topics), ORDERS))
        await trio.sleep(301)
        assert "keeps replicas" not in caplog.text
        record = (await topics.view()).topics["orders"]
        if change == "missing":
            await zk.delete_recursive("/brokers/topics/orders")
        else:
            data = encode_topic(replace(record, replicas={0: (2,), 1: (2,)}))
            await zk.set("/brokers/topics/orders", data if change == "omitted" else data[:-1])
        await trio.sleep(601)
    assert removals == []
    assert caplog.text.count(f"known to be removed (1): orders-0 (topic ID {record.topic_id})") == 1


@pytest.mark.slow
async def test_a_removal_waits_while_the_record_is_damaged(zk, caplog):
    async with controlled(zk) as topics, broker(zk, 2):
        async with cleaning(zk):
            await create_orders(topics)
        await move(topics, [2])
        data, _ = await zk.get("/brokers/topics/orders")
        await zk.set("/brokers/topics/orders", data[:-1])
        async with cleaning(zk) as removals:
            await trio.sleep(20)
            assert (removals, caplog.text.count("broker 1 cannot process")) == ([], 1)
            await zk.set("/brokers/topics/orders", data)
            await until(lambda: removals)


@pytest.mark.slow
@pytest.mark.parametrize("action", ["move", "delete"])
async def test_nothing_ends_without_its_removal(zk, action):
    async with controlled(zk) as topics, broker(zk, 2), cleaning(zk) as removals:
        await create_orders(topics)
        await zk.set_acl(SUBSCRIPTION, [ACL(Perms.READ | Perms.ADMIN, Id("world", "anyone"))])
        await (topics.reassign({ORDERS: [2]}) if action == "move" else topics.delete("orders"))
        view = await until_view(topics, lambda view: view.errors)
        assert SUBSCRIPTION in view.errors["orders"]
        assert 1 in view.topics["orders"].replicas[0]
        await zk.set_acl(SUBSCRIPTION, OPEN_ACL)
        await until(lambda: removals)
        await until_view(topics, lambda view: not view.errors)


@pytest.mark.slow
async def test_retiring_a_broker_drops_its_removals(zk):
    registry = BrokerRegistry(zk)
    async with controlled(zk) as topics, broker(zk, 2):
        async with cleaning(zk):
            await create_orders(topics)
            with pytest.raises(ValueError, match="broker 1 is registered"):
                await registry.retire(1)
        await move(topics, [2])
        assert [await registry.retire(1), await registry.retire(1)] == [1, 0]
        await topics.delete("orders")
        await until_gone(zk, "/brokers/topics/orders")
        assert await zk.children("/admin/replica_removals") == []
