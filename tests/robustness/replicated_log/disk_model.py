"""Runs the demo's replicated log while disks are replaced, including that of the last in-sync replica.

Unlike in `model`, the brokers have disks, which survive restarts, and any broker may fail at any time. An
acknowledged message may be lost only if no other disk had it when a disk was replaced. If a partition's ISR
is empty, an operator elects the most complete replica, as docs/howto/broker_data.md says.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Final

import trio

import coord
from demos._support.log import Log
from demos._support.producer import Acknowledgement
from recipes import BrokerInfo, BrokerRegistry, TopicPartition, Topics
from tests.robustness.replicated_log.model import (
    ASSIGNMENT,
    BROKERS,
    PARTITIONS,
    RECOVERY_SECONDS,
    SESSION_SECONDS,
    Cluster,
    ModelRun,
    Process,
)
from tests.support.waiting import until

ROUNDS: Final = 5


@dataclass
class Disk:
    id: str
    logs: dict[str, Log] = field(default_factory=dict)

    def entries(self) -> set[tuple[TopicPartition, int, str]]:
        return {(log.partition, *entry) for log in self.logs.values() for entry in enumerate(log.messages)}

    def completeness(self, partition: TopicPartition) -> tuple[int, int]:
        logs = (log for log in self.logs.values() if log.partition == partition)
        return max(((log.last_entry_epoch, len(log.messages)) for log in logs), default=(-1, 0))


class DiskCluster(Cluster):
    changes_disk_ids = True

    def __init__(self, *args) -> None:
        super().__init__(*args)
        self._disks = {broker: Disk("first") for broker in BROKERS}
        self._destroyed: set[tuple[TopicPartition, int, str]] = set()
        """The entries whose only copy was on a replaced disk."""
        self._race_probability = 0

    def choose_minimum(self) -> int:
        """Return `min_in_sync` for a broker that is starting."""
        return 1

    async def _run_broker(self, process: Process, zk: coord.Client) -> None:
        disk = self._disks[process.id]
        info = BrokerInfo(process.id, [("PLAINTEXT", "broker", process.id)])
        disk_id = disk.id if self.changes_disk_ids else "first"
        registration = BrokerRegistry(zk).register(info, disk_id=disk_id, min_in_sync=self.choose_minimum())
        async with registration as process.me, trio.open_nursery() as process.handlers:
            process.broker = self._program.broker(zk, process.me, partial(self.send, process), disk.logs)
            process.handlers.start_soon(self._campaign, zk, process.id)
            await process.run_broker()

    def observe(self) -> None:
        """The premise of the other model does not hold here, so only the final logs are checked."""

    def unexcused(self, partition: TopicPartition, messages: list[Acknowledgement]) -> list[Acknowledgement]:
        return [ack for ack in messages if (partition, ack.offset, ack.message) not in self._destroyed]

    # -- faults -----------------------------------------------------------------------------------------

    async def inject_faults(self, topics: Topics) -> None:
        self.has_faults = True
        self._nursery.start_soon(self._operate, topics)
        for _ in range(ROUNDS):
            await self._stop_in_turn(self._random.sample(BROKERS, self._random.choice([1, 3, 4, 4])))
            await trio.sleep(self._random.uniform(0, 2 * SESSION_SECONDS))

    async def _stop_in_turn(self, victims: list[int]) -> None:
        """Stop the brokers, replace one disk, and start them in any order, some of them twice."""
        for broker in victims:
            await self._stop(broker)
        self._replace_disk(self._random.choice([victims[-1], self._random.choice(victims)]))
        for broker in self._random.sample(victims, len(victims)):
            if self._random.random() < 0.3:
                self._record("further restarts", broker)
                self.start(broker)
                await self._stop(broker)
            self.start(broker)
            await self._wait_a_little()

    async def _stop(self, broker: int) -> None:
        process = self.processes[broker]
        with trio.fail_after(RECOVERY_SECONDS):  # in virtual time
            await until(lambda: process.broker, interval=0.01)
        self._record("kills", broker)
        await self.kill(process, ends_session=self._random.random() < 0.7)
        await self._wait_a_little()

    async def _wait_a_little(self) -> None:
        await trio.sleep(self._random.choice([0, 0.05, 1, 2]))

    def _replace_disk(self, broker: int) -> None:
        is_last = any(self.state(partition).isr == (broker,) for partition in PARTITIONS)
        self._record("replaced last disks" if is_last else "replaced other disks", broker)
        lost = self._disks[broker].entries()
        self._disks[broker] = Disk(f"{self._random.getrandbits(64):x}")
        self._destroyed |= lost.difference(*(disk.entries() for disk in self._disks.values()))

    async def _operate(self, topics: Topics) -> None:
        while True:
            await trio.sleep(1)
            for partition in PARTITIONS:
                if not self.state(partition).isr:
                    await self._elect(topics, partition)

    async def _elect(self, topics: Topics, partition: TopicPartition) -> None:
        replicas = ASSIGNMENT[partition.partition]
        # An empty disk may already be in a stopped broker, whose old registration still exists.
        if all(self.processes[broker].is_healthy for broker in replicas):
            best = max(replicas, key=lambda broker: self._disks[broker].completeness(partition))
            with suppress(ValueError):  # The broker has just stopped.
                await topics.elect_unclean(partition, best)
                self._record("elections by the operator", best)


class UnprotectedCluster(DiskCluster):
    changes_disk_ids = False


class DiskRun(ModelRun):
    cluster_class = DiskCluster


class UnprotectedRun(ModelRun):
    cluster_class = UnprotectedCluster
