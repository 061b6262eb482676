"""A router follows the leaders of its topics, and pays nothing for other topics."""

from __future__ import annotations

from contextlib import AsyncExitStack

import pytest
import trio

import coord
from coord import CREATOR_ACL, OPEN_ACL, ClientClosed, NoAuth, NoNode
from coord.recipes.kafka.cluster_id import ClusterIdentity
from coord.recipes.kafka.records import (
    broker_path,
    encode_broker,
    encode_state,
    state_path,
    topic_path,
)
from recipes import BrokerInfo, BrokerRegistry, PartitionState, TopicPartition, Topics, WrongCluster
from tests.support.data_loss import client_of_server_that_loses_its_data
from tests.support.proxy import open_proxy
from tests.support.traffic import metered
from tests.support.waiting import until
from tests.unit.recipes.kafka.kafka_cluster import ORDERS, broker, controlled, end_session, info, until_view

pytestmark = pytest.mark.usefixtures("autojump_clock")

SELECTIONS = pytest.mark.parametrize("names", [(), ("orders",), ("payments", "orders")], ids=len)


@pytest.fixture
def tick_time():
    return 5.0


async def until_routed(router, leader, partition=ORDERS):
    await until(lambda: router.leader(partition) == leader, f"{partition} is routed to {leader}")


async def store_leader(zk, leader):
    await zk.ensure_path(state_path(*ORDERS))
    await zk.set(state_path(*ORDERS), encode_state(PartitionState(leader, 0, 0, (1, 2))))


@SELECTIONS
async def test_a_router_follows_a_topic_from_before_its_creation_to_its_recreation(zk, names):
    async with Topics(zk).router(*names) as router, controlled(zk) as topics, broker(zk, 2):
        assert router.leader(ORDERS) is None
        async with broker(zk, 1):
            await topics.create("orders", {0: [1, 2]})
            await until_routed(router, info(1))
            assert router.leader(TopicPartition("orders", 1)) is None
            await topics.add_partitions("orders", {1: [2, 1]})
            await until_routed(router, info(2), TopicPartition("orders", 1))
        await until_routed(router, info(2))
        await topics.delete("orders")
        await until_routed(router, None)
        await topics.wait_for_deletion("orders")
        async with broker(zk, 3):
            await topics.create("orders", {0: [3]})
            await until_routed(router, info(3))


@SELECTIONS
async def test_a_router_follows_the_registration_of_a_leader(zk, names):
    await Topics(zk).create("orders", {0: [1, 2]})
    await store_leader(zk, 1)
    async with Topics(zk).router(*names) as router:
        assert router.leader(ORDERS) is None
        await zk.create(broker_path(1), encode_broker(info(1), timestamp_ms=0), make_parents=True)
        await until_routed(router, info(1))
        moved = BrokerInfo(1, [("PLAINTEXT", "elsewhere", 9092)])
        await zk.set(broker_path(1), encode_broker(moved, timestamp_ms=0))
        await until_routed(router, moved)
        await zk.delete(broker_path(1))
        await until_routed(router, None)


@SELECTIONS
async def test_a_router_recovers_from_damage(zk, names):
    await Topics(zk).create("orders", {0: [1, 2]})
    record, _ = await zk.get(topic_path("orders"))
    await store_leader(zk, 3)  # this broker is no replica
    async with broker(zk, 1), broker(zk, 3), Topics(zk).router(*names) as router:
        assert router.leader(ORDERS) is None
        await store_leader(zk, 1)
        await until_routed(router, info(1))
        await zk.set(topic_path("orders"), b"{")
        await until_routed(router, None)
        await zk.set(topic_path("orders"), record)
        await until_routed(router, info(1))


async def test_a_router_finds_a_topic_that_was_created_unreadable(zk, hosts):
    await zk.add_auth("digest", "operator:secret")
    async with broker(zk, 1), coord.connect(hosts) as client, Topics(client).router("orders") as router:
        await Topics(zk).create("other", {0: [1, 2]})
        record, _ = await zk.get(topic_path("other"))
        await zk.create(topic_path("orders"), record, acl=CREATOR_ACL)
        await store_leader(zk, 1)
        await trio.sleep(10)
        assert router.leader(ORDERS) is None
        await zk.set_acl(topic_path("orders"), OPEN_ACL)
        await until_routed(router, info(1))


