"""`TopicOperations`, the methods of `Topics` with which an operator inspects and repairs a cluster.

`coord topics` calls them. They check their arguments, and leave the work to `inspection`, `move_plans`,
`plan_execution` and `unclean_election`. See docs/design/brokers.md.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import partial

from coord import Client, NoNode
from coord.client.retry import idempotent
from coord.internal.api.values import Duration
from coord.internal.guest.thread_group import computations
from coord.recipes.base.timeouts import WaitLimit
from coord.recipes.errors import BadRecord
from coord.recipes.kafka import move_plans, views
from coord.recipes.kafka.admin import unclean_election
from coord.recipes.kafka.admin.inspection import Inspector, targets_of
from coord.recipes.kafka.admin.plan_execution import PlanExecution
from coord.recipes.kafka.move_plans import Move
from coord.recipes.kafka.records import (
    PartitionState,
    Replicas,
    TopicPartition,
    check_int,
    check_topic,
    checked_replicas,
    topic_path,
)
from coord.recipes.kafka.reports import ClusterReport


class TopicOperations(ABC):
    zk: Client
    chroot: str

    @abstractmethod
    async def reassign(self, targets: Mapping[TopicPartition, Sequence[int]]) -> None: ...

    @property
    def _inspector(self) -> Inspector:
        return Inspector(self.zk, self.chroot)

    @idempotent()
    async def _kafka_is_controller(self) -> bool:
        return await self._inspector.kafka_is_controller()

    @idempotent()
    async def _racks(self) -> dict[int, str | None]:
        await self.zk.sync()
        return views.BrokerView(await views.read_brokers(self.zk, self.chroot)).racks

    async def describe(self, topics: Collection[str] | None = None) -> ClusterReport:
        """Report which partitions are offline, under-replicated, below their minimum, moving or damaged, for
        all topics if None.

        Raises `NoNode` if one of the `topics` does not exist.
        """
        if isinstance(topics, str):
            raise TypeError(f"describe() expects a list of topics, such as [{topics!r}], got a string")
        topics = None if topics is None else tuple(topics)  # it may be an iterator
        for topic in topics or ():
            check_topic(topic)
        return await self._report(topics)

    @idempotent()
    async def _report(self, topics: Collection[str] | None) -> ClusterReport:
        await self.zk.sync()
        return await self._inspector.report(topics)

    # -- plans ----------------------------------------------------------------------------------------

    async def plan_moves(
        self,
        *,
        drain: Collection[int] = (),
        fill: Collection[int] = (),
        topic: str | None = None,
        replication: int | None = None,
    ) -> list[Move]:
        """Plan the moves that take all replicas off the brokers in `drain`, which may be dead, and that give
        the brokers in `fill` their share of the replicas and preferred leaders. Alternatively, plan the moves
        that give `topic` the replication factor `replication`. Nothing is written: see `execute_plan`.

        A plan spreads each partition's replicas over racks, and starts from the targets of pending moves.
        Draining and filling keep the replication factors, and omit topics that are being deleted or have a
        damaged record. Raises ValueError if too few brokers are registered or the record of `topic` is
        damaged, and `NoNode` if `topic` does not exist or is being deleted.

        A dead broker's rack is unknown, so a new replica may share it. Filling skips the partitions that have
        a replica on a dead broker, unless that broker is drained.
        """
        drain = tuple(drain)  # it may be an iterator
        fill = tuple(fill)
        for broker in (*drain, *fill):
            check_int("a broker id", broker)
        racks = await self._racks()
        if topic is None and replication is None:
            compute = partial(move_plans.plan_moves, await self._targets(), racks, drain, fill)
        elif topic is None or replication is None or drain or fill:
            raise TypeError(
                "plan_moves() needs topic= and replication= together, and without drain= or fill="
            )
        else:
            check_int("the replication factor", replication, 1)
            in_sync = await self._in_sync_replicas(topic)
            compute = partial(move_plans.plan_replication, await self._targets(), racks, in_sync, replication)
        return await computations.run(compute)  # a large plan takes seconds

    async def _in_sync_replicas(self, topic: str) -> dict[TopicPartition, Replicas]:
        report = await self.describe([topic])
        if topic in report.view.damaged_topics:
            raise BadRecord(report.view.damaged_topics[topic])
        if topic in report.deleting:
            raise NoNode(f"the topic {topic} is being deleted", path=self.chroot + topic_path(topic))
        return {key: entry.state.isr if entry.state else () for key, entry in report.partitions.items()}

    @idempotent()
    async def _targets(self) -> dict[TopicPartition, Replicas]:
        inspector = self._inspector
        requested = await inspector.requested_moves()
        return targets_of(await inspector.movable_records(None), requested)

    async def execute_plan(
        self, moves: Iterable[Move], *, batch_size: int = 1000, timeout: Duration | None = None
    ) -> list[Move]:
        """Submit the moves of a plan, so that at most `batch_size` moves are pending at a time, or fewer if
        they do not fit into a znode. Returns when the last one is submitted; see `wait_for_moves`.
        Earlier moves count, too. Moves without a leader, or with a dead target, go last. Those that were in
        that state at the start count only while they copy. If a destination stops, the call waits for it.

        A move is skipped if its partition has been deleted or given other replicas since the plan was made.
        The result lists these moves. If the call is interrupted, the submitted moves continue, and a new plan
        contains the rest. Raises `trio.TooSlowError` after `timeout` seconds, and ValueError like `reassign`.
        """
        limit = WaitLimit.start(timeout)
        check_int("the batch size", batch_size, 1)
        checked = [
            Move(_checked_partition(key), tuple(current), checked_replicas(str(key), target))
            for key, current, target in moves
        ]
        return await PlanExecution(self.zk, self._inspector, self.reassign, checked, batch_size).run(limit)

    # -- elections ------------------------------------------------------------------------------------

    async def elect_unclean(
        self, partition: TopicPartition, broker: int | None = None, *, leader_epoch: int | None = None
    ) -> PartitionState:
        """Make an out-of-sync replica the leader of an offline partition, and return the new state. **The
        writes that this replica lacks are lost.** `broker` defaults to the registered replica that was last
        in sync, and among equals to the first one with the oldest disk.

        With `leader_epoch`, `broker` leads in that epoch, even if the partition has a leader or has lost its
        state. The broker need not be registered, and becomes a replica if it is none. Use this after a
        restore, with an epoch that is greater than any that a replica has seen. If `partition` is the
        topic's next partition, it is appended to the topic.

        Raises `NoNode` for any other unknown partition. Raises ValueError if the election is not needed or
        not possible, or if the controller is a real Kafka broker.
        """
        which = _checked_partition(partition)
        if broker is not None:
            check_int("a broker id", broker)
        if leader_epoch is not None:
            check_int("a leader epoch", leader_epoch)
            if broker is None:
                raise ValueError("an election with a leader epoch also needs the broker that is to lead")
        if await self._kafka_is_controller():
            raise ValueError(unclean_election.REFUSED_BY_KAFKA)
        election = unclean_election.UncleanElection(which, broker, leader_epoch)
        return await unclean_election.elect(self.zk, self.chroot, election)

    # -- waiting --------------------------------------------------------------------------------------

    async def wait_for_leaders(self, topic: str, *, timeout: Duration | None = None) -> None:
        """Wait until every partition of the topic has a leader that is registered.

        Raises `NoNode` if there is no such topic, ValueError if its record is damaged, and
        `trio.TooSlowError` after `timeout` seconds.
        """
        check_topic(topic)
        await self._inspector.wait_for_leaders(topic, WaitLimit.start(timeout))

    async def wait_for_moves(
        self, partitions: Collection[TopicPartition] | None = None, *, timeout: Duration | None = None
    ) -> None:
        """Wait until none of the `partitions` is moving, or no partition at all if None.

        Raises `trio.TooSlowError` after `timeout` seconds, which says what a move is waiting for.
        """
        selected = None if partitions is None else set(map(_checked_partition, partitions))
        await self._inspector.wait_for_moves(selected, WaitLimit.start(timeout))

    async def wait_for_deletion(self, topic: str, *, timeout: Duration | None = None) -> None:
        """Wait until the topic does not exist, so that its name can be used again.

        Raises `trio.TooSlowError` after `timeout` seconds.
        """
        check_topic(topic)
        await self._inspector.wait_for_deletion(topic, WaitLimit.start(timeout))


def _checked_partition(partition: TopicPartition) -> TopicPartition:
    topic, number = partition
    check_topic(topic)
    check_int("a partition number", number)
    return TopicPartition(topic, number)
