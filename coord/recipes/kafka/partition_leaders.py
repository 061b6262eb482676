"""The Kafka controller's writes to topics: leader elections, reassignments and topic deletion.

`partition_rules` decides what to write, and `controller` decides when.

- Every write is fenced by the controller's `Term`: it fails once another controller is elected.
- Partition states and assignments are written with compare-and-set. After a conflict or a lost reply, they
  are read and decided again.
- A state that a later controller has written is never overwritten, and ends our term with `ControllerMoved`.
- Transactions are limited in size. Only two changes must be atomic: the end of a reassignment, which changes
  the assignment and the state, and the deletion of a topic's root, config znode and deletion marker.
"""

from __future__ import annotations

import logging
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple, Protocol, TypeVar

from coord import BadVersion, Client, NodeExists, NoNode, NotEmpty, RequestTooLarge, Stat, read_or_watch
from coord.recipes.kafka.controller_term import Term
from coord.recipes.kafka.decision_log import Decision, log_decisions
from coord.recipes.kafka.partition_rules import (
    ClusterState,
    after_failure,
    begin_reassignment,
    decide_state,
    end_reassignment,
    restarted_replicas,
    target_of,
)
from coord.recipes.kafka.records import (
    TOPIC_CONFIGS,
    PartitionState,
    Replicas,
    TopicPartition,
    TopicRecord,
    deletion_marker_path,
    encode_state,
    encode_topic,
    partition_path,
    partitions_path,
    state_path,
    topic_path,
)
from coord.recipes.kafka.views import read_states
from coord.retry import Retry

T = TypeVar("T")

logger = logging.getLogger("recipes")

BATCH: Final = 100
"""How many partitions, or znodes, one transaction changes."""

CONFLICTS: Final = (BadVersion, NodeExists, NoNode, NotEmpty)


class TopicReader(Protocol):
    """The part of `Topics` that this module uses."""

    zk: Client
    chroot: str

    async def assignments(self) -> dict[TopicPartition, Replicas]: ...

    async def records(self) -> dict[str, tuple[TopicRecord, int]]: ...

    async def states(
        self, partitions: Iterable[TopicPartition]
    ) -> dict[TopicPartition, tuple[PartitionState | None, int]]: ...


class _Change(NamedTuple):
    key: TopicPartition
    state: PartitionState
    version: int
    """The version of the state's znode, or -1 if it is missing (which here does not mean "any version")."""
    is_final: bool = True
    """False if a restarted broker is first removed as if it had failed. The next pass decides again."""


async def elect_leaders(
    topics: TopicReader,
    term: Term,
    cluster: ClusterState,
    *,
    preferred: bool | Collection[TopicPartition] = True,
) -> dict[TopicPartition, PartitionState]:
    """Give every partition the leader that it should have, and return the states that changed.

    `preferred` says whether, or for which partitions, the preferred leader replaces a working leader.
    """
    changed: dict[TopicPartition, PartitionState] = {}
    unconfirmed: dict[TopicPartition, PartitionState] = {}  # the write conflicted, or its reply was lost
    batch = BATCH
    while True:
        term.ensure()
        replicas = await topics.assignments()
        states = await read_states(topics.zk, topics.chroot, replicas)
        for key, (state, _) in states.items():
            if state is not None and unconfirmed.get(key) == state:  # applied, and only the reply was lost
                changed[key] = state
        unconfirmed = {}
        changes = list(_changes(term, cluster, replicas, states, preferred))
        for chunk in batches(changes, batch):
            destination = unconfirmed
            with Retry(*CONFLICTS, new_session=False):  # suppresses conflicts and lost replies
                await _write(topics, term, chunk)
                destination = changed
                decisions = (Decision(key, states.get(key, (None,))[0], new) for key, new, _, _ in chunk)
                log_decisions(decisions, assume_in_sync=cluster.assume_in_sync)
            destination.update({change.key: change.state for change in chunk})
        if unconfirmed:
            batch = 1  # so that one conflict does not delay the other partitions
        elif all(change.is_final for change in changes):
            return changed


def _changes(
    term: Term,
    cluster: ClusterState,
    replicas: Mapping[TopicPartition, Replicas],
    states: Mapping[TopicPartition, tuple[PartitionState | None, Stat]],
    preferred: bool | Collection[TopicPartition],
) -> Iterator[_Change]:
    for key, ids in replicas.items():
        old, stat = states.get(key, (None, None))
        if stat is not None:
            if old is None:
                continue  # the state cannot be parsed, so it is not overwritten
            if old.controller_epoch > term.epoch:
                raise term.loss(f"{key} was updated by a newer controller (epoch {old.controller_epoch})")
            if failed := restarted_replicas(old, stat.mzxid, cluster.epochs):
                # No unclean election is needed: if the broker was the only one in sync, it is already back.
                interim = after_failure(ids, old, set(cluster.live) - failed, term.epoch)
                if interim is not old:
                    yield _Change(key, interim, stat.version, is_final=False)
                    continue
        may_prefer = preferred if isinstance(preferred, bool) else key in preferred
        new = decide_state(ids, old, cluster, term.epoch, preferred=may_prefer)
        if new is not None and new is not old:
            yield _Change(key, new, -1 if stat is None else stat.version)


