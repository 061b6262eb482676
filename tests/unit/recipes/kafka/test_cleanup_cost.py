"""A removal does not make a broker reread its topics. The start, a new session and a timer still do."""

from __future__ import annotations

from contextlib import AsyncExitStack

import pytest
import trio

from coord.recipes.kafka.broker_side.cleanup import REPORT_SECONDS
from recipes import TopicPartition, Topics
from tests.support.traffic import metered
from tests.support.waiting import time_limit, until
from tests.unit.recipes.kafka.kafka_cluster import ORDERS, broker, controlled, end_session, until_view
from tests.unit.recipes.kafka.removals import SUBSCRIPTION, cleaning, create_orders, move

pytestmark = pytest.mark.usefixtures("autojump_clock")

STRAY = (None, TopicPartition("stray", 0))


@pytest.fixture
def tick_time():
    return 5.0


async def create_topics(topics, count):
    """Create topics on the brokers 1 to 3, and return the replicas that each of them stores."""
    async with trio.open_nursery() as nursery:
        for number in range(count):
            nursery.start_soon(topics.create, f"topic-{number}", {0: [1, 2, 3]})
    records = await topics.records()
    return [(record.topic_id, TopicPartition(topic, 0)) for topic, (record, _) in records.items()]


async def until_stray_is_reported(caplog):
    with time_limit("the stray replica is reported before the timer", REPORT_SECONDS / 10):
        await until(lambda: "known to be removed (1): stray-0" in caplog.text)


async def test_deleting_one_of_300_topics_takes_at_most_30_kb(zk, hosts):
    stored = await create_topics(Topics(zk), 300)
    async with AsyncExitStack() as stack:
        removals = [await stack.enter_async_context(cleaning(zk, stored, broker_id=n)) for n in (1, 2, 3)]
        topics = await stack.enter_async_context(controlled(zk))
        await until_view(topics, lambda view: not view.leaderless)
        async with metered(hosts) as traffic:
            await topics.delete("topic-0")
            await until(lambda: all(removals))
    assert 0 < traffic.bytes <= 30_000


async def test_a_removal_that_waits_does_not_make_the_broker_reread_its_topics(zk, hosts):
    async with cleaning(zk, await create_topics(Topics(zk), 100)):
        await zk.create(f"{SUBSCRIPTION}/damaged", b"{")
        async with metered(hosts) as traffic:
            await trio.sleep(20)
    assert 0 < traffic.bytes <= 10_000


async def test_a_stray_replica_is_reported_at_a_start_with_a_pending_removal(zk, caplog):
    async with controlled(zk) as topics, broker(zk, 2):
        async with cleaning(zk):
            await create_orders(topics)
        await move(topics, [2])
        async with cleaning(zk, [STRAY]) as removals:
            await until_stray_is_reported(caplog)
            assert len(removals) == 1


async def test_a_stray_replica_is_reported_in_a_new_session(zk, hosts, caplog):
    stored = []
    async with cleaning(zk, stored):
        await trio.sleep(1)
        stored.append(STRAY)
        await end_session(hosts, zk)
        await until_stray_is_reported(caplog)


async def test_a_removal_does_not_postpone_the_report(zk, caplog):
    stored = []
    async with controlled(zk) as topics, broker(zk, 2), cleaning(zk, stored) as removals:
        stored.append((await create_orders(topics), ORDERS))
        await trio.sleep(REPORT_SECONDS / 2)
        await move(topics, [2])
        await until(lambda: removals)
        await trio.sleep(REPORT_SECONDS / 2 + 1)
        assert "known to be removed (1): orders-0" in caplog.text
