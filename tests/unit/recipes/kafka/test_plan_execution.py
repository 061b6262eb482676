"""What `Topics.execute_plan` reads while a broker is dead, and which changes it must still notice.

No controller runs, so each test writes the partitions' states itself. Broker 2 is dead, and the plans move
replicas from broker 1 to broker 3.
"""

from __future__ import annotations

from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio

import coord
from recipes import Move, TopicPartition, Topics
from tests.support.proxy import open_proxy
from tests.support.waiting import until
from tests.unit.recipes.kafka.kafka_cluster import end_session
from tests.unit.recipes.kafka.test_topic_operations import (
    REQUEST,
    brokers,
    orders,
    requested,
    set_state,
    until_requested,
)


async def create_moves(zk, topic, count, *, replicas=(1, 2)):
    """Create a topic, and return a plan that replaces the first replica of each partition with broker 3."""
    await Topics(zk).create(topic, dict.fromkeys(range(count), replicas))
    keys = [TopicPartition(topic, number) for number in range(count)]
    for key in keys:
        await set_state(zk, replicas[0], replicas[:1], key)
    return [Move(key, replicas, (3, *replicas[1:])) for key in keys]


async def complete_copy(zk, key):
    await set_state(zk, 1, (1, 3), key)


@asynccontextmanager
async def executing(hosts, plan, batch_size):
    """Execute the plan through a proxy, and yield the proxy and the client. The plan must end."""
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts) as zk, trio.open_nursery() as nursery:
        nursery.start_soon(partial(Topics(zk).execute_plan, plan, batch_size=batch_size, timeout=60))
        yield proxy, zk


async def complete_in_turn(zk, keys, batch_size, others=()):
    """Complete one copy at a time, and wait for the move that takes its place."""
    for done in range(len(keys) - batch_size):
        await complete_copy(zk, keys[done])
        await until_requested(zk, [*others, *keys[: done + batch_size + 1]])


@pytest.mark.slow
@pytest.mark.parametrize("batch_size", [5, 40])
async def test_a_completed_copy_costs_a_constant_number_of_requests(hosts, zk, batch_size):
    completions = 20
    async with brokers(zk, 1, 3):
        plan = await create_moves(zk, "orders", batch_size + completions)
        keys = [move.partition for move in plan]
        async with executing(hosts, plan, batch_size) as (proxy, _):
            await until_requested(zk, keys[:batch_size])
            await complete_in_turn(zk, keys, batch_size)
        # Each move's watch is set and removed once.
        assert len(proxy.requests) < 30 * (completions + 1) + 2 * len(plan)


@pytest.mark.slow
@pytest.mark.parametrize("replicas", [(1, 2), (2,)], ids=["dead target", "no leader"])
async def test_a_completed_copy_does_not_reread_the_states_of_idle_moves(hosts, zk, replicas):
    completions = 10
    async with brokers(zk, 1, 3):
        idle = await create_moves(zk, "idle", 200, replicas=replicas)
        others = [move.partition for move in idle]
        if 1 in replicas:
            for key in others:
                await complete_copy(zk, key)
        copying = await create_moves(zk, "orders", completions + 2)
        keys = [move.partition for move in copying]
        async with executing(hosts, idle + copying, 1) as (proxy, _):
            await until_requested(zk, [*others, *keys[:1]])
            await complete_in_turn(zk, keys[:2], 1, others)  # the plan has now read every state
            bytes_before = proxy.reply_bytes
            await complete_in_turn(zk, keys[1:], 1, [*others, keys[0]])
        request = await zk.exists(REQUEST)
        # The request is one znode, which is read before and after each submission.
        assert proxy.reply_bytes - bytes_before < completions * (2 * request.data_length + 5000)


@pytest.mark.sampled
@pytest.mark.parametrize("fault", ["none", "connection", "session"])
async def test_an_idle_move_counts_again_when_its_target_leaves_the_isr(hosts, zk, fault):
    async with brokers(zk, 1, 3):
        plan = await create_moves(zk, "orders", 5)
        await complete_copy(zk, *orders(0))
        await Topics(zk).execute_plan(plan[:2])
        async with executing(hosts, plan[2:], 2) as (proxy, client):
            await until_requested(zk, orders(0, 1, 2))
            if fault != "none":
                proxy.close()
            if fault == "session":
                await end_session(hosts, client)
            await set_state(zk, 1, (1,), *orders(0))
            await complete_copy(zk, *orders(1))
            proxy.reopen()
            await until(lambda: client.session.state.value is coord.SessionState.CONNECTED)
            await trio.sleep(0.3)  # a plan that has missed the first change submits a move now
            assert sorted(await requested(zk)) == orders(0, 1, 2)
            await complete_copy(zk, *orders(0))
            await until_requested(zk, orders(0, 1, 2, 3))
            await complete_copy(zk, *orders(2))
        assert sorted(await requested(zk)) == orders(0, 1, 2, 3, 4)
