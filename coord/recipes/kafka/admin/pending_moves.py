"""Follows the moves in the reassignment request for `plan_execution`, and finds the blocked and idle ones.

Blocked moves stay in the request, so their number grows with a plan. Their states are therefore watched, and
a state is read again only after it has changed. Everything that is cached here has been read with the watch.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from coord import Watch, WatchEvent
from coord.recipes.kafka.admin.inspection import Inspector
from coord.recipes.kafka.records import PartitionState, Replicas, TopicPartition

Targets = Mapping[TopicPartition, Replicas]
States = Mapping[TopicPartition, PartitionState | None]


def blocked_moves(targets: Targets, states: States, live: frozenset[int]) -> set[TopicPartition]:
    """The moves that have a dead target, or no live in-sync replica that leads or is about to lead."""
    return {
        key
        for key, ids in targets.items()
        if not live.issuperset(ids) or not _live_isr(states.get(key), live)
    }


def copying_moves(targets: Targets, states: States, live: frozenset[int]) -> set[TopicPartition]:
    """The moves that have a live in-sync replica to copy from, and a live target outside the ISR."""
    return {
        key
        for key, ids in targets.items()
        if (isr := _live_isr(states.get(key), live)) and live.intersection(ids) - isr
    }


def _live_isr(state: PartitionState | None, live: frozenset[int]) -> frozenset[int]:
    return frozenset() if state is None else live.intersection(state.isr)


class PendingMoves:
    """After an error, such as the end of the session, create a new object with a new `watch`."""

    def __init__(self, inspector: Inspector, watch: Watch) -> None:
        self._inspector = inspector
        self._watch = watch
        self._is_outdated = True  # whether the request or the brokers may have changed
        self._watched_states: dict[TopicPartition, PartitionState | None] = {}
        self._partitions_by_path: dict[str, TopicPartition] = {}
        self.requested: Targets = {}
        self.live: frozenset[int] = frozenset()
        self.blocked: set[TopicPartition] = set()
        self.idle: set[TopicPartition] = set()

    async def wait(self) -> None:
        """Wait for a change of the request, the brokers, or the state of a blocked move."""
        self._invalidate(await self._watch.wait())

    def _invalidate(self, event: WatchEvent) -> None:
        key = self._partitions_by_path.pop(event.path, None)
        if key is None:
            self._is_outdated = True
        else:
            del self._watched_states[key]

    async def refresh(self) -> None:
        """Update the attributes with the changes that the watch has reported."""
        while self._watch.ready:
            await self.wait()
        if self._is_outdated:
            self.requested = await self._inspector.requested_moves(self._watch)
            self.live = await self._inspector.live_brokers(self._watch)
            self._is_outdated = False
        # Other moves get no watch, because their end changes the request, and each watch costs two requests.
        unwatched = await self._inspector.states(self.requested.keys() - self._watched_states.keys())
        states = self._watched_states | unwatched
        await self._watch_states(blocked_moves(self.requested, states, self.live).intersection(unwatched))
        states |= self._watched_states
        self.blocked = blocked_moves(self.requested, states, self.live)
        self.idle = self.blocked - copying_moves(self.requested, states, self.live)

    async def _watch_states(self, keys: Iterable[TopicPartition]) -> None:
        for key, state in (await self._inspector.states(keys, self._watch)).items():
            self._watched_states[key] = state
            self._partitions_by_path[self._inspector.path_of_state(key)] = key
