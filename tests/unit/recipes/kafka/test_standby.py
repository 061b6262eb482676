"""A standby controller starts its term from a cache that it has kept current."""

from __future__ import annotations

from contextlib import asynccontextmanager

import pytest
import trio

import coord
from coord.recipes.kafka.topic_cache import watch_topics
from coord.testing import embedded_ensemble
from coord.wire.records import Op
from recipes import BrokerRegistry, Controller, TopicPartition, Topics
from tests.support.data_loss import client_of_server_that_loses_its_data
from tests.support.ensemble.lag import lagging
from tests.support.proxy import open_proxy
from tests.unit.recipes.kafka.kafka_cluster import broker, controlled, end_session, until_led, until_view

pytestmark = pytest.mark.usefixtures("autojump_clock")

STATE = "/brokers/topics/orders/partitions/0/state"


@asynccontextmanager
async def campaigning(zk, controller):
    async with trio.open_nursery() as nursery:
        nursery.start_soon(BrokerRegistry(zk).run_controller, 7, controller.run)
        yield
        nursery.cancel_scope.cancel()


async def create_with_leaders(zk, topic, assignment):
    async with controlled(zk) as topics:
        await topics.create(topic, assignment)
        await topics.wait_for_leaders(topic, timeout=10)


@pytest.mark.slow
async def test_no_term_reads_the_unchanged_partitions(hosts, zk):
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts) as client, broker(zk, 2):
        controller = Controller(client)
        async with controller.standby():
            await create_with_leaders(zk, "stable", dict.fromkeys(range(200), (2,)))
            for topic in ("first", "second"):
                async with broker(zk, 1):
                    await create_with_leaders(zk, topic, {0: [1, 2]})
                await trio.sleep(1)
                before = proxy.reply_bytes
                async with campaigning(client, controller):
                    await until_led(Topics(zk), 2, TopicPartition(topic, 0))
                    await trio.sleep(1)
                assert proxy.reply_bytes - before < before / 10


@pytest.mark.slow
async def test_a_term_does_all_the_work_that_was_left_before_it(zk):
    topics, controller = Topics(zk), Controller(zk)
    async with controller.standby(), broker(zk, 1), broker(zk, 3):
        async with broker(zk, 2):
            await create_with_leaders(zk, "orders", {0: [1, 2], 1: [2, 1], 2: [1, 3]})
            await create_with_leaders(zk, "old", {0: [1]})
        await topics.create("new", {0: [3]})
        await topics.delete("old")
        await topics.reassign({TopicPartition("orders", 2): [3]})
        await trio.sleep(1)
        async with broker(zk, 2), campaigning(zk, controller):  # broker 2 has restarted
            await topics.wait_for_moves(timeout=10)
            view = await until_view(topics, lambda view: "old" not in view.topics and not view.leaderless)
    isrs = {str(key): state.isr for key, state in view.states.items()}
    assert isrs == {"new-0": (3,), "orders-0": (1,), "orders-1": (1,), "orders-2": (3,)}


@pytest.mark.slow
@pytest.mark.parametrize("expires", [False, True])
async def test_changes_during_an_outage_are_read(hosts, zk, expires):
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts) as client, broker(zk, 1):
        controller = Controller(client)
        async with controller.standby():
            await trio.sleep(1)
            proxy.close()
            if expires:
                await end_session(hosts, client)
            await Topics(zk).create("orders", {0: [1]})
            proxy.reopen()
            async with campaigning(client, controller):
                await until_led(Topics(zk), 1)
        assert client.session.generation == 1 + expires


@pytest.mark.slow
async def test_a_record_of_another_cluster_with_the_same_zxid_is_not_trusted():
    async def create_orders(replica):
        while (await zk.set("/", b"")).mzxid & 0xFF < 20:
            pass
        await Topics(zk).create("orders", {0: [replica]})
        return (await zk.exists("/brokers/topics/orders")).mzxid

    async with (
        client_of_server_that_loses_its_data() as (zk, lose_data),
        open_proxy(zk.hosts) as proxy,
        coord.connect(proxy.hosts, timeout=6) as client,
    ):
        controller = Controller(client)
        async with controller.standby():
            zxid = await create_orders(1)
            await trio.sleep(1)
            proxy.close()
            await lose_data()
            await trio.sleep(30)
            assert await create_orders(2) == zxid
            proxy.reopen()
            async with broker(zk, 2), campaigning(client, controller):
                await until_led(Topics(zk), 2)


@pytest.mark.slow
async def test_a_standby_on_a_lagging_member_elects_from_the_latest_isr():
    may_begin = trio.Event()

    async def control(term):
        await may_begin.wait()
        proxy.requests.clear()
        await controller.run(term)

    async with embedded_ensemble() as ensemble:
        leader = await ensemble.wait_leader()
        follower = next(member for member in ensemble.members if member is not leader)
        async with (
            coord.connect(leader.connect_string) as zk,
            open_proxy(follower.connect_string) as proxy,
            coord.connect(proxy.hosts) as client,
            (controller := Controller(client)).standby(),
            broker(zk, 2),
            broker(zk, 3),
            trio.open_nursery() as nursery,
        ):
            async with broker(zk, 1):
                await create_with_leaders(zk, "orders", {0: [1, 2, 3]})
                await trio.sleep(1)
            nursery.start_soon(BrokerRegistry(client).run_controller, 7, control)
            await trio.sleep(1)
            async with lagging(follower):
                data, _ = await zk.get(STATE)
                await zk.set(STATE, data.replace(b"[1,2,3]", b"[1,3]"))
                may_begin.set()
                await trio.sleep(0.1)
            state = await until_led(Topics(zk), 3)
            assert (state.isr, state.leader_epoch) == ((3,), 1)
            assert proxy.requests.count(Op.MULTI) == 1, "the first write was decided from an old state"
            nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_a_term_outlives_the_block_which_can_be_entered_again(zk):
    controller = Controller(zk)

    async def stand_by(task_status):
        async with controller.standby():
            task_status.started()
            with pytest.raises(RuntimeError, match="already"):
                async with controller.standby():
                    pass
            await trio.sleep(1)

    async with broker(zk, 1), trio.open_nursery() as nursery:
        await nursery.start(stand_by)
        async with campaigning(zk, controller):
            await trio.sleep(2)
            await nursery.start(stand_by)
            await Topics(zk).create("orders", {0: [1]})
            await until_led(Topics(zk), 1)


async def test_a_damaged_topic_that_was_deleted_during_an_outage_is_forgotten(hosts, zk):
    path = await zk.create("/brokers/topics/orders", b"damaged", make_parents=True)
    async with (
        open_proxy(hosts) as proxy,
        coord.connect(proxy.hosts) as client,
        watch_topics(client, "") as cache,
    ):
        await cache.refresh()
        assert list(cache.damaged_topics) == ["orders"]
        proxy.close()
        await zk.delete(path)
        proxy.reopen()
        await cache.refresh(sync=True)
        assert cache.damaged_topics == {}
