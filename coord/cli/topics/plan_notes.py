"""Explains a plan of `coord topics plan`: what it cannot know, what it skips, and why it is empty."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass

from coord.cli.topics.results import id_list
from coord.recipes import Move, TopicPartition
from coord.recipes.kafka.records import Replicas
from coord.recipes.kafka.reports import name_brokers
from coord.tools.formats import counted


@dataclass(frozen=True)
class PlanNotes:
    moves: Sequence[Move]
    racks: Mapping[int, str | None]
    """The racks of the registered brokers."""

    def for_replication(self, topic: str, replication: int) -> Iterator[str]:
        yield from self._dead_targets("Make a plan with")
        yield from self._targets_without_a_rack()
        if not self.moves:
            yield (
                f"there is nothing to move: the replication factor of {topic} is already {replication}, "
                "or will be when its pending moves end"
            )

    def for_brokers(
        self,
        drain: Collection[int],
        fill: Collection[int],
        targets: Mapping[TopicPartition, Replicas],
        deleting: Collection[str],
    ) -> Iterator[str]:
        """`targets` has the replicas of every partition after its pending move."""
        yield from self._dead_targets("Add")
        yield from self._targets_without_a_rack()
        affected = {key.topic for key, ids in targets.items() if fill or not set(drain).isdisjoint(ids)}
        for topic in sorted(affected.intersection(deleting)):
            yield f"the plan skips the topic {topic}, because it is being deleted"
        movable = {key: ids for key, ids in targets.items() if key.topic not in deleting}
        if empty := sorted(set(drain).difference(*movable.values())):
            yield (
                f"there is nothing to drain from {name_brokers(empty)}: the plan found no replica there, "
                "other than those that pending moves or deletions will remove"
            )
        if fill:
            yield from self._limits_of_filling(drain, fill, movable)

    def _dead_targets(self, advice: str) -> Iterator[str]:
        dead = sorted({broker for move in self.moves for broker in move.target}.difference(self.racks))
        if not dead:
            return
        yield (
            f"warning: some of these moves cannot end until the dead {name_brokers(dead)} can catch up. "
            f"{advice} --drain {id_list(dead)} if that will not happen."
        )
        if any(self.racks.values()):
            yield (
                f"warning: the plan does not know the rack of the dead {name_brokers(dead)}, so it may put "
                "two replicas of a partition into one rack. To avoid that, plan when all brokers are running."
            )

    def _targets_without_a_rack(self) -> Iterator[str]:
        targets = {broker for move in self.moves for broker in move.target}
        unknown = sorted(broker for broker, rack in self.racks.items() if broker in targets and not rack)
        if unknown and any(self.racks.values()):
            yield (
                f"warning: the plan does not know the rack of the {name_brokers(unknown)}, so it may put two "
                "replicas of a partition into one rack. To avoid that, register every broker with its rack."
            )

    def _limits_of_filling(
        self, drain: Collection[int], fill: Collection[int], targets: Mapping[TopicPartition, Replicas]
    ) -> Iterator[str]:
        usable = {*self.racks, *drain}
        skipped = [ids for ids in targets.values() if not usable.issuperset(ids)]
        if skipped:
            dead = sorted(set().union(*skipped) - usable)
            yield (
                f"warning: filling skips {counted(len(skipped), 'partition')} with a replica on the dead "
                f"{name_brokers(dead)}, because such a move could not end. Start the missing brokers, or add "
                f"--drain {id_list(dead)}."
            )
            return
        receivers = {broker for move in self.moves for broker in move.target if broker not in move.current}
        if unfilled := sorted(set(fill) - receivers):
            unless = ", without spreading a partition over fewer racks" if any(self.racks.values()) else ""
            yield (
                f"the plan moves no replica to {name_brokers(unfilled)}: after the pending moves, no other "
                f"broker has a surplus to give{unless}"
            )
