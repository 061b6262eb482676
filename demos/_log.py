"""A broker that keeps a replicated log in memory for each partition. It shows how to use the broker registry.

A producer appends a message to the partition's leader. The leader sends it to the followers, and acknowledges
it once all in-sync replicas (ISR) have it. The controller elects only in-sync replicas, so the next leader
has every acknowledged message.

A log is deleted only when the controller has recorded its removal, and never because a view lacks it. To stay
small, a new leader sends its whole log instead of finding the common prefix.
"""

from __future__ import annotations

from collections import Counter, deque
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

import trio
from trio_util import AsyncValue

import coord
from coord.recipes import BrokerRegistry, PartitionGrant, Registration, ReplicaRemoval, TopicPartition

from ._cluster_client import (
    REQUEST_SECONDS,
    RETRY_SECONDS,
    ClusterClient,
    Json,
    RequestFailed,
    Send,
    log_name,
)

LAG_SECONDS: Final = 4.0
"""A follower that does not answer for this long is removed from the ISR."""


@dataclass
class Log:
    """One replica of a partition. Its messages are a prefix of those of the leader in `leader_epoch`."""

    topic_id: str | None
    partition: TopicPartition
    leader_epoch: int = -1
    messages: list[str] = field(default_factory=list)
    last_entry_epoch: int = -1
    """The epoch in which a leader appended the last message. A recovery compares logs by it."""