def batches(items: Sequence[T], size: int) -> Iterator[Sequence[T]]:
    return (items[start : start + size] for start in range(0, len(items), size))


async def _write(topics: TopicReader, term: Term, changes: Sequence[_Change]) -> None:
    transaction = term.transaction()
    new_topics = {change.key.topic for change in changes if change.version < 0}
    existing = {
        topic: await _children(topics, topics.chroot + partitions_path(topic)) for topic in new_topics
    }
    for key, state, version, _ in changes:
        if version >= 0:
            transaction.set(topics.chroot + state_path(*key), encode_state(state), version=version)
            continue
        # The parents are created in the same transaction, so that nothing reappears below a deleted topic.
        if (known := existing[key.topic]) is None:
            known = existing[key.topic] = []
            transaction.create(topics.chroot + partitions_path(key.topic))
        if str(key.partition) not in known:
            transaction.create(topics.chroot + partition_path(*key))
        transaction.create(topics.chroot + state_path(*key), encode_state(state))
    await transaction.commit()


async def _children(topics: TopicReader, path: str) -> list[str] | None:
    return await read_or_watch(topics.zk, topics.zk.children, path, None)


# -- reassignments --------------------------------------------------------------------------------------


async def begin_reassignments(
    topics: TopicReader, term: Term, targets: Mapping[TopicPartition, Replicas]
) -> set[TopicPartition]:
    """Start reassigning partitions. Returns those that need no more work, because they have reached their
    target, do not exist or have an invalid target."""
    finished: set[TopicPartition] = set()
    records = await topics.records()
    changed: dict[str, TopicRecord] = {}
    for key, target in targets.items():
        topic, number = key
        record = changed[topic] if topic in changed else records.get(topic, (TopicRecord({}), -1))[0]
        if number not in record.replicas or not target or len(set(target)) < len(target):
            finished.add(key)
        elif target_of(record, number) != target:
            changed[topic] = begin_reassignment(record, number, target)
        elif number not in record.reassigning:
            finished.add(key)
    for topic, record in changed.items():
        transaction = term.transaction()
        transaction.set(topics.chroot + topic_path(topic), encode_topic(record), version=records[topic][1])
        try:
            await transaction.commit()
        except RequestTooLarge as error:  # every later controller would fail in the same way
            logger.warning("dropping the reassignment of the topic %s: %s", topic, error)
            finished.update(key for key in targets if key.topic == topic)
    return finished


async def end_reassignments(topics: TopicReader, term: Term, live: Collection[int]) -> None:
    """Complete the reassignments whose target replicas are all in sync. One transaction writes the new
    assignment, and removes the old replicas from the leadership and the in-sync replicas."""
    for topic, (record, version) in (await topics.records()).items():
        states = await topics.states(TopicPartition(topic, number) for number in sorted(record.reassigning))
        new, transaction, budget = record, term.transaction(), BATCH
        for key, (state, state_version) in states.items():
            if budget and state and (ended := end_reassignment(new, key.partition, state, live, term.epoch)):
                new, after = ended
                transaction.set(topics.chroot + state_path(*key), encode_state(after), version=state_version)
                budget -= 1  # the topic's write wakes the controller, which ends the other reassignments
        if new is not record:
            transaction.set(topics.chroot + topic_path(topic), encode_topic(new), version=version)
            await transaction.commit()


# -- deleting a topic -----------------------------------------------------------------------------------


async def delete_topic(topics: TopicReader, term: Term, topic: str) -> None:
    """Delete all znodes of a topic while its deletion marker exists. The marker is deleted last."""
    root, marker = topics.chroot + topic_path(topic), topics.chroot + deletion_marker_path(topic)
    config = f"{topics.chroot}{TOPIC_CONFIGS}/{topic}"
    while await topics.zk.exists(marker, linearizable=True) is not None:
        term.ensure()
        with Retry(*CONFLICTS, new_session=False):
            paths = [*await _subtree(topics, root), *await _subtree(topics, config)]
            last = [path for path in paths if path in (root, config)]
            for chunk in batches([path for path in paths if path not in last], BATCH):
                await _delete(term, marker, chunk)
            await _delete(term, marker, [*last, marker])


async def _delete(term: Term, marker: str, paths: Sequence[str]) -> None:
    transaction = term.transaction()
    transaction.check(marker)
    for path in paths:
        transaction.delete(path)
    await transaction.commit()


async def _subtree(topics: TopicReader, path: str) -> list[str]:
    """A znode and everything below it, children before their parents; empty if it does not exist."""
    if (names := await _children(topics, path)) is None:
        return []
    return [*[descendant for name in names for descendant in await _subtree(topics, f"{path}/{name}")], path]
