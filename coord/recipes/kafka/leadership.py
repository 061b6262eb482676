"""Runs a function for each partition that a broker leads. This implements `BrokerRegistry.run_leader`.

docs/design/partition_leadership.md defines the guarantees, and `kafka.partition_grant` has the grant.

- All functions run inside one session guard, which is also lost when the registration ends.
- Each guard gets a new view of the topics, so no function starts from a state that was read before an outage.
- A state counts only if it was written after the registration, because a restarted broker may have no data.
- A partition has one task, so the function for a new leader epoch starts after the previous one has ended.
"""

from __future__ import annotations

import logging
from collections import defaultdict
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Final, NoReturn, Protocol

import trio
from trio_util import AsyncBool

from coord import Client, Guard, Loss, NoNode, NotReadOnly, Resynced, SessionExpired, Stat
from coord.recipes.base.background_task import unwrap_group
from coord.recipes.base.grant import SHUTDOWN, OwnZnode, confirmed_guard
from coord.recipes.base.timeouts import LongWait
from coord.recipes.caches.cache import Cache
from coord.recipes.errors import LeadershipLost, NotLeader
from coord.recipes.kafka.partition_grant import GuardedBroker, PartitionGrant, StoredState
from coord.recipes.kafka.records import (
    TOPICS,
    PartitionState,
    TopicPartition,
    broker_path,
    decode_state,
    decode_topic,
    topic_path,
)
from coord.recipes.kafka.views import decode_or_none
from coord.retry import Retry

logger = logging.getLogger("recipes")

LeaderFunction = Callable[[TopicPartition, PartitionGrant], Awaitable[object]]

STATES_PER_CHECKPOINT: Final = 250
"""After this many changed states, other tasks may run."""


class Registration(Protocol):
    """The part of `brokers.Registration` that this module uses."""

    id: int
    present: AsyncBool

    @property
    def epoch(self) -> int: ...


async def lead_partitions(zk: Client, chroot: str, me: Registration, fn: LeaderFunction) -> NoReturn:
    """Run `fn` for each partition that the broker leads, in this registration and in later ones."""
    while True:
        registration = await _wait_until_registered(zk, chroot + broker_path(me.id), me)
        with await confirmed_guard(zk, Loss.DEADLINE) as guard:
            if guard.lost or zk.session.id != registration.session_id:
                continue
            try:
                await _lead_while_guarded(GuardedBroker(zk, chroot, me.id, registration, guard), me, fn)
            except SessionExpired:
                if not guard.lost:
                    raise


async def _wait_until_registered(zk: Client, path: str, me: Registration) -> OwnZnode:
    """Return the registration's znode once a linearizable read has found it in the current session."""
    long_wait = LongWait(f"the registration {path}, without which the broker leads no partition")
    while True:
        await long_wait.wait(partial(me.present.wait_value, True))
        epoch = me.epoch
        with Retry(NotReadOnly):
            stat = await zk.exists(path, linearizable=True)
            if stat is not None and (stat.czxid, stat.ephemeral_owner) == (epoch, zk.session.id):
                return OwnZnode(path, epoch, stat.ephemeral_owner)
            await _wait_until_absent(me, epoch)


async def _wait_until_absent(me: Registration, epoch: int) -> None:
    if me.epoch == epoch:
        await me.present.wait_value(False)


async def _lead_while_guarded(broker: GuardedBroker, me: Registration, fn: LeaderFunction) -> NoReturn:
    try:
        async with trio.open_nursery() as nursery:
            partitions = _LedPartitions(broker, fn, nursery)
            broker.guard.call_when_lost(partitions.lose_all)
            nursery.start_soon(_lose_when_absent, me, broker.registration.czxid, broker.guard)
            nursery.start_soon(partitions.log_if_idle)
            await _follow_states(broker, partitions)
    except BaseExceptionGroup as group:
        failure = unwrap_group(group)
    raise failure  # outside the `except` clause, to preserve its exception chain


async def _lose_when_absent(me: Registration, epoch: int, guard: Guard) -> None:
    await _wait_until_absent(me, epoch)
    guard.lose("the broker's registration has ended")


async def _follow_states(broker: GuardedBroker, partitions: _LedPartitions) -> NoReturn:
    root = broker.chroot + TOPICS
    async with Cache(broker.zk, root) as tree, tree.events() as events:

        def update(path: str) -> None:
            parts = path[len(root) :].split("/")
            if len(parts) == 5 and parts[4] == "state":
                partition, node = TopicPartition(parts[1], int(parts[3])), tree.get(path)
                stored = (
                    None if node is None else (decode_or_none(decode_state, *partition, node.data), node.stat)
                )
                partitions.update(partition, stored)

        for number, path in enumerate(tree.snapshot(), 1):
            update(path)
            if number % STATES_PER_CHECKPOINT == 0:
                await trio.lowlevel.checkpoint()
        while True:
            if not isinstance(event := await events.receive(), Resynced):
                update(event.path)


@dataclass(slots=True)
class _Epoch:
    """A leader epoch in which the broker leads a partition, with its latest state."""

    state: PartitionState
    stat: Stat
    has_begun: bool = False
    """Whether a task has taken this epoch, which happens only once."""

    def continues_with(self, state: PartitionState, stat: Stat) -> bool:
        return (stat.czxid, state.leader_epoch) == (self.stat.czxid, self.state.leader_epoch)


