"""`PartitionGrant`: a broker's leadership of one partition in one leader epoch, and its fenced transactions.

`kafka.leadership` creates the grants. docs/design/partition_leadership.md defines their guarantees.

Unlike other grants, this one is backed by a persistent znode: the partition's state, which the controller
writes. The leader's own changes to the ISR also write that znode, but do not end the grant.
"""

from __future__ import annotations

import logging
from dataclasses import dataclass
from typing import Final

from coord import BadVersion, Client, Guard, NoNode, Stat, read_or_watch
from coord.proxy_markers import internal_members
from coord.recipes.base.fence import CollectedWrites
from coord.recipes.base.grant import Grant, OwnZnode
from coord.recipes.base.nested_guard import NestedGuard
from coord.recipes.errors import LeadershipLost
from coord.recipes.kafka.records import (
    NO_LEADER,
    TOPICS,
    PartitionState,
    TopicPartition,
    decode_state,
    state_path,
)
from coord.recipes.kafka.views import decode_or_none

logger = logging.getLogger("recipes")

StoredState = tuple[PartitionState | None, Stat]
"""A partition's state (None if it cannot be parsed), and the Stat of its znode."""


@dataclass(frozen=True, slots=True)
class GuardedBroker:
    """A registered broker, and the session guard that all its grants share."""

    zk: Client
    chroot: str
    id: int
    registration: OwnZnode
    guard: Guard


@internal_members("check_state", "nested_guard")
class PartitionGrant(Grant):
    """The leadership of one partition in one leader epoch. Its loss raises `LeadershipLost`.

    `token` is the zxid that wrote the partition's state. Unlike `leader_epoch`, it keeps increasing when a
    topic is deleted and created again.
    """

    def __init__(
        self,
        broker: GuardedBroker,
        partition: TopicPartition,
        topic_id: str | None,
        state: PartitionState,
        stat: Stat,
    ) -> None:
        path = broker.chroot + state_path(*partition)
        znode = OwnZnode(path, stat.czxid, broker.registration.session_id, token=stat.mzxid)
        what = f"leadership of {partition} in epoch {state.leader_epoch}"
        self.nested_guard: Final = NestedGuard(broker.guard)
        super().__init__(broker.zk, znode, self.nested_guard, LeadershipLost, what)
        self.leader_epoch: Final = state.leader_epoch
        """The partition's leader epoch. Followers must reject a leader with an earlier one."""
        self.topic_id: Final = topic_id
        """Distinguishes the topic from earlier ones with its name. None if an old tool created it."""
        self.isr: Final = state.isr
        """The in-sync replicas when the grant began. In this epoch, only the leader changes them."""
        self._broker = broker
        self._partition = partition

    def transaction(self) -> CollectedWrites:
        """Return a transaction that the server applies only while the partition is in this leader epoch.
        Otherwise it raises `LeadershipLost`."""
        return _LeaderTransaction(self)

    def check_state(self, stored: StoredState | None) -> None:
        """Mark the grant as lost unless `stored`, the partition's latest state, still backs it."""
        if stored is None or stored[1].czxid != self._czxid:
            self._mark_lost("the topic was deleted")
        elif (state := stored[0]) is None:
            self._mark_lost("the partition's state is invalid")
        elif (state.leader, state.leader_epoch) != (self._broker.id, self.leader_epoch):
            leader = "no broker" if state.leader == NO_LEADER else f"broker {state.leader}"
            self._mark_lost(f"{leader} leads in epoch {state.leader_epoch}")

    async def _verify_znode(self) -> None:
        registration = self._broker.registration
        stat = await self._client.exists(registration.path, linearizable=True)
        if stat is None or stat.czxid != registration.czxid:
            raise self._mark_lost("the broker's registration has ended")
        await self._read_state_version()

    async def _read_state_version(self) -> int:
        """Return the version of the state's znode. Raises `LeadershipLost` if it has another epoch."""
        node = await read_or_watch(self._client, self._client.get, self.path, None)
        if node is None:
            raise self._mark_lost("the topic was deleted")
        data, stat = node
        self.check_state((decode_or_none(decode_state, *self._partition, data), stat))
        self.ensure()
        return stat.version

    def _log_loss(self) -> None:
        """Leadership moves in normal operation. `kafka.leadership` warns once if all grants are lost."""
        logger.debug("%s", self.loss())


class _LeaderTransaction(CollectedWrites):
    """A transaction that checks the version of the partition's state, which it reads first."""

    def __init__(self, grant: PartitionGrant) -> None:
        super().__init__()
        self._grant = grant

    async def commit(self) -> list[str | Stat | None]:
        """Apply all operations or none. Raises `LeadershipLost` if the leader epoch has ended, and otherwise
        the error of the operation that failed."""
        if self.done:
            raise RuntimeError("the transaction was already committed: create a new one")
        self.done = True
        while True:
            fences = await self._read_fences()
            transaction = self._grant._client.transaction()
            for path, version in fences.items():
                transaction.check(path, version)
            for write in self._writes:
                write(transaction)
            try:
                results = await transaction.commit()
            except (NoNode, BadVersion) as error:
                if not any(
                    isinstance(result, NoNode | BadVersion) for result in error.results[: len(fences)]
                ):
                    raise
            else:
                self.results = results[len(fences) :]
                return self.results

    async def _read_fences(self) -> dict[str, int]:
        """Return the versions that the transaction must check, by path.

        The versions of a recreated state repeat, so the controller increments the version of
        `/brokers/topics` when it deletes a topic. That version must be read before the state.
        """
        grant = self._grant
        grant.ensure()
        topics_path = grant._broker.chroot + TOPICS
        topics = await grant._client.exists(topics_path)
        if topics is None:
            raise grant._mark_lost("the topic was deleted")
        return {topics_path: topics.version, grant.path: await grant._read_state_version()}
