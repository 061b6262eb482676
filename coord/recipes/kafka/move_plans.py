"""Plans the moves that drain brokers, fill new ones or change a replication factor. Sans-I/O.

A broker's *load* is the number of its replicas, and one without a rack counts as a rack of its own. Equal
arguments give equal plans, so a plan that was printed can be computed again to execute it.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Hashable, Iterator, Mapping
from functools import partial
from itertools import chain, tee
from typing import Final, NamedTuple

from coord.recipes.kafka.admin.leader_balance import LeaderBalance
from coord.recipes.kafka.records import Replicas, TopicPartition

_GOLDEN_RATIO: Final = (1 + 5**0.5) / 2


class Move(NamedTuple):
    """One entry of a plan: `partition` moves from the brokers in `current` to those in `target`."""

    partition: TopicPartition
    current: Replicas
    """The replicas when the plan was made, or the target of the move that was pending then."""
    target: Replicas


def plan_moves(
    targets: Mapping[TopicPartition, Replicas],
    racks: Mapping[int, str | None],
    drain: Collection[int] = (),
    fill: Collection[int] = (),
) -> list[Move]:
    """Return the moves that empty the brokers in `drain` and give those in `fill` their share, sorted.

    `targets` has the replicas of every partition after its pending move, and `racks` has the rack of every
    registered broker. Raises ValueError if there is no such plan.
    """
    if both := sorted(set(drain) & set(fill)):
        raise ValueError(f"a broker can be either drained or filled, but {both} are in both lists")
    if unknown := sorted(set(fill) - racks.keys()):
        raise ValueError(f"only the registered brokers {sorted(racks)} can be filled, got {unknown}")
    planner = _Planner(targets, racks, frozenset(drain))
    planner.drain()
    if fill:
        planner.fill(frozenset(fill))
        planner.balance_leaders()
    return planner.moves()


def plan_replication(
    targets: Mapping[TopicPartition, Replicas],
    racks: Mapping[int, str | None],
    in_sync: Mapping[TopicPartition, Replicas],
    replication: int,
) -> list[Move]:
    """Like `plan_moves`, but give `replication` replicas to each partition whose ISR is in `in_sync`."""
    planner = _Planner(targets, racks, frozenset())
    planner.set_replication(in_sync, replication)
    return planner.moves()


def _scattered(index: int) -> float:
    """A sort key that separates adjacent partitions, which tend to share their topic and their brokers."""
    return index * _GOLDEN_RATIO % 1


class _Planner:
    """Replaces one replica at a time. Partitions are identified by their index in sorted order."""

    def __init__(
        self,
        targets: Mapping[TopicPartition, Replicas],
        racks: Mapping[int, str | None],
        drained: frozenset[int],
    ) -> None:
        self._keys = sorted(targets)
        self._current = [targets[key] for key in self._keys]
        self._planned = self._current.copy()
        self._drained = drained
        self._destinations = sorted(racks.keys() - drained)
        self._load = Counter(chain.from_iterable(self._current))
        # A broker whose rack is unknown counts as a rack of its own.
        self._rack: dict[int, Hashable] = {
            broker: racks.get(broker) or broker for broker in {*self._load, *racks}
        }

    def moves(self) -> list[Move]:
        entries = zip(self._keys, self._current, self._planned, strict=True)
        return [Move(key, current, target) for key, current, target in entries if target != current]

    def _replace(self, index: int, old: int, new: int) -> None:
        self._planned[index] = tuple(new if broker == old else broker for broker in self._planned[index])
        self._load[old] -= 1
        self._load[new] += 1

    # -- draining ---------------------------------------------------------------------------------------

    def drain(self) -> None:
        # Preferred leaders are replaced first, so that they are spread as evenly as the replicas.
        departures = sorted(
            (position > 0, _scattered(index), index, broker)
            for index, replicas in enumerate(self._planned)
            if not self._drained.isdisjoint(replicas)
            for position, broker in enumerate(replicas)
            if broker in self._drained
        )
        for _, _, index, broker in departures:
            self._replace(index, broker, self._best_destination(index, len(self._planned[index])))

    def _best_destination(self, index: int, replication: int) -> int:
        """The broker with the lowest load, in the racks that have the fewest replicas of the partition."""
        replicas = self._planned[index]
        used = [self._rack[broker] for broker in replicas if broker not in self._drained]
        self._destinations.sort(key=self._load.__getitem__)
        for broker in self._destinations:
            if self._rack[broker] not in used:
                return broker
        free = [broker for broker in self._destinations if broker not in replicas]
        if not free:
            noun = "replica" if replication == 1 else "replicas"
            raise ValueError(
                f"{self._keys[index]} needs {replication} {noun}, but the only registered brokers that "
                f"are not drained are {sorted(self._destinations)}: start another broker first"
            )
        return min(free, key=lambda broker: used.count(self._rack[broker]))

    # -- changing the replication factor ----------------------------------------------------------------

    def set_replication(self, in_sync: Mapping[TopicPartition, Replicas], replication: int) -> None:
        for index, key in enumerate(self._keys):
            if key not in in_sync:
                continue
            while len(self._planned[index]) < replication:
                new = self._best_destination(index, replication)
                self._planned[index] += (new,)
                self._load[new] += 1
            while len(self._planned[index]) > replication:
                old = self._replica_to_drop(self._planned[index], in_sync[key])
                self._planned[index] = tuple(broker for broker in self._planned[index] if broker != old)
                self._load[old] -= 1

    def _replica_to_drop(self, replicas: Replicas, isr: Replicas) -> int:
        used = [self._rack[broker] for broker in replicas]
        return max(
            replicas,
            key=lambda broker: (
                broker not in isr,
                broker not in self._destinations,
                used.count(self._rack[broker]),
                broker != replicas[0],
                self._load[broker],
            ),
        )

    # -- filling ----------------------------------------------------------------------------------------

    def fill(self, filled: frozenset[int]) -> None:
        """Move replicas to the emptiest of the `filled` brokers, until none of them can take another."""
        untried = self._candidates(filled)
        while untried:
            new = min(untried, key=self._load.__getitem__)
            if not self._take_replica(new, untried[new]):
                del untried[new]

    def balance_leaders(self) -> None:
        movable = {index: self._planned[index] for index in self._movable_indexes()}
        counts = Counter(replicas[0] for replicas in self._planned if replicas)
        for index, replicas in LeaderBalance(movable, counts).balanced().items():
            self._planned[index] = replicas

    def _candidates(self, filled: frozenset[int]) -> dict[int, dict[int, Iterator[int]]]:
        """For each filled broker, the partitions that it might take from each other broker. The brokers of
        one rack share the search, which takes most of the time."""
        partitions = self._movable_partitions()
        candidates: dict[int, dict[int, Iterator[int]]] = {new: {} for new in sorted(filled)}
        for rack in {self._rack[new] for new in filled}:
            members = [new for new in candidates if self._rack[new] == rack]
            for old in sorted(partitions.keys() - filled):
                search = filter(partial(self._keeps_spread, old, rack), partitions[old])
                for new, copy in zip(members, tee(search, len(members)), strict=True):
                    candidates[new][old] = copy
        return candidates

    def _movable_indexes(self) -> Iterator[int]:
        """All partitions except those whose move would wait for an unregistered broker."""
        registered = frozenset(self._destinations)
        for index in sorted(range(len(self._planned)), key=_scattered):
            if self._planned[index] and registered.issuperset(self._planned[index]):
                yield index

    def _movable_partitions(self) -> dict[int, list[int]]:
        """The movable partitions of each broker."""
        partitions = defaultdict(list)
        for index in self._movable_indexes():
            for broker in self._planned[index]:
                partitions[broker].append(index)
        return partitions

    def _take_replica(self, new: int, untried: dict[int, Iterator[int]]) -> bool:
        """Move a replica to `new` from the fullest broker that can give one. Return whether there was one."""
        while untried:
            old = max(untried, key=self._load.__getitem__)
            if self._load[old] <= self._load[new] + 1:
                break
            for index in untried[old]:
                replicas = self._planned[index]
                if (
                    old in replicas
                    and new not in replicas
                    and self._keeps_spread(old, self._rack[new], index)
                ):
                    self._replace(index, old, new)
                    return True
            del untried[old]
        return False

    def _keeps_spread(self, old: int, rack: Hashable, index: int) -> bool:
        """Whether moving the replica on `old` into `rack` spreads the partition at least as evenly as now."""
        old_rack = self._rack[old]
        if old_rack == rack:
            return True
        used = [self._rack[broker] for broker in self._planned[index]]
        return used.count(rack) < used.count(old_rack)
