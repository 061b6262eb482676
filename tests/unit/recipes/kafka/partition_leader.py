"""Runs `run_leader` for tests that write the partition states in place of a controller."""

from __future__ import annotations

from contextlib import asynccontextmanager

import trio

import coord
from coord.recipes.kafka.records import encode_state, state_path, topic_path
from coord.testing import embedded_ensemble
from recipes import BrokerRegistry, PartitionState, Topics
from tests.support.proxy import open_proxy
from tests.support.waiting import until
from tests.unit.recipes.kafka.kafka_cluster import ORDERS, broker

SESSION_SECONDS = 6


async def keep_running(grant):
    await trio.sleep_forever()


class Leader:
    """Records the calls of `run_leader`'s function, which then runs `work`."""

    def __init__(self, registration, work):
        self.registration = registration
        self.grants = []
        self.running = {}
        self._work = work

    async def lead(self, partition, grant):
        assert partition not in self.running, "two functions run for one partition"
        self.grants.append(grant)
        self.running[partition] = grant
        try:
            await self._work(grant)
        finally:
            del self.running[partition]

    async def grant(self, number):
        """Wait for a grant, counted from 1."""
        await until(lambda: len(self.grants) >= number)
        return self.grants[number - 1]


@asynccontextmanager
async def leading(zk, broker_id=1, work=keep_running, disk_id="first", **options):
    async with (
        broker(zk, broker_id, disk_id=disk_id, **options) as registration,
        trio.open_nursery() as nursery,
    ):
        leader = Leader(registration, work)
        nursery.start_soon(BrokerRegistry(zk).run_leader, registration, leader.lead)
        yield leader
        nursery.cancel_scope.cancel()


async def elect(zk, leader, epoch, isr=(1, 2), partition=ORDERS):
    """Write a partition's state, and create its topic if it is missing."""
    if await zk.exists(topic_path(partition.topic)) is None:
        await Topics(zk).create(partition.topic, {0: [1, 2], 1: [1, 2]})
    data = encode_state(PartitionState(leader, epoch, 1, isr))
    try:
        await zk.set(state_path(*partition), data)
    except coord.NoNode:
        await zk.create(state_path(*partition), data, make_parents=True)


@asynccontextmanager
async def behind_proxy(hosts):
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=SESSION_SECONDS) as zk:
        yield proxy, zk


@asynccontextmanager
async def on_a_follower():
    """Yield a client of the ensemble's leader, a follower, and a client of that follower."""
    async with embedded_ensemble(tick_time=2) as ensemble:
        first = await ensemble.wait_leader()
        follower = next(member for member in ensemble.members if member is not first)
        async with (
            coord.connect(first.connect_string, timeout=30) as zk,
            coord.connect(follower.connect_string, timeout=30) as own,
        ):
            yield zk, follower, own


def maximal_isr(core):
    return {core._leader, *(follower.id for follower in core._members())}
