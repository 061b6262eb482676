"""The controller and `Topics.watch` on Apache ZooKeeper, which before 3.9 keeps only one kind of watch for
each client and path (ZOOKEEPER-4466)."""

from __future__ import annotations

import uuid
from collections.abc import AsyncIterator, Iterator

import pytest

import coord
from coord import Client
from coord.recipes.kafka.records import encode_state, state_path, topic_path
from recipes import Cache, PartitionState, TopicPartition, Topics, TopicsView
from tests.support.proxy import open_proxy
from tests.support.servers import Implementation, ServerProcess
from tests.support.waiting import time_limit, until
from tests.unit.recipes.kafka.kafka_cluster import ORDERS, broker, controlled, end_session, info, until_led

pytestmark = pytest.mark.java


@pytest.fixture(scope="module")
def zookeeper(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    with ServerProcess(
        tmp_path_factory.mktemp("zookeeper"), implementation=Implementation.ZOOKEEPER
    ) as server:
        yield server


@pytest.fixture
def hosts(zookeeper: ServerProcess) -> str:
    return f"{zookeeper.hosts}/{uuid.uuid4().hex}"


@pytest.fixture
async def zk(hosts: str) -> AsyncIterator[Client]:
    async with coord.connect(hosts, timeout=30) as client:
        await client.ensure_chroot()
        yield client


async def until_shown(views: AsyncIterator[TopicsView], key: TopicPartition, leader: int) -> None:
    with time_limit(f"the view shows broker {leader} as the leader of {key}", 30):
        while key not in (await anext(views)).led_by(leader):
            pass


@pytest.mark.parametrize("path", ["/brokers", "/brokers/ids", "/brokers/topics", state_path(*ORDERS)])
async def test_other_watches_of_the_client_hide_no_change(hosts: str, zk: Client, path: str) -> None:
    topics = Topics(zk)
    async with coord.connect(hosts, timeout=30) as client, controlled(client), broker(zk, 1), broker(zk, 2):
        await topics.create("orders", {0: [1, 2]})
        await until_led(topics, 1)
        async with Topics(client).watch() as views, Cache(client, path):
            await anext(views)
            with client.watch() as watch:
                await client.get(path, watch=watch)
                await topics.create("second", {0: [1, 2]})
                await until_shown(views, TopicPartition("second", 0), 1)
                await zk.delete("/brokers/ids/1")  # the broker registers again at once
                await until_shown(views, ORDERS, 2)


async def test_a_router_follows_an_election_after_its_client_has_waited_for_the_topic(
    hosts: str, zk: Client
) -> None:
    async with (
        coord.connect(hosts, timeout=30) as client,
        Topics(client).router("orders") as router,
        controlled(zk) as topics,
        broker(zk, 2),
    ):
        async with broker(zk, 1):
            await topics.create("orders", {0: [1, 2]})
            await Topics(client).wait_for_leaders("orders")
            await until(lambda: router.leader(ORDERS) == info(1))
        await until(lambda: router.leader(ORDERS) == info(2))
        await topics.delete("orders")
        await until(lambda: router.leader(ORDERS) is None)


async def test_a_router_gets_events_although_its_client_watches_the_topic(hosts: str, zk: Client) -> None:
    """The router must not depend on its timed rereads, which can be a minute apart."""
    async with broker(zk, 1), broker(zk, 2), coord.connect(hosts, timeout=30) as client:
        await Topics(zk).create("orders", {0: [1, 2]})
        await zk.create(state_path(*ORDERS), encode_state(PartitionState(1, 0, 0, (1, 2))), make_parents=True)
        async with (
            Topics(client).router("orders") as router,
            client.watch_data(topic_path("orders")) as records,
        ):
            await anext(records)
            await zk.set(state_path(*ORDERS), encode_state(PartitionState(2, 1, 0, (2,))))
            for _ in range(10):  # each round trip lets the router make one of its own
                await client.sync()
            assert router.leader(ORDERS) == info(2)


async def test_a_watch_of_the_topics_names_keeps_working(hosts: str, zk: Client) -> None:
    await Topics(zk).create("first", {0: [1]})
    async with coord.connect(hosts, timeout=30) as client, client.watch_children("/brokers/topics") as names:
        assert await anext(names) == ("first",)
        async with Topics(client).watch() as views:
            await anext(views)
            await Topics(zk).create("second", {0: [1]})
            with time_limit("both watches report the topic", 10):
                assert sorted(await anext(names)) == list((await anext(views)).topics) == ["first", "second"]


@pytest.mark.parametrize("expire", [False, True])
async def test_changes_during_an_outage_are_seen(hosts: str, zk: Client, expire: bool) -> None:
    async with (
        open_proxy(hosts) as proxy,
        coord.connect(proxy.hosts, timeout=30) as client,
        controlled(client),
        broker(zk, 1),
        Topics(client).watch() as views,
    ):
        await Topics(zk).create("orders", {0: [1]})
        await until_shown(views, ORDERS, 1)
        proxy.close()
        if expire:
            await end_session(hosts, client)
        await Topics(zk).create("during", {0: [1]})
        proxy.reopen()
        await until_shown(views, TopicPartition("during", 0), 1)
        await Topics(zk).create("after", {0: [1]})
        await until_shown(views, TopicPartition("after", 0), 1)


@pytest.mark.parametrize("deleted", ["/partitions/0/state", "/partitions/0", "/partitions"])
async def test_a_lost_state_is_told_from_a_new_one(zk: Client, deleted: str) -> None:
    topics = Topics(zk)
    async with broker(zk, 1):
        async with controlled(zk):
            await topics.create("orders", {0: [1]})
            await until_led(topics, 1)
        await topics.add_partitions("orders", {1: [1]})
        assert (await topics.view()).damaged_states == {}
        async with controlled(zk):
            await until_led(topics, 1, TopicPartition("orders", 1))
            await zk.delete_recursive(f"/brokers/topics/orders{deleted}")
            await topics.add_partitions("orders", {2: [1]})
            await until_led(topics, 1, TopicPartition("orders", 2))
        assert ORDERS in (await topics.view()).damaged_states
