"""A broker reads only the states of its own replicas."""

from __future__ import annotations

from contextlib import asynccontextmanager

import pytest
import trio

import coord
from recipes import BrokerRegistry, TopicPartition
from tests.support.traffic import metered
from tests.support.waiting import until
from tests.unit.recipes.kafka.kafka_cluster import ORDERS, broker, controlled

pytestmark = pytest.mark.usefixtures("autojump_clock")


@pytest.fixture
def tick_time():
    return 5.0


@asynccontextmanager
async def running_brokers(hosts, count):
    """Yield the broker whose function runs for each partition, and a cancel scope that ends each broker."""
    leaders = {}

    async def run(broker_id, task_status):
        async def lead(partition, grant):
            leaders[partition] = broker_id
            await trio.sleep_forever()

        async with coord.connect(hosts, timeout=60) as zk, broker(zk, broker_id) as me:
            with trio.CancelScope() as scope:
                task_status.started(scope)
                await BrokerRegistry(zk).run_leader(me, lead)

    async with trio.open_nursery() as nursery:
        yield leaders, [await nursery.start(run, broker_id) for broker_id in range(count)]
        nursery.cancel_scope.cancel()


async def test_a_failure_among_30_brokers_with_1000_partitions_takes_at_most_350_kb(zk, hosts):
    async with running_brokers(hosts, 30) as (leaders, scopes), controlled(zk) as topics:
        await topics.create("orders", {n: [n % 30, (n + 1) % 30, (n + 2) % 30] for n in range(1000)})
        await until(lambda: len(leaders) == 1000)
        async with metered(hosts) as traffic:
            scopes[0].cancel()
            await until(lambda: 0 not in leaders.values())
    assert 0 < traffic.bytes <= 350_000


async def test_a_broker_leads_a_partition_that_moves_to_it_and_back(zk, hosts):
    async with running_brokers(hosts, 2) as (leaders, _), controlled(zk, assume_in_sync=True) as topics:
        await topics.create("orders", {0: [0], 1: [0]})
        for target in (1, 0, 1):
            await topics.reassign({ORDERS: [target]})
            await topics.wait_for_moves()
            await until(lambda target=target: leaders == {ORDERS: target, TopicPartition("orders", 1): 0})