class _LedPartitions:
    """The partitions that the broker leads, and a task for each one whose function runs or is stopping."""

    def __init__(self, broker: GuardedBroker, fn: LeaderFunction, nursery: trio.Nursery) -> None:
        self._broker = broker
        self._fn = fn
        self._nursery = nursery
        self._topics = defaultdict[str, _TopicIdentity](_TopicIdentity)
        self._epochs: dict[TopicPartition, _Epoch] = {}
        self._grants: dict[TopicPartition, PartitionGrant] = {}
        self._with_task: set[TopicPartition] = set()
        self._has_led = trio.Event()

    def update(self, partition: TopicPartition, stored: StoredState | None) -> None:
        """Stop or start the partition's function, given its latest state (None if it was deleted)."""
        if (grant := self._grants.get(partition)) is not None:
            grant.check_state(stored)
        state, stat = stored or (None, None)
        if state is None or stat is None or state.leader != self._broker.id:
            self._epochs.pop(partition, None)
        elif stat.mzxid < self._broker.registration.czxid:
            pass  # it names an earlier registration of this broker, so the controller will replace it
        elif (epoch := self._epochs.get(partition)) is not None and epoch.continues_with(state, stat):
            epoch.state, epoch.stat = state, stat
        else:
            self._epochs[partition] = _Epoch(state, stat)
            self._has_led.set()
            if partition not in self._with_task:
                self._with_task.add(partition)
                self._nursery.start_soon(self._lead, partition)

    async def log_if_idle(self) -> None:
        what = f"the controller to make the broker {self._broker.registration.path} a partition's leader"
        await LongWait(what, expected=True).wait(self._has_led.wait)

    def lose_all(self) -> None:
        """Report the loss of the session guard to the grants, and log it once for all of them."""
        reason = self._broker.guard.reason
        if self._epochs and reason != SHUTDOWN:
            message = "broker %d has stopped leading its partitions (%d): %s (znode %s)"
            logger.warning(
                message, self._broker.id, len(self._epochs), reason, self._broker.registration.path
            )
        for grant in self._grants.values():
            grant.nested_guard.lose(reason)

    async def _lead(self, partition: TopicPartition) -> None:
        while (epoch := self._epochs.get(partition)) is not None and not epoch.has_begun:
            epoch.has_begun = True
            topic = self._topics[partition.topic]
            await topic.refresh(self._broker, partition.topic, epoch.stat.czxid)
            if topic.contains(epoch.stat.czxid) and self._epochs.get(partition) is epoch:
                grant = PartitionGrant(self._broker, partition, topic.id, epoch.state, epoch.stat)
                await self._hold(partition, grant)
        self._with_task.remove(partition)

    async def _hold(self, partition: TopicPartition, grant: PartitionGrant) -> None:
        """Run the function, and return when the grant is lost."""
        self._grants[partition] = grant
        try:
            with grant.nested_guard:
                if not grant.lost:
                    await self._call(partition, grant)
                    await trio.sleep_forever()
        finally:
            del self._grants[partition]
            grant.end()

    async def _call(self, partition: TopicPartition, grant: PartitionGrant) -> None:
        """Call the function, and suppress the errors that only report the loss of its grant."""

        def reports_loss(error: BaseException) -> bool:
            is_own_loss = isinstance(error, LeadershipLost) and error.path == grant.path
            return is_own_loss or isinstance(error, NotLeader | SessionExpired | trio.Cancelled)

        try:
            await self._fn(partition, grant)
        except (LeadershipLost, NotLeader, SessionExpired, BaseExceptionGroup) as error:
            _, others = BaseExceptionGroup("", [error]).split(reports_loss)
            if others is not None:
                raise
            with suppress(LeadershipLost):
                await grant.verify()  # the function may know about the loss before the view does
            if not grant.lost:
                raise


@dataclass(slots=True)
class _TopicIdentity:
    """The id of the topic that had a certain name from the zxid `created` through the zxid `confirmed`.

    A view reads znodes at different times. After a topic was recreated, it can briefly have the record of one
    topic and a state of the other, so the id is not taken from the view.
    """

    id: str | None = None
    created: int = 0
    confirmed: int = 0
    lock: trio.Lock = field(default_factory=trio.Lock)

    def contains(self, czxid: int) -> bool:
        """Whether the state that was created at `czxid` belongs to this topic."""
        return self.created <= czxid <= self.confirmed

    async def refresh(self, broker: GuardedBroker, name: str, czxid: int) -> None:
        """Read the topic's znode, unless this was done after `czxid`. Its data is read only once."""
        if czxid <= self.confirmed:
            return
        path = broker.chroot + topic_path(name)
        async with self.lock:
            if czxid <= self.confirmed:
                return
            seen = max(czxid, broker.zk.session.last_zxid)  # no later read returns an older state
            with suppress(NoNode):
                stat = await broker.zk.exists(path)
                if stat is None or stat.czxid != self.created:
                    data, stat = await broker.zk.get(path)
                    record = decode_or_none(decode_topic, name, data)
                    self.id = None if record is None else record.topic_id
                    self.created = stat.czxid
                self.confirmed = seen
