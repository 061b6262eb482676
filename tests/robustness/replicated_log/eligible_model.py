"""Runs the demo's replicated log with brokers that register `min_in_sync`, under the faults of `disk_model`.

An entry is committed once it is acknowledged, or is below a high watermark, where a reader can see it.
Throughout the run, every leader must have every committed entry. Only an operator's election may lose one,
and only if its last copy was on a replaced disk.
"""

from __future__ import annotations

import trio

from coord.recipes.kafka.records import NO_LEADER, PartitionState, state_path
from demos._support.producer import Acknowledgement
from demos._support.runner import CheckFailed
from recipes import TopicPartition, Topics
from tests.robustness.replicated_log.disk_model import DiskCluster
from tests.robustness.replicated_log.model import ASSIGNMENT, BROKERS, PARTITIONS, ModelRun


class EligibleCluster(DiskCluster):
    def __init__(self, *args) -> None:
        super().__init__(*args)
        self._committed: dict[TopicPartition, set[tuple[int, str]]] = {key: set() for key in PARTITIONS}
        self._excused: set[tuple[TopicPartition, int, str]] = set()
        self._last_states: dict[TopicPartition, PartitionState] = {}

    def choose_minimum(self) -> int:
        return 2

    def observe(self) -> None:
        """Raise `CheckFailed` if a leader lacks a committed entry."""
        if not self.has_faults:
            return
        self._note_commits()
        for partition in PARTITIONS:
            self._note_election(partition)
            leader = self.state(partition).leader
            if self.processes.get(leader) in self._intact_replicas(partition):
                self._check_leader(partition, leader)

    def unexcused(self, partition: TopicPartition, messages: list[Acknowledgement]) -> list[Acknowledgement]:
        return [ack for ack in messages if (partition, ack.offset, ack.message) not in self._excused]

    def _note_commits(self) -> None:
        for producer in self.producers:
            for partition, acknowledged in producer.acknowledged.items():
                self._committed[partition].update((ack.offset, ack.message) for ack in acknowledged[-1:])
        for broker in filter(None, (process.broker for process in self.processes.values())):
            for leader in broker._leaders.values():
                readable = leader._log.messages[: leader._tracker.high_watermark]
                self._committed[leader._log.partition].update(enumerate(readable))

    def _note_election(self, partition: TopicPartition) -> None:
        new = self.state(partition)
        old = self._last_states.get(partition, new)
        self._last_states[partition] = new
        has_field = b"complete_since" in self._node(state_path(*partition)).data  # An operator drops it.
        if has_field and new.leader not in (NO_LEADER, *old.isr):
            self._record("eligible elections", f"{new.leader} for {partition}")

    def _check_leader(self, partition: TopicPartition, leader: int) -> None:
        logs = self._disks[leader].logs.values()
        stored = next((log.messages for log in logs if log.partition == partition), [])
        for offset, message in sorted(self._committed[partition].difference(enumerate(stored))):
            if (partition, offset, message) not in self._excused:
                raise CheckFailed(
                    f"{partition} on broker {leader} has lost {message}, which was committed at {offset}"
                )

    async def _stop_in_turn(self, victims: list[int]) -> None:
        """Meanwhile, delay one broker's traffic, so that it lags or continues as a former leader."""
        fault = self._random.choice([self._pause, self._disconnect, self._isolate])
        async with trio.open_nursery() as nursery:
            nursery.start_soon(fault, self.processes[self._random.choice(BROKERS)])
            await trio.sleep(self._random.choice([0, 5]))
            await super()._stop_in_turn(victims)

    async def _elect(self, topics: Topics, partition: TopicPartition) -> None:
        if all(self.processes[broker].is_healthy for broker in ASSIGNMENT[partition.partition]):
            self._excused.update(entry for entry in self._destroyed if entry[0] == partition)
            await super()._elect(topics, partition)


class MixedCluster(EligibleCluster):
    def choose_minimum(self) -> int:
        minimum = self._random.choice([1, 2, 2, 3])
        self._record("starts with a minimum" if minimum > 1 else "starts without a minimum", minimum)
        return minimum


class EligibleRun(ModelRun):
    cluster_class = EligibleCluster


class MixedRun(ModelRun):
    cluster_class = MixedCluster
