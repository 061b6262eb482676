"""A broker that keeps a replicated log in memory for each partition. It shows how to use the broker registry.

A producer appends a message to the partition's leader. The leader sends it to the followers, and acknowledges
it once all in-sync replicas (ISR) have it. The controller elects only in-sync replicas, so the next leader
has every acknowledged message. A `FollowerTracker` maintains the ISR, and decides when a message is
replicated.

A log is deleted only when the controller has recorded its removal, and never because a view lacks it. To stay
small, a new leader sends its whole log instead of finding the common prefix.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field
from typing import Final

import trio

import coord
from coord.internal.guest.async_values import AsyncValue
from coord.recipes import (
    Broker,
    BrokerRegistry,
    FollowerTracker,
    LeadershipLost,
    PartitionGrant,
    Registration,
    ReplicaRemoval,
    TopicPartition,
)

from .cluster_client import REQUEST_SECONDS, RETRY_SECONDS, Json, RequestFailed, Send, call_broker, log_name

LAG_SECONDS: Final = 4.0
"""A follower that lags for this long is removed from the ISR."""

IDLE_SECONDS: Final = 1.0
"""The pause before an empty request in an idle partition. Only a reply lets a follower join the ISR."""

BATCH_MESSAGES: Final = 100
"""The limit of a request. Without one, writes would wait while a returning follower copies its backlog."""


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
        self._send = send
        self._logs = logs
        self._leaders: dict[str, Leader] = {}
        self._recent_removals = deque[ReplicaRemoval](maxlen=100)

    async def run(self) -> None:
        """Lead the partitions that the controller gives to this broker, until cancelled."""
        async with trio.open_nursery() as nursery:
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
        async with grant.track_followers(len(log.messages), max_lag=LAG_SECONDS) as tracker:
            self._leaders[name] = Leader(self._send, grant, tracker, log)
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
                return {"length": length, "broker_epoch": self._me.epoch, "leader_epoch": epoch}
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

    def __init__(self, send: Send, grant: PartitionGrant, tracker: FollowerTracker, log: Log) -> None:
        self._send = send
        self._grant = grant
        self._tracker = tracker
        self._log = log
        self._initial_length = len(log.messages)
        self._length = AsyncValue(len(log.messages))

    async def append(self, message: str) -> int:
        """Append a message, and return its offset once all in-sync replicas have it."""
        offset = len(self._log.messages)
        self._log.messages.append(message)
        self._log.last_entry_epoch = self._grant.leader_epoch
        self._tracker.report_length(offset + 1)
        self._length.value = offset + 1
        try:
            with trio.fail_after(REQUEST_SECONDS):
                await self._tracker.wait_replicated(offset + 1)
        except trio.TooSlowError:
            raise RequestFailed("not all in-sync replicas have copied the message in time") from None
        except LeadershipLost as error:
            raise RequestFailed(str(error)) from error
        return offset

    async def run(self) -> None:
        """Replicate to each follower, and start over whenever the followers change."""
        while True:
            followers = self._tracker.followers
            async with trio.open_nursery() as nursery:
                for follower in followers.values():
                    nursery.start_soon(self._replicate, follower)
                await self._tracker.wait_followers(followers)
                nursery.cancel_scope.cancel()

    async def _replicate(self, follower: Broker) -> None:
        copied = 0
        while True:
            reply = await self._send_messages(follower, start=copied)
            copied = reply["length"]
            self._tracker.report_follower(
                follower.id, copied, broker_epoch=reply["broker_epoch"], leader_epoch=reply["leader_epoch"]
            )
            await self._wait_for_messages(start=copied)

    async def _wait_for_messages(self, start: int) -> None:
        with trio.move_on_after(IDLE_SECONDS):
            await self._length.wait_value(lambda length: length > start)

    async def _send_messages(self, follower: Broker, start: int) -> Json:
        """Send a batch from the offset `start` until the follower accepts it, and return its reply.

        The first batch replaces the follower's log, so it also has the leader's whole initial log. Otherwise,
        an in-sync follower could be elected while it lacks acknowledged messages.
        """
        end = max(start, self._initial_length) + BATCH_MESSAGES
        while True:
            request = {
                "type": "copy",
                "topic_id": self._grant.topic_id,
                "partition": self._grant.partition,
                "leader_epoch": self._grant.leader_epoch,
                "start": start,
                "messages": self._log.messages[start:end],
                "last_entry_epoch": self._log.last_entry_epoch,
            }
            try:
                return await call_broker(self._send, follower, request)
            except RequestFailed:
                await trio.sleep(RETRY_SECONDS)
