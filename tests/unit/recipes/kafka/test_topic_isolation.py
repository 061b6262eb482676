"""Damaged records are reported, and one topic's errors do not affect the other topics."""

from __future__ import annotations

import tracemalloc
from contextlib import AsyncExitStack
from dataclasses import replace

import pytest
import trio

import coord
from coord import ACL, OPEN_ACL, Id, NoNode, Perms, RequestTooLarge
from coord.recipes.kafka.records import (
    REASSIGN_PARTITIONS,
    SHUTDOWNS,
    TopicRecord,
    encode_reassignment,
    encode_topic,
    state_path,
)
from coord.testing import embedded_server
from coord.wire.records import Op
from recipes import BrokerRegistry, TopicPartition, Topics
from tests.support.proxy import open_proxy
from tests.support.waiting import time_limit, until
from tests.unit.recipes.kafka.kafka_cluster import (
    ORDERS,
    broker,
    controlled,
    until_gone,
    until_led,
    until_there,
    until_view,
)

AUDIT = TopicPartition("audit", 0)
RECORD = "/brokers/topics/orders"
READ_ONLY = [ACL(Perms.READ | Perms.ADMIN, Id("world", "anyone"))]
UNREADABLE = [ACL(Perms.ADMIN, Id("world", "anyone"))]


async def create_led(topics, name="orders", replicas=(1, 2)):
    await topics.create(name, {0: replicas})
    return await until_led(topics, replicas[0], TopicPartition(name, 0))


# -- damage -------------------------------------------------------------------------------------------------


@pytest.mark.slow
async def test_a_damaged_record_is_reported_and_keeps_its_move(zk, caplog):
    grants = []

    async def lead(partition, grant):
        grants.append(grant)

    async with controlled(zk) as topics, broker(zk, 1) as me, broker(zk, 2), trio.open_nursery() as nursery:
        nursery.start_soon(BrokerRegistry(zk).run_leader, me, lead)
        await create_led(topics)
        data, _ = await zk.get(RECORD)
        await until(lambda: grants)
        await zk.set(RECORD, data[:-1])
        await zk.create(REASSIGN_PARTITIONS, encode_reassignment({ORDERS: [2]}))
        view = await until_view(topics, lambda view: view.damaged_topics)
        assert view == await topics.view()
        assert (list(view.damaged_topics), view.topics) == (["orders"], {})
        await trio.sleep(1)
        assert "invalid topic assignment" in str(grants[0].loss())
        assert f"the topic orders has a damaged znode, {RECORD}" in caplog.text
        await zk.set(RECORD, data)
        await until_led(topics, 2)
        assert (await topics.view()).damaged_topics == {}
        nursery.cancel_scope.cancel()


@pytest.mark.sampled
@pytest.mark.parametrize("deleted", ["/partitions/0/state", "/partitions/0", "/partitions"])
@pytest.mark.parametrize("assume_in_sync", [False, True])
async def test_a_partition_that_lost_its_state_is_not_new(zk, caplog, deleted, assume_in_sync):
    async with broker(zk, 1), broker(zk, 2):
        async with controlled(zk, assume_in_sync=assume_in_sync) as topics:
            await create_led(topics)
            await zk.delete_recursive(RECORD + deleted)
            await until(lambda: "state znode was deleted" in caplog.text)
        async with controlled(zk, assume_in_sync=assume_in_sync):  # this one has never seen the state
            await topics.add_partitions("orders", {1: [1, 2]})
            await until_led(topics, 1, TopicPartition("orders", 1))
            view = await topics.view()
            assert view.leaderless == list(view.damaged_states) == [ORDERS]
            await topics.elect_unclean(ORDERS, 2, leader_epoch=5)
            view = await until_view(topics, lambda view: not view.leaderless)
            assert view.damaged_states == {}
            assert view.states[ORDERS].leader_epoch >= 5


@pytest.mark.slow
async def test_the_controller_writes_no_first_state_while_an_operator_restores_one(zk, caplog):
    async with broker(zk, 1), broker(zk, 2), controlled(zk) as topics:
        await create_led(topics)
        backup, _ = await zk.get(state_path(*ORDERS))
        await zk.delete_recursive(f"{RECORD}/partitions/0")
        await until(lambda: "state znode was deleted" in caplog.text)
        await zk.create(f"{RECORD}/partitions/0")
        await create_led(topics, "audit")  # the controller has then handled the earlier event
        assert await zk.exists(state_path(*ORDERS)) is None
        await zk.create(state_path(*ORDERS), backup)
        await until_led(topics, 1)