@SELECTIONS
@pytest.mark.parametrize("expires", [False, True])
async def test_a_router_keeps_its_answers_during_an_outage(zk, hosts, names, expires):
    await Topics(zk).create("orders", {0: [1, 2]})
    await store_leader(zk, 1)
    async with (
        broker(zk, 1),
        open_proxy(hosts) as proxy,
        coord.connect(proxy.hosts, timeout=60) as client,
        Topics(client).router(*names) as router,
    ):
        proxy.close()
        if expires:
            await end_session(hosts, client)
        async with broker(zk, 2):
            await store_leader(zk, 2)
            await trio.sleep(5)
            assert router.leader(ORDERS) == info(1)
            proxy.reopen()
            await until_routed(router, info(2))


@SELECTIONS
async def test_a_lookup_raises_after_the_server_has_lost_its_data(names):
    def is_refused():
        try:
            assert router.leader(ORDERS) == info(1)
        except WrongCluster:
            return True
        return False

    async with client_of_server_that_loses_its_data() as (zk, lose_data), broker(zk, 1):
        await Topics(zk).create("orders", {0: [1, 2]})
        await store_leader(zk, 1)
        async with Topics(zk).router(*names) as router:
            await lose_data()
            await until(is_refused)
            assert is_refused()


class LateAfterNoNode:
    """A client whose caller resumes late if a znode is missing."""

    def __init__(self, zk):
        self.zk = zk

    def __getattr__(self, name):
        return getattr(self.zk, name)

    async def get(self, *args, **kwargs):
        try:
            return await self.zk.get(*args, **kwargs)
        except NoNode:
            await trio.sleep(2)
            raise


async def test_tasks_that_learn_the_cluster_id_together_accept_it(zk):
    identity = ClusterIdentity(LateAfterNoNode(zk), "")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(identity.verify)
        await trio.sleep(1)
        await BrokerRegistry(zk).set_cluster_id("shop")
        await identity.verify()
    assert identity.id == "shop"


async def test_a_lookup_raises_after_the_end_of_the_client_or_the_block(hosts):
    async def route(client, task_status):
        async with Topics(client).router("orders", "payments") as router:
            task_status.started(router)
            await trio.sleep_forever()

    async with trio.open_nursery() as nursery:
        async with coord.connect(hosts) as client:
            router = await nursery.start(route, client)
        await trio.sleep(1)
        with pytest.raises(ClientClosed):
            router.leader(ORDERS)
        nursery.cancel_scope.cancel()
    with pytest.raises(trio.ClosedResourceError, match="inside its block"):
        router.leader(ORDERS)


async def test_entering_raises_the_error_of_the_first_read(zk, hosts):
    await zk.add_auth("digest", "operator:secret")
    await zk.create("/brokers/ids", acl=CREATOR_ACL, make_parents=True)
    async with coord.connect(hosts) as client:
        with pytest.raises(NoAuth):
            async with Topics(client).router("orders"):
                pytest.fail("the block has begun")


async def test_a_topic_must_be_valid_and_named(zk):
    with pytest.raises(ValueError, match="got 'a/b'"):
        async with Topics(zk).router("a/b"):
            pass
    async with Topics(zk).router("orders") as router:
        with pytest.raises(ValueError, match="got 'payments': pass it to"):
            router.leader(TopicPartition("payments", 0))


async def test_a_router_works_beside_a_persistent_watch_of_its_topic(zk):
    async with zk.add_watch(topic_path("orders")), Topics(zk).router("orders") as router, broker(zk, 1):
        await Topics(zk).create("orders", {0: [1, 2]})
        await store_leader(zk, 1)
        await until_routed(router, info(1))


async def test_a_router_of_one_of_200_topics_pays_nothing_for_the_others(zk, hosts):
    async def create(topic):
        async with metered(hosts) as traffic:
            await topics.create(topic, {number: [1] for number in range(60)})
        return traffic.bytes

    async with controlled(zk) as topics, broker(zk, 1), AsyncExitStack() as stack:
        async with trio.open_nursery() as nursery:
            for number in range(200):
                nursery.start_soon(topics.create, f"topic-{number}", {0: [1], 1: [1]})
        await until_view(topics, lambda view: not view.leaderless)
        alone = await create("other-1")
        client = await stack.enter_async_context(coord.connect(hosts, timeout=60))
        async with metered(hosts) as start:
            router = await stack.enter_async_context(Topics(client).router("topic-0"))
        assert router.leader(TopicPartition("topic-0", 1)) == info(1)
        assert 0 < start.bytes < 3000  # a listing of the topics would exceed this
        assert await create("other-2") - alone < 500
