"""Decides how a cluster's metadata is recovered from its brokers' inventories. Sans-I/O.

docs/design/broker_data_safety.md gives the reasons.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain

from coord.recipes.errors import WrongCluster
from coord.recipes.kafka.admin.inventories import NO_EPOCH, Inventory, InventoryReplica
from coord.recipes.kafka.records import PartitionState, Replicas, TopicPartition, TopicRecord
from coord.recipes.kafka.reports import name_brokers, topics_command

_Logs = dict[int, InventoryReplica]
"""The logs of one partition, by broker."""

_LogsById = dict[str | None, dict[int, _Logs]]
"""The logs with one topic name, by topic ID and partition number."""


@dataclass
class Metadata:
    """What the server knows. The defaults describe an empty server."""

    chroot: str = ""
    cluster_id: str | None = None
    controller_epoch: int = 0
    registered: Collection[int] = ()
    subscribers: Collection[int] = ()
    deleting: Collection[str] = ()
    topics: dict[str, TopicRecord] = field(default_factory=dict)
    states: dict[TopicPartition, PartitionState | None] = field(default_factory=dict)
    """An invalid state is None."""
    damaged: dict[str, str] = field(default_factory=dict)
    deleted_ids: set[str] = field(default_factory=set)
    removal_epochs: dict[tuple[str | None, int], int] = field(default_factory=dict)
    """The highest epoch of the pending removals, by topic ID and partition number."""


@dataclass(frozen=True)
class RecoveryPlan:
    """The result of `Topics.recover`."""

    cluster_id: str
    sets_cluster_id: bool
    """Whether the cluster had no ID."""
    topics: dict[str, TopicRecord]
    """The records of the recovered topics."""
    states: dict[TopicPartition, PartitionState]
    """The states of the recovered partitions, including those that an earlier call has written."""
    recreated: set[TopicPartition]
    """The partitions that the metadata lacked."""
    skipped: dict[str, str]
    """The reason for each topic that is not recovered, or only in part."""


def plan_recovery(
    metadata: Metadata, inventories: Sequence[Inventory], brokers: Collection[int], lost: Collection[int]
) -> RecoveryPlan:
    """Raises ValueError or `WrongCluster` if the recovery is not safe."""
    if metadata.registered:
        raise ValueError(
            f"expected no registered broker, but found {name_brokers(sorted(metadata.registered))}: stop all "
            "brokers, wait until their sessions have ended, and write new inventories"
        )
    cluster_id = _common_cluster_id(metadata, inventories)
    _check_brokers(metadata, inventories, set(brokers), set(lost))
    logs: dict[str, _LogsById] = defaultdict(lambda: defaultdict(lambda: defaultdict(dict)))
    for inventory in inventories:
        for replica in inventory.replicas:
            logs[replica.topic][replica.topic_id][replica.partition][inventory.broker_id] = replica
    plan = RecoveryPlan(cluster_id, metadata.cluster_id is None, {}, {}, set(), {})
    planner = _Planner(plan, metadata, sorted(inventory.broker_id for inventory in inventories), sorted(lost))
    for topic in sorted({*logs, *metadata.topics, *metadata.damaged}):
        planner.add_topic(topic, logs[topic])
    return plan


def _common_cluster_id(metadata: Metadata, inventories: Sequence[Inventory]) -> str:
    if not inventories:
        raise ValueError("expected at least one inventory, got none")
    expected = metadata.cluster_id or inventories[0].cluster_id
    origin = "the server" if metadata.cluster_id else inventories[0].source
    for inventory in inventories:
        if inventory.cluster_id != expected:
            raise WrongCluster(
                f"{inventory.source}: expected the cluster ID {expected}, which {origin} has, got "
                f"{inventory.cluster_id}: {_cluster_id_remedy(metadata.chroot, inventories)}"
            )
    return expected


def _cluster_id_remedy(chroot: str, inventories: Sequence[Inventory]) -> str:
    cluster_id = inventories[0].cluster_id
    if any(inventory.cluster_id != cluster_id for inventory in inventories):
        return "the inventories belong to different clusters, so replace the files of the other cluster"
    command = topics_command(chroot, "cluster-id", "--force", operand=cluster_id)
    return (
        "check the files, the servers and the chroot. If they are right, the server has the wrong ID: run "
        f"`{command}`, and repeat the recovery"
    )


def _check_brokers(
    metadata: Metadata, inventories: Sequence[Inventory], brokers: set[int], lost: set[int]
) -> None:
    sources: dict[int, str] = {}
    for source, _, broker, _, _ in inventories:
        if broker in sources:
            raise ValueError(f"expected one inventory of broker {broker}, got {sources[broker]} and {source}")
        if broker in lost:
            raise ValueError(f"{source}: broker {broker} has an inventory, so do not declare it lost")
        if broker not in brokers:
            raise ValueError(
                f"{source}: expected one of the brokers {sorted(brokers)}, got {broker}: list all brokers"
            )
        sources[broker] = source
    known = brokers.union(metadata.subscribers)
    for record in metadata.topics.values():
        known.update(*record.replicas.values())
    if missing := sorted(known.difference(sources, lost)):
        raise ValueError(
            f"expected an inventory of every broker, but got none of {name_brokers(missing)}: add the "
            "missing files, or declare a broker lost (--lost) if its data is gone"
        )


@dataclass
class _Planner:
    plan: RecoveryPlan
    metadata: Metadata
    survivors: Sequence[int]
    lost: Sequence[int]

    def add_topic(self, topic: str, logs: _LogsById) -> None:
        record = self.metadata.topics.get(topic)
        ids = set(logs) - self.metadata.deleted_ids
        if record is not None:
            ids.add(record.topic_id)
        if reason := self._obstacle(topic, record, ids):
            self.plan.skipped[topic] = reason
            return
        (topic_id,) = ids
        record = record or TopicRecord({}, topic_id=topic_id)
        partitions = logs.get(topic_id, {})
        numbers = {*record.replicas, *partitions}
        if gaps := set(range(len(numbers))) - numbers:
            self.plan.skipped[topic] = (
                f"it has partition {max(numbers)}, but partition {min(gaps)} is missing"
            )
            return
        absent = [n for n in numbers.difference(partitions) if (topic, n) in self.metadata.states]
        if absent:
            self.plan.skipped[topic] = (
                f"no inventory has {len(absent)} of its {len(numbers)} partitions, such as "
                f"{topic}-{min(absent)}: they were deleted or lost, and keep their old states"
            )
        if partitions:
            self._add_partitions(topic, record, partitions)

    def _obstacle(self, topic: str, record: TopicRecord | None, ids: set[str | None]) -> str | None:
        if topic in self.metadata.damaged:
            return f"it has a damaged znode: {self.metadata.damaged[topic]}"
        if topic in self.metadata.deleting or (record is not None and not record.replicas):
            return "it is being deleted"
        if ids <= self.metadata.deleted_ids:
            return "a pending removal shows that it was deleted"
        if len(ids) > 1:
            recorded = "" if record is None else f", and its record has {record.topic_id}"
            return f"it has several IDs ({', '.join(sorted(map(str, ids)))}){recorded}"
        return None

    def _add_partitions(self, topic: str, record: TopicRecord, partitions: Mapping[int, _Logs]) -> None:
        replicas = dict(record.replicas)
        adding = dict(record.adding)
        removing = dict(record.removing)
        factor = len(record.target(min(record.replicas))) if record.replicas else 0
        for number, logs in sorted(partitions.items()):
            key = TopicPartition(topic, number)
            turn = len(self.plan.states)
            recorded = record.replicas.get(number, ())
            ranking = _rank(logs, recorded, turn)
            if not recorded:
                self.plan.recreated.add(key)
                candidates = chain(ranking, _rotated(self.survivors, turn), self.lost)
                replicas[number] = first_distinct(candidates, factor or len(ranking))
            elif ranking[0] not in recorded:
                target = sorted(record.target(number), key=lambda broker: broker in self.lost)
                replicas[number] = first_distinct([*ranking, *target], len(target))
                adding.pop(number, None)
                removing.pop(number, None)
            self.plan.states[key] = self._state(key, logs, ranking[0])
        self.plan.topics[topic] = TopicRecord(replicas, adding, removing, record.topic_id)

    def _state(self, key: TopicPartition, logs: _Logs, leader: int) -> PartitionState:
        removed_in = self.metadata.removal_epochs.get((logs[leader].topic_id, key.partition), NO_EPOCH)
        epoch = max(removed_in, *(log.leader_epoch for log in logs.values())) + 1
        if (old := self.metadata.states.get(key)) is not None:
            is_elected = (old.leader, old.isr) == (leader, (leader,))
            epoch = max(epoch, old.leader_epoch if is_elected else old.leader_epoch + 1)
        return PartitionState(leader, epoch, self.metadata.controller_epoch, (leader,))


def _rank(logs: _Logs, recorded: Replicas, turn: int) -> list[int]:
    """The brokers that have a log, with the most complete log first."""
    preference = dict.fromkeys(chain(recorded, _rotated(sorted(logs), turn)))
    holders = [broker for broker in preference if broker in logs]
    return sorted(holders, key=lambda broker: (-logs[broker].last_entry_epoch, -logs[broker].length))


def _rotated(brokers: Sequence[int], turn: int) -> Iterable[int]:
    return (brokers[(turn + offset) % len(brokers)] for offset in range(len(brokers)))


def first_distinct(brokers: Iterable[int], count: int) -> Replicas:
    """The first `count` different brokers, and at least one."""
    chosen: dict[int, None] = {}
    for broker in brokers:
        chosen[broker] = None
        if len(chosen) >= count:
            break
    return tuple(chosen)