@pytest.mark.slow
async def test_an_invalid_state_is_reported(zk):
    async with controlled(zk) as topics, broker(zk, 1), topics.watch() as views:
        await create_led(topics)
        await anext(views)
        await zk.set(state_path(*ORDERS), b"{")
        assert "invalid partition state" in (await anext(views)).damaged_states[ORDERS]


async def test_a_leader_that_the_record_omits_is_reported_as_damage(zk):
    async with broker(zk, 1):
        async with controlled(zk) as topics:
            await create_led(topics)
        record = (await topics.view()).topics["orders"]
        await zk.set(RECORD, encode_topic(replace(record, replicas={0: (2,)})))
        view = await topics.view()
        assert view.states == {}
        assert "does not list the leader" in view.damaged_states[ORDERS]


@pytest.mark.slow
@pytest.mark.parametrize("call", ["view", "watch"])
async def test_a_move_between_the_reads_of_record_and_state_is_not_shown_by_half(hosts, zk, call):
    async def read(topics):
        views.append(await (topics.view() if call == "view" else until_view(topics, bool)))

    async with controlled(zk, assume_in_sync=True) as topics, broker(zk, 1), broker(zk, 2):
        await create_led(topics, replicas=[1])
        for target, reads_before in enumerate(range(1, 4)):
            views, moved_to = [], 2 - target % 2
            async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as far:
                held = proxy.hold(Op.MULTI_READ)
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(read, Topics(far))
                    for _ in range(reads_before - 1):
                        await held.wait()
                        proxy.let_pass()
                        held = proxy.hold(Op.MULTI_READ)
                    await until(lambda: held.is_set() or views)  # noqa: B023  # it is called at once
                    await topics.reassign({ORDERS: [moved_to]})
                    await topics.wait_for_moves(timeout=10)
                    proxy.let_pass()
            assert views[0].states[ORDERS].isr == views[0].topics["orders"].replicas[0]


# -- refusals -----------------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("acl", [READ_ONLY, UNREADABLE], ids=["read-only", "unreadable"])
async def test_a_locked_topic_is_shown_and_retried(zk, caplog, acl):
    await zk.create("/brokers/topics", make_parents=True)
    await zk.create("/brokers/topics/audit", encode_topic(TopicRecord({0: (1, 2)})), acl=acl)
    await Topics(zk).create("orders", {0: [1, 2]})
    async with broker(zk, 2), AsyncExitStack() as first:
        await first.enter_async_context(broker(zk, 1))
        async with controlled(zk) as topics:
            await until_led(topics, 1)
            view = await until_view(topics, lambda view: view.errors or view.damaged_topics)
            assert list(view.errors if acl is READ_ONLY else view.damaged_topics) == ["audit"]
            await topics.reassign({ORDERS: [2]})
            await until_led(topics, 2)
            await trio.sleep(100)
            assert caplog.text.count("cannot serve audit") == (acl is READ_ONLY)
            await zk.set_acl("/brokers/topics/audit", OPEN_ACL)
            await trio.sleep(30)
            view = await topics.view()
            assert (view.leaderless, view.errors, view.damaged_topics) == ([], {}, {})


@pytest.mark.slow
async def test_a_quota_stops_only_its_topic():
    async with (
        embedded_server(enforce_quota=True, skip_acl=True) as server,
        coord.connect(server.connect_string) as zk,
    ):
        await Topics(zk).create("audit", {0: [1]})
        quota = "/zookeeper/quota/brokers/topics/audit"
        limits = b"count=-1,bytes=-1=;byteHardLimit=-1;countHardLimit=1"
        await zk.create(f"{quota}/zookeeper_limits", limits, make_parents=True)
        await zk.create(f"{quota}/zookeeper_stats", b"count=0,bytes=0")
        async with controlled(zk) as topics, broker(zk, 1):
            await create_led(topics)
            view = await until_view(topics, lambda view: view.errors)
            assert "quota" in view.errors["audit"]


@pytest.mark.slow
async def test_a_locked_state_delays_neither_a_failover_nor_the_leader(zk, caplog):
    async def lead(partition, grant):
        if partition == AUDIT:
            states.append(await grant.change_isr(remove=[3]))

    states = []
    async with controlled(zk) as topics, broker(zk, 2) as me, broker(zk, 3), trio.open_nursery() as nursery:
        async with broker(zk, 1):
            await create_led(topics, "audit", (2, 1, 3))
            await create_led(topics)
            await zk.set_acl(state_path(*AUDIT), READ_ONLY)
        nursery.start_soon(BrokerRegistry(zk).run_leader, me, lead)
        await until_led(topics, 2)
        await until(lambda: "cannot change the ISR of audit-0" in caplog.text)
        await zk.set_acl(state_path(*AUDIT), OPEN_ACL)
        await until_view(topics, lambda view: view.states[AUDIT].isr == (2,))
        await until(lambda: states)
        nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_a_refused_deletion_does_not_block_the_others(zk):
    async with controlled(zk) as topics, broker(zk, 1):
        for name in ("audit", "orders"):
            await create_led(topics, name)
        await zk.set_acl("/brokers/topics/audit", READ_ONLY)
        for name in ("audit", "orders"):
            await topics.delete(name)
        await until_gone(zk, RECORD)
        await until_view(topics, lambda view: "audit" in view.errors)
        await zk.set_acl("/brokers/topics/audit", OPEN_ACL)
        await until_view(topics, lambda view: not view.topics and not view.errors)


