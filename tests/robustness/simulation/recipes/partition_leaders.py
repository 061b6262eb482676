"""The scenario for `BrokerRegistry.run_leader`: brokers restart and lead a topic that is recreated once."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import Final

import trio

from coord import Client, ConnectionLost, NodeExists
from recipes import (
    BrokerInfo,
    BrokerRegistry,
    Controller,
    PartitionGrant,
    Registration,
    TopicPartition,
    Topics,
)
from tests.robustness.simulation.recipes.workload import CLIENTS, Workload
from tests.support.waiting import until

TOPIC: Final = "orders"
ASSIGNMENT: Final = {0: [0, 1, 2], 1: [3, 2, 1]}


class Leaders:
    """The function of all brokers, with the knowledge that is needed to check its guarantees."""

    def __init__(self, work: Workload) -> None:
        self.running: dict[PartitionGrant, tuple[TopicPartition, int]] = {}
        """The partition and the broker of each function that runs."""
        self._work = work
        self._broker_epochs: dict[object, int] = {}  # of the leader of each leader epoch
        self._writers: dict[int, dict[int, int]] = {number: {} for number in ASSIGNMENT}  # version -> token

    async def lead(
        self, zk: Client, me: Registration, partition: TopicPartition, grant: PartitionGrant
    ) -> None:
        self._work.record_grant(zk, grant, "partition grants")
        self._check_start(me, partition, grant)
        self.running[grant] = (partition, me.id)
        try:
            for _ in range(3):
                with suppress(ConnectionLost):  # the write may have been applied
                    await self._write(partition.partition, grant)
                await self._work.pause(1)
            await trio.sleep_forever()
        finally:
            del self.running[grant]

    def _check_start(self, me: Registration, partition: TopicPartition, grant: PartitionGrant) -> None:
        epoch = (grant.topic_id, partition, grant.leader_epoch)
        assert self._broker_epochs.setdefault(epoch, me.epoch) == me.epoch, f"{grant!r} has two leaders"
        for other, (other_partition, broker) in self.running.items():
            if other_partition != partition:
                continue
            assert broker != me.id, f"broker {broker} runs two functions for {partition}"
            # In this scenario, a broker leaves the ISR only when its registration has ended.
            has_failed = (
                other.token < grant.token
                and other.topic_id == grant.topic_id
                and broker not in grant.initial_isr
            )
            assert not has_failed, f"{grant!r} starts while the failed broker {broker} still has {other!r}"

    async def _write(self, number: int, grant: PartitionGrant) -> None:
        async with grant.transaction() as transaction:
            transaction.set(self._work.registers[number].path, b"")
        writers = self._writers[number]
        writers[transaction.results[0].version] = grant.token
        tokens = [token for _, token in sorted(writers.items())]
        assert tokens == sorted(tokens), "a former leader has written after its successor"
        self._work.done["leader writes"] += 1


async def partition_leaders(work: Workload) -> None:
    """Each epoch has one leader, a former leader cannot write, and in the end the preferred leaders lead."""
    leaders = Leaders(work)
    settled = 0

    async def run_broker(zk: Client) -> None:
        registry = BrokerRegistry(zk)
        info = BrokerInfo(work.clients.index(zk))
        # The server's outages can keep the registration of an earlier session alive for a long time.
        async with registry.register(info, takeover_seconds=100) as me, trio.open_nursery() as nursery:
            nursery.start_soon(registry.run_controller, me.id, Controller(zk, assume_in_sync=True).run)
            await registry.run_leader(me, partial(leaders.lead, zk, me))

    async def restart_broker(zk: Client) -> None:
        nonlocal settled
        for _ in range(2):
            with trio.move_on_after(work.random.uniform(0, 5)):
                await run_broker(zk)
            await work.pause(1)
        settled += 1
        await run_broker(zk)

    def preferred_leaders_lead() -> bool:
        led = sorted((partition.partition, broker) for partition, broker in leaders.running.values())
        return led == [(number, replicas[0]) for number, replicas in ASSIGNMENT.items()]

    topics = Topics(work.clients[0])
    await topics.create(TOPIC, ASSIGNMENT)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(work.on_all_clients, restart_broker)
        await work.pause(6)
        await topics.delete(TOPIC)
        while True:
            with suppress(NodeExists):  # the controller has not deleted it yet
                await topics.create(TOPIC, ASSIGNMENT)
                break
            await trio.sleep(0.3)
        await until(lambda: settled == CLIENTS, interval=0.1)
        await trio.sleep(1)
        await until(preferred_leaders_lead, interval=0.1)
        nursery.cancel_scope.cancel()
