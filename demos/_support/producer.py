"""Appends numbered messages to the replicated log, and checks that the acknowledged ones are still there."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from itertools import count
from typing import Final, NamedTuple

import trio

from coord.recipes import PartitionState, TopicPartition

from .cluster_client import RETRY_SECONDS, ClusterClient, RequestFailed, log_name
from .runner import CheckFailed

INTERVAL_SECONDS: Final = 0.2
"""The pause between two messages for one partition."""


class Acknowledgement(NamedTuple):
    message: str
    offset: int
    sent_at: float
    """The trio time at which the successful request was sent."""


class Producer:
    """Sends one message at a time to each partition of a topic, and repeats it until it is acknowledged.

    A request that seems to have failed may have appended its message, so a log can have duplicates.
    """

    def __init__(
        self,
        cluster: ClusterClient,
        topic: str,
        prefix: str,
        on_acknowledged: Callable[[TopicPartition], object] = lambda partition: None,
    ) -> None:
        """Each message consists of `prefix` and a number."""
        self.acknowledged: dict[TopicPartition, list[Acknowledgement]] = {}
        self._cluster = cluster
        self._topic = topic
        self._prefix = prefix
        self._on_acknowledged = on_acknowledged

    @property
    def total(self) -> int:
        """The number of acknowledged messages."""
        return sum(map(len, self.acknowledged.values()))

    def has_written_since(self, time: float) -> bool:
        """Whether every partition has acknowledged a message that was sent after the trio time `time`."""
        lists = self.acknowledged.values()
        return bool(lists) and all(messages and messages[-1].sent_at > time for messages in lists)

    async def run(self) -> None:
        """Wait until the topic exists, and produce until cancelled."""
        view = await self._cluster.view.wait_value(lambda view: self._topic in view.topics)
        async with trio.open_nursery() as nursery:
            for number in view.topics[self._topic].replicas:
                partition = TopicPartition(self._topic, number)
                self.acknowledged[partition] = []
                nursery.start_soon(self._produce, partition)

    async def _produce(self, partition: TopicPartition) -> None:
        for number in count():
            acknowledgement = await self._append(partition, f"{self._prefix} {number}")
            self.acknowledged[partition].append(acknowledgement)
            self._on_acknowledged(partition)
            await trio.sleep(INTERVAL_SECONDS)

    async def _append(self, partition: TopicPartition, message: str) -> Acknowledgement:
        while True:
            with suppress(RequestFailed):
                name, state = self._find(partition)
                sent_at = trio.current_time()
                reply = await self._cluster.call(
                    state.leader, {"type": "append", "log": name, "message": message}
                )
                return Acknowledgement(message, reply["offset"], sent_at)
            await trio.sleep(RETRY_SECONDS)

    def _find(self, partition: TopicPartition) -> tuple[str, PartitionState]:
        """Return the name of the partition's log, and its state."""
        view = self._cluster.view.value
        if partition not in view.states:
            raise RequestFailed(f"{partition} has no leader")
        return log_name(view.topics[partition.topic].topic_id, partition), view.states[partition]

    async def check(self, acknowledged: Mapping[TopicPartition, Sequence[Acknowledgement]]) -> None:
        """Raise `CheckFailed` unless every in-sync replica has these messages, in order."""
        for partition, expected in acknowledged.items():
            for broker, log in (await self._read_replicas(partition)).items():
                check_log(f"{partition} on broker {broker}", log, expected)

    async def _read_replicas(self, partition: TopicPartition) -> dict[int, list[str]]:
        while True:
            with suppress(RequestFailed):
                name, state = self._find(partition)
                request = {"type": "read", "log": name}
                return {
                    broker: (await self._cluster.call(broker, request))["messages"] for broker in state.isr
                }
            await trio.sleep(RETRY_SECONDS)


def check_log(where: str, log: Sequence[str], acknowledged: Sequence[Acknowledgement]) -> None:
    """Raise `CheckFailed` unless each message is at its acknowledged offset, and after the previous one."""
    previous = -1
    for message, offset, _ in acknowledged:
        if offset >= len(log) or log[offset] != message:
            raise CheckFailed(f"{where} has lost {message}, which was acknowledged at offset {offset}")
        if offset <= previous:
            raise CheckFailed(f"{where} has {message} before a message that was acknowledged earlier")
        previous = offset