async def test_an_unreadable_request_does_not_end_the_controller(zk):
    await zk.create("/admin")
    await zk.create(REASSIGN_PARTITIONS, encode_reassignment({}), acl=UNREADABLE)
    async with controlled(zk) as topics, broker(zk, 1):
        await create_led(topics)
        await until_view(topics, lambda view: REASSIGN_PARTITIONS in view.errors)


async def test_settle_skips_a_locked_topic_and_deletes_notifications(zk, caplog):
    async def settle(term):
        return await topics.settle(term, [1, 2], caught_up=())

    topics, registry = Topics(zk), BrokerRegistry(zk)
    await topics.create("orders", {0: [1, 2]})
    await zk.create("/brokers/topics/audit", encode_topic(TopicRecord({0: (1,)})), acl=READ_ONLY)
    async with broker(zk, 1), broker(zk, 2):
        assert list(await registry.run_controller(1, settle)) == [ORDERS]
        assert "cannot serve audit" in caplog.text
        await topics.change_isr(ORDERS, leader=1, leader_epoch=0, remove=[2])
        await registry.run_controller(1, settle)
    assert await zk.children("/isr_change_notification") == []


async def test_an_invalid_request_is_logged(zk, caplog):
    async with controlled(zk):
        await zk.create(REASSIGN_PARTITIONS, b"{", make_parents=True)
        await until_gone(zk, REASSIGN_PARTITIONS)
    assert "dropping an invalid reassignment request" in caplog.text


# -- recreated topics ---------------------------------------------------------------------------------------


@pytest.mark.slow
async def test_a_deletion_takes_the_topics_moves_with_it(zk):
    async with controlled(zk) as topics, broker(zk, 1), broker(zk, 3):
        for name in ("audit", "orders"):
            await create_led(topics, name)
        await topics.reassign({ORDERS: [3], AUDIT: [3]})
        await topics.delete("orders")
        await until_gone(zk, RECORD)
        data, stat = await zk.get(REASSIGN_PARTITIONS)
        assert data == encode_reassignment({AUDIT: [3]})
        assert stat.mzxid < (await zk.exists("/brokers/topics")).pzxid  # before the topic can be recreated


@pytest.mark.slow
async def test_a_delayed_request_does_not_move_a_recreated_topic(hosts, zk):
    async with (
        controlled(zk, assume_in_sync=True) as topics,
        broker(zk, 1),
        broker(zk, 3),
        open_proxy(hosts) as proxy,
        coord.connect(proxy.hosts, timeout=30) as far,
    ):
        await create_led(topics)
        held = proxy.hold(Op.MULTI)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(Topics(far).reassign, {ORDERS: [3]})
            await held.wait()
            await topics.delete("orders")
            await until_gone(zk, RECORD)
            await create_led(topics)
            proxy.let_pass()
        await until_gone(zk, REASSIGN_PARTITIONS)
        assert await topics.assignments() == {ORDERS: (1, 2)}


@pytest.mark.slow
async def test_a_deletion_whose_reply_was_lost_spares_a_recreated_topic(hosts, zk):
    async with (
        controlled(zk) as topics,
        open_proxy(hosts) as proxy,
        coord.connect(proxy.hosts, timeout=30) as far,
    ):
        await topics.create("orders", {0: [1]})
        await trio.sleep(1)
        proxy.swallow_reply(Op.MULTI, then_closed=True)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(Topics(far).delete, "orders")
            await until_gone(zk, RECORD)
            await topics.create("orders", {0: [2]})
            proxy.reopen()
        await trio.sleep(1)
        assert await topics.assignments() == {ORDERS: (2,)}


@pytest.mark.slow
async def test_a_request_that_is_older_than_its_topic_is_dropped(zk):
    await zk.create(REASSIGN_PARTITIONS, encode_reassignment({ORDERS: [3]}), make_parents=True)
    await Topics(zk).create("orders", {0: [1, 2]})
    async with broker(zk, 1), broker(zk, 3), controlled(zk, assume_in_sync=True) as topics:
        await until_gone(zk, REASSIGN_PARTITIONS)
        assert await topics.assignments() == {ORDERS: (1, 2)}