class LogBroker:
    """A registered broker. Pass each request from the network to `handle`; `send` sends its own requests."""

    def __init__(self, zk: coord.Client, me: Registration, send: Send, logs: dict[str, Log]) -> None:
        """`logs` stands for the broker's disk."""
        self._registry = BrokerRegistry(zk)
        self._me = me
        self._cluster = ClusterClient(zk, send)
        self._logs = logs
        self._leaders: dict[str, Leader] = {}
        self._recent_removals = deque[ReplicaRemoval](maxlen=100)

    async def run(self) -> None:
        """Lead the partitions that the controller gives to this broker, until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._cluster.follow)
            nursery.start_soon(self._registry.run_cleanup, self._me, self._discard, self._stored)
            await self._registry.run_leader(self._me, self._lead)

    async def _discard(self, removal: ReplicaRemoval) -> None:
        self._recent_removals.append(removal)
        for name, log in list(self._logs.items()):
            if removal.covers(log.topic_id, log.partition, log.leader_epoch):
                del self._logs[name]

    async def _stored(self) -> list[tuple[str | None, TopicPartition]]:
        return [(log.topic_id, log.partition) for log in self._logs.values()]

    def _is_removed(self, topic_id: str | None, partition: TopicPartition, leader_epoch: int) -> bool:
        """Whether a late request or grant would bring back a log that was discarded."""
        return any(removal.covers(topic_id, partition, leader_epoch) for removal in self._recent_removals)

    async def _lead(self, partition: TopicPartition, grant: PartitionGrant) -> None:
        if self._is_removed(grant.topic_id, partition, grant.leader_epoch):
            return
        name = log_name(grant.topic_id, partition)
        log = self._logs.setdefault(name, Log(grant.topic_id, partition))
        if log.leader_epoch > grant.leader_epoch:
            return  # the next leader has already contacted this broker
        log.leader_epoch = grant.leader_epoch  # from now on, `_copy` rejects earlier leaders
        self._leaders[name] = Leader(self._cluster, self._me.id, grant, log)
        try:
            await self._leaders[name].run()
        finally:
            del self._leaders[name]

    async def handle(self, request: Json) -> Json:
        """Return the reply to a request. Raises `RequestFailed`."""
        match request:
            case {"type": "append", "log": name, "message": message} if name in self._leaders:
                return {"offset": await self._leaders[name].append(message)}
            case {"type": "copy", "leader_epoch": epoch, "start": start, "messages": messages}:
                partition = TopicPartition(*request["partition"])
                length = self._copy(
                    request["topic_id"], partition, epoch, start, messages, request["last_entry_epoch"]
                )
                return {"length": length, "broker_epoch": self._me.epoch}
            case {"type": "read", "log": name}:
                return {"messages": list(self._logs[name].messages) if name in self._logs else []}
        raise RequestFailed(f"broker {self._me.id} does not lead this partition")

    def _copy(
        self,
        topic_id: str | None,
        partition: TopicPartition,
        leader_epoch: int,
        start: int,
        messages: list[str],
        last_entry_epoch: int,
    ) -> int:
        """As a follower, store the leader's messages from the offset `start`, and return the log's length."""
        if self._is_removed(topic_id, partition, leader_epoch):
            raise RequestFailed(f"{partition} was removed from broker {self._me.id}")
        name = log_name(topic_id, partition)
        log = self._logs.get(name, Log(topic_id, partition))
        if leader_epoch < log.leader_epoch:
            raise RequestFailed(f"leader epoch {leader_epoch} has ended")
        if leader_epoch > log.leader_epoch:
            log = self._logs[name] = Log(topic_id, partition, leader_epoch)
        if start <= len(log.messages) < start + len(messages):
            log.messages += messages[len(log.messages) - start :]
            log.last_entry_epoch = last_entry_epoch
        return len(log.messages)


class Leader:
    """The leader of one partition in one leader epoch."""

    def __init__(self, cluster: ClusterClient, broker_id: int, grant: PartitionGrant, log: Log) -> None:
        self._cluster = cluster
        self._id = broker_id
        self._grant = grant
        self._log = log
        self._length = AsyncValue(len(log.messages))
        self._high_watermark = AsyncValue(len(log.messages))
        """The messages below this offset may have been acknowledged."""
        self._copied = Counter[int]()
        """The length of each follower's log."""
        self._in_sync = {follower: grant.token for follower in grant.initial_isr if follower != broker_id}
        """The followers that may be in the ISR. One whose broker epoch exceeds its value has restarted."""

    async def append(self, message: str) -> int:
        """Append a message, and return its offset once all in-sync replicas have it."""
        offset = len(self._log.messages)
        self._log.messages.append(message)
        self._log.last_entry_epoch = self._grant.leader_epoch
        self._length.value = len(self._log.messages)
        self._advance_high_watermark()
        with trio.move_on_after(REQUEST_SECONDS):
            await self._high_watermark.wait_value(lambda high_watermark: high_watermark > offset)
            return offset
        raise RequestFailed("not all in-sync replicas have copied the message in time")

    def _advance_high_watermark(self) -> None:
        copied = min((self._copied[follower] for follower in self._in_sync), default=len(self._log.messages))
        self._high_watermark.value = max(self._high_watermark.value, copied)

    async def run(self) -> None:
        """Replicate to each follower, including those that a reassignment adds later."""
        started = {self._id}
        async with trio.open_nursery() as nursery:
            while True:
                for follower in {*self._grant.initial_isr, *self._replicas()} - started:
                    started.add(follower)
                    nursery.start_soon(self._replicate, follower)
                await self._cluster.view.wait_transition()

    def _replicas(self) -> tuple[int, ...]:
        """The replicas according to the latest view, unless that is from another epoch. An earlier view may
        list a broker that has been removed."""
        view, grant = self._cluster.view.value, self._grant
        if (state := view.states.get(grant.partition)) is None:
            return ()
        record = view.topics[grant.partition.topic]
        is_current = (record.topic_id, state.leader_epoch) == (grant.topic_id, grant.leader_epoch)
        return record.replicas[grant.partition.partition] if is_current else ()

    async def _replicate(self, follower: int) -> None:
        while True:
            reply = await self._send_new_messages(follower)
            if reply is not None and follower not in self._in_sync:
                self._copied[follower] = reply["length"]
                if reply["length"] >= self._high_watermark.value:
                    await self._add_to_isr(follower, reply["broker_epoch"])
            elif reply is not None and reply["broker_epoch"] <= self._in_sync[follower]:
                self._copied[follower] = reply["length"]
                self._advance_high_watermark()
                await self._length.wait_value(lambda length: length > self._copied[follower])
            elif follower in self._in_sync:
                await self._remove_from_isr(follower)

    async def _send_new_messages(self, follower: int) -> Json | None:
        """Return the follower's reply, or None if it has not accepted the messages for too long."""
        start = self._copied[follower]
        request = {
            "type": "copy",
            "topic_id": self._grant.topic_id,
            "partition": self._grant.partition,
            "leader_epoch": self._grant.leader_epoch,
            "start": start,
        }
        with trio.move_on_after(LAG_SECONDS):
            while True:
                tail = {
                    "messages": self._log.messages[start:],
                    "last_entry_epoch": self._log.last_entry_epoch,
                }
                with suppress(RequestFailed):
                    return await self._cluster.call(follower, request | tail)
                await trio.sleep(RETRY_SECONDS)
        return None

    async def _add_to_isr(self, follower: int, broker_epoch: int) -> None:
        # The controller may elect the follower before `change_isr` returns, so writes wait for it from now.
        self._in_sync[follower] = broker_epoch
        state = await self._grant.change_isr(add={follower: broker_epoch})
        if follower not in state.isr:  # it has restarted, or is shutting down
            self._stop_waiting_for(follower)
            await trio.sleep(RETRY_SECONDS)

    async def _remove_from_isr(self, follower: int) -> None:
        await self._grant.change_isr(remove=[follower])
        self._stop_waiting_for(follower)  # only now can the controller no longer elect it

    def _stop_waiting_for(self, follower: int) -> None:
        del self._in_sync[follower]
        self._advance_high_watermark()
