"""The channel that `Topics.watch` yields, which turns the changes of a `TopicCache` into `TopicsView`s.

Each view has its own dictionaries, in the order of topic names and partition numbers.
"""

from __future__ import annotations

from collections.abc import Iterable

import trio

from coord import States
from coord.recipes.kafka.records import PartitionState, TopicPartition, TopicRecord
from coord.recipes.kafka.topic_cache import TopicCache
from coord.recipes.kafka.views import TopicsView, confirm_view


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
            states_differ = self._update_states(await self._cache.refresh())
            records_differ = self._update_records()
            if self._latest is None or states_differ or records_differ:
                self._latest = TopicsView(self._records.copy(), self._states.copy())
                confirm_view(self._latest, self._cache.zk.session, self._cache.session_id)
                return self._latest
            confirm_view(self._latest, self._cache.zk.session, self._cache.session_id)

    def _update_records(self) -> bool:
        """Copy the records from the cache, and return whether any differs."""
        old, topics = self._records, self._cache.topics
        self._records = {topic: topics[topic].record for topic in sorted(topics)}
        return self._records != old

    def _update_states(self, changed: Iterable[TopicPartition]) -> bool:
        """Copy the `changed` states from the cache, and return whether any differs."""
        differs = has_new_keys = False
        for key in changed:
            stored, old = self._cache.states.get(key), self._states.get(key)
            new = None if stored is None else stored.state
            if new == old:
                continue
            differs = True
            has_new_keys |= old is None
            if new is None:
                del self._states[key]
            else:
                self._states[key] = new
        if has_new_keys:
            self._states = {key: self._states[key] for key in sorted(self._states)}
        return differs