async def test_a_topic_that_is_being_deleted_gets_no_partitions_or_moves(zk):
    topics = Topics(zk)
    await topics.create("orders", {0: [1, 2]})
    await topics.delete("orders")
    with pytest.raises(NoNode, match="being deleted"):
        await topics.add_partitions("orders", {1: [1, 2]})
    with pytest.raises(NoNode, match="being deleted"):
        await topics.reassign({ORDERS: [1]})


# -- shutdowns and sizes ------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("delay", [0, 1])
async def test_brokers_that_leave_together_finish(zk, delay):
    async def run(number):
        async with broker(zk, number) as me, controlled(zk, number):
            await must_leave.wait()
            await trio.sleep(number * delay)
            await BrokerRegistry(zk).leave(me)

    must_leave, topics = trio.Event(), Topics(zk)
    with time_limit("all brokers have left", 30):
        async with trio.open_nursery() as nursery:
            for number in (1, 2, 3):
                nursery.start_soon(run, number)
            await trio.sleep(1)
            await topics.create("orders", {0: [1, 2, 3], 1: [2, 3, 1], 2: [3, 1, 2]})
            await until_view(topics, lambda view: not view.leaderless)
            must_leave.set()
    assert all(state.isr for state in (await topics.view()).states.values())


@pytest.mark.slow
async def test_two_brokers_do_not_wait_for_each_other_while_a_third_stays(zk):
    async with broker(zk, 1) as first, broker(zk, 2) as second, broker(zk, 3):
        async with controlled(zk) as topics:
            await topics.create("orders", {0: [1, 2], 1: [2, 1]})
            await until_view(topics, lambda view: not view.leaderless)
        with time_limit("both brokers have left", 30):
            async with trio.open_nursery() as nursery:
                for me in (first, second):
                    nursery.start_soon(BrokerRegistry(zk).leave, me)
                await trio.sleep(1)
                async with controlled(zk):
                    await until(lambda: len(nursery.child_tasks) == 0)


@pytest.mark.slow
@pytest.mark.parametrize("restarted", [False, True])
async def test_in_a_rolling_restart_a_broker_still_waits_for_an_in_sync_replica(zk, restarted):
    registry = BrokerRegistry(zk)
    async with controlled(zk) as topics, broker(zk, 1) as first:
        async with broker(zk, 2) as second:
            await create_led(topics)
            await registry.leave(second)
        async with broker(zk, 2 if restarted else 3):
            with pytest.raises(trio.TooSlowError, match="no other replica is in sync for orders-0"):
                await registry.leave(first, timeout=10)


@pytest.mark.slow
async def test_the_controller_survives_damage_to_a_state_that_delays_a_shutdown(zk):
    async with controlled(zk) as topics, broker(zk, 1) as me:
        await create_led(topics)  # broker 2 is not registered, so only broker 1 is in sync
        with time_limit("the broker has left", 30):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(BrokerRegistry(zk).leave, me)
                await until_there(zk, f"{SHUTDOWNS}/1-{me.epoch}")
                await create_led(topics, "audit", replicas=[1])  # meanwhile, the controller reads the request
                assert nursery.child_tasks
                await zk.set(state_path(*ORDERS), b"{")
        assert list((await topics.view()).damaged_states) == [ORDERS]


@pytest.mark.parametrize("partitions", [300_000, 2_000_000_000])
async def test_an_oversized_topic_is_refused_before_it_is_built(zk, partitions):
    async with broker(zk, 1):
        tracemalloc.start()
        try:
            with pytest.raises(RequestTooLarge, match=f"{partitions:,} partitions do not fit"):
                await Topics(zk).create("orders", partitions=partitions, replication=1)
            _, peak = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
    assert peak < 30_000_000


@pytest.mark.parametrize("is_marked", [False, True])
async def test_a_watcher_warns_of_a_lost_state_unless_its_topic_is_being_deleted(zk, caplog, is_marked):
    """Kafka's controller deletes a topic znode by znode."""
    async with broker(zk, 1), broker(zk, 2), controlled(zk) as topics:
        await create_led(topics)
    async with Topics(zk).watch() as views:
        await views.receive()
        if is_marked:
            await zk.create("/admin/delete_topics/orders", make_parents=True)
        await zk.delete(state_path(*ORDERS))
        assert list((await views.receive()).damaged_states) == [ORDERS]
    assert ("has a damaged znode" in caplog.text) is not is_marked
