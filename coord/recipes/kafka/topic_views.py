"""The channel that `Topics.watch` yields, which turns the changes of a `TopicCache` into `TopicsView`s.

Each view has its own dictionaries, in the order of topic names and partition numbers.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TypeVar

import trio

from coord import States
from coord.recipes.kafka.records import PartitionState, TopicPartition, TopicRecord
from coord.recipes.kafka.topic_cache import TopicCache
from coord.recipes.kafka.views import TopicsView, confirm_view

K = TypeVar("K", str, TopicPartition)
V = TypeVar("V")


class TopicViews(States[TopicsView]):
    def __init__(self, cache: TopicCache) -> None:
        assert cache.events is not None
        super().__init__(cache.events, lambda _: self._next_view())
        self._cache = cache
        self._records: dict[str, TopicRecord] = {}
        self._states: dict[TopicPartition, PartitionState] = {}
        self._latest: TopicsView | None = None
        self._is_busy = False

    async def receive(self) -> TopicsView:
        """Like `States.receive`, but the cache decides when to read."""
        if self._is_busy:
            raise trio.BusyResourceError("another task is receiving from this channel")
        self._is_busy = True
        try:
            return await self._next_view()
        finally:
            self._is_busy = False

    async def _next_view(self) -> TopicsView:
        while True:
            if self._latest is not None:
                await self._cache.wait()
            states_differ = _update_sorted(self._states, await self._cache.refresh(), self._state_of)
            records_differ = _update_sorted(self._records, self._cache.changed_topics, self._record_of)
            if self._latest is None or states_differ or records_differ:
                self._latest = TopicsView(self._records.copy(), self._states.copy())
                confirm_view(self._latest, self._cache.zk.session, self._cache.session_id)
                return self._latest
            confirm_view(self._latest, self._cache.zk.session, self._cache.session_id)

    def _record_of(self, topic: str) -> TopicRecord | None:
        stored = self._cache.topics.get(topic)
        return None if stored is None else stored.record

    def _state_of(self, key: TopicPartition) -> PartitionState | None:
        stored = self._cache.states.get(key)
        return None if stored is None else stored.state


def _update_sorted(values: dict[K, V], changed: Iterable[K], value_of: Callable[[K], V | None]) -> bool:
    """Update the `changed` keys of `values`, and keep all keys sorted. Return whether any value differs."""
    differs = False
    added: dict[K, V] = {}
    for key in changed:
        old, new = values.get(key), value_of(key)
        differs |= new != old
        if new is None:
            values.pop(key, None)
        else:
            (added if old is None else values)[key] = new
    if added:
        first = min(added)
        while values and next(reversed(values)) > first:  # these keys must follow the new ones
            key, value = values.popitem()
            added[key] = value
        values.update((key, added[key]) for key in sorted(added))
    return differs
