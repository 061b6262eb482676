"""A leader's change to the in-sync replicas (ISR) of its partition, for the `change_isr` methods.

- The write is a compare-and-set of the state. The same transaction notifies the controller.
- The transaction checks the version of `/brokers/ids`, which every registration increments. A broker
  therefore cannot restart unnoticed between the read of its epoch and the write.
- The cost does not depend on the number of brokers or partitions: only the brokers concerned are read, and
  the topic's record is read only if it has changed.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Hashable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

import trio

from coord import BadVersion, Client, NoNode, Stat
from coord.client.compound_operations import read_or_watch
from coord.client.versions import version_without_data
from coord.internal.retry import Retry
from coord.recipes.errors import NotLeader
from coord.recipes.kafka.partition_rules import restarted_replicas, with_isr
from coord.recipes.kafka.records import (
    ISR_CHANGE,
    ISR_CHANGES,
    SHUTDOWNS,
    PartitionState,
    Replicas,
    TopicPartition,
    TopicRecord,
    broker_path,
    decode_state,
    decode_topic,
    encode_partitions,
    encode_state,
    state_path,
    topic_path,
)
from coord.recipes.kafka.views import read_registrations

RECORDS_MAX: Final = 1000
"""How many topics' records are kept. The limit removes the records of deleted topics eventually."""


@dataclass(frozen=True)
class IsrChange:
    """The arguments of `Topics.change_isr`."""

    which: TopicPartition
    leader: int
    leader_epoch: int
    add: frozenset[int]
    remove: frozenset[int]
    broker_epochs: Mapping[int, int]


class IsrWriter:
    def __init__(self, zk: Client, chroot: str) -> None:
        self._zk = zk
        self._chroot = chroot
        self._records: dict[str, tuple[Hashable, TopicRecord]] = {}
        """The latest record of each topic that was needed, with the version of its znode."""
        self._records_lock = trio.Lock()  # so that concurrent calls do not each read a large record

    async def apply(
        self, change: IsrChange, read_fences: Callable[[], Awaitable[Mapping[str, int]]] | None = None
    ) -> PartitionState:
        """Write the change. `read_fences` returns further versions that the write must check, by path."""
        path = self._chroot + state_path(*change.which)
        while True:
            current, stat = await self._read_own_state(change, path)
            fences = {} if read_fences is None else await read_fences()
            concerned = {change.leader, *current.isr, *change.add}
            registrations = await read_registrations(self._zk, self._chroot, concerned)
            restarted = restarted_replicas(current, stat.mzxid, registrations.epochs)
            self._check_leader(change, registrations.epochs, restarted)
            eligible = await self._eligible(change, registrations.epochs)
            replicas = await self._replicas(change.which) if eligible else ()
            if with_isr(replicas, current, eligible, change.remove) is current:
                return current
            # Remove restarted followers now: this write's newer mzxid hides the restart from the controller.
            new = with_isr(replicas, current, eligible, change.remove | restarted)
            with Retry(BadVersion, new_session=False):
                transaction = self._zk.transaction()
                for fence, version in fences.items():
                    transaction.check(fence, version)
                transaction.set(path, encode_state(new), version=stat.version)
                registrations.check_unchanged(transaction)
                for broker in {change.leader, *eligible}:
                    transaction.check(self._chroot + broker_path(broker))
                notification = encode_partitions([change.which])
                transaction.create(self._chroot + ISR_CHANGE, notification, sequential=True)
                with suppress(NoNode):  # a broker is gone, or the parent of the notification is missing
                    await transaction.commit()
                    return new
                await self._zk.ensure_path(self._chroot + ISR_CHANGES)

    async def _read_own_state(self, change: IsrChange, path: str) -> tuple[PartitionState, Stat]:
        node = await read_or_watch(self._zk, self._zk.get, path, None, linearizable=True)
        current = None
        if node is not None:
            current = decode_state(*change.which, node[0])
            if (current.leader, current.leader_epoch) == (change.leader, change.leader_epoch):
                return current, node[1]
        text = f"broker {change.leader} is not the leader of {change.which} in epoch {change.leader_epoch}"
        raise NotLeader(f"{text}; the current state is {current}", path=path)

    def _check_leader(self, change: IsrChange, epochs: Mapping[int, int], restarted: set[int]) -> None:
        leader, path = change.leader, self._chroot + broker_path(change.leader)
        if leader not in epochs:
            raise NotLeader(f"broker {leader} is not registered", path=path)
        if leader in restarted or change.broker_epochs.get(leader, epochs[leader]) != epochs[leader]:
            raise NotLeader(f"broker {leader} has restarted since it became the leader", path=path)

    async def _eligible(self, change: IsrChange, epochs: Mapping[int, int]) -> set[int]:
        """The brokers to add that are registered, in the reported epoch, and are not shutting down."""
        if not change.add:
            return set()
        requests = await read_or_watch(self._zk, self._zk.children, self._chroot + SHUTDOWNS, None) or []
        leaving = {name.partition("-")[0] for name in requests}
        return {
            broker
            for broker in change.add & epochs.keys()
            if change.broker_epochs.get(broker, epochs[broker]) == epochs[broker]
            if str(broker) not in leaving
        }

    async def _replicas(self, which: TopicPartition) -> Replicas:
        topic, number = which
        path = self._chroot + topic_path(topic)
        if (stat := await self._zk.exists(path)) is None:
            return ()
        version_key = version_without_data(stat, self._zk.session)
        async with self._records_lock:
            known_key, record = self._records.get(topic, (None, TopicRecord({})))
            if known_key != version_key:
                record = await self._read_record(topic, path)
        return record.replicas.get(number, ())

    async def _read_record(self, topic: str, path: str) -> TopicRecord:
        if (node := await read_or_watch(self._zk, self._zk.get, path, None)) is None:
            return TopicRecord({})
        record = decode_topic(topic, node[0])
        self._records[topic] = (version_without_data(node[1], self._zk.session), record)
        if len(self._records) > RECORDS_MAX:
            del self._records[next(iter(self._records))]
        return record
