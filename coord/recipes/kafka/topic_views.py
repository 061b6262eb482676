"""Turns the contents of a `TopicCache` into `TopicsView`s, for `Topics.view` and `Topics.watch`.

Each view has its own dictionaries, in the order of topic names and partition numbers.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from contextlib import asynccontextmanager
from typing import TypeVar

import trio

from coord import Client, Node, Resynced, States, WatchEvent
from coord.client.retry import idempotent
from coord.recipes.kafka.cluster_id import ClusterIdentity
from coord.recipes.kafka.damage import read_znodes
from coord.recipes.kafka.records import (
    CONTROLLER_ERRORS,
    PartitionState,
    TopicPartition,
    TopicRecord,
    decode_errors,
)
from coord.recipes.kafka.topic_cache import StoredState, TopicCache, watch_topics
from coord.recipes.kafka.views import TopicsView, confirm_view, decode_or_none

K = TypeVar("K", str, TopicPartition)
V = TypeVar("V")


async def read_view(zk: Client, chroot: str, only: Iterable[str] | None = None) -> TopicsView:
    """Read all topics, or `only` those named, which must be valid names."""
    view, _ = await read_view_and_states(zk, chroot, only)
    return view


async def read_view_and_states(
    zk: Client, chroot: str, only: Iterable[str] | None
) -> tuple[TopicsView, Mapping[TopicPartition, StoredState]]:
    """Like `read_view`, but also return the stored states, which have the departures."""
    cache = TopicCache(zk, chroot, only=None if only is None else frozenset(only))
    builder = _ViewBuilder(cache)
    await builder.update()
    return builder.view(await _read_errors(zk, chroot)), cache.states


@asynccontextmanager
async def watch_views(zk: Client, chroot: str) -> AsyncIterator[TopicViews]:
    errors = _ControllerErrors(zk, chroot)
    async with watch_topics(zk, chroot, errors.note_event, ClusterIdentity(zk, chroot)) as cache:
        cache.rechecks_lost_states = True
        yield TopicViews(cache, errors)


@idempotent()
async def _read_errors(zk: Client, chroot: str) -> dict[str, str]:
    (node,) = await read_znodes(zk, [chroot + CONTROLLER_ERRORS])
    return (decode_or_none(decode_errors, node.data) or {}) if isinstance(node, Node) else {}


class _ControllerErrors:
    """The errors that the controller has published, which are read again only after a change."""

    def __init__(self, zk: Client, chroot: str) -> None:
        self._zk = zk
        self._chroot = chroot
        self.latest: dict[str, str] = {}
        self.is_outdated = True

    def note_event(self, event: WatchEvent | Resynced) -> None:
        self.is_outdated |= isinstance(event, Resynced) or event.path == self._chroot + CONTROLLER_ERRORS

    async def refresh(self) -> None:
        if self.is_outdated:
            self.latest = await _read_errors(self._zk, self._chroot)
            self.is_outdated = False


class _ViewBuilder:
    def __init__(self, cache: TopicCache) -> None:
        self._cache = cache
        self._records: dict[str, TopicRecord] = {}
        self._states: dict[TopicPartition, PartitionState] = {}
        self._damaged_topics: dict[str, str] = {}
        self._damaged_states: dict[TopicPartition, str] = {}

    async def update(self) -> bool:
        """Refresh the cache, and return whether anything differs."""
        cache = self._cache
        changed = await cache.refresh(consistent=True)
        differs = _update_sorted(self._states, changed, cache.valid_state)
        suspects = [key for key in changed if key not in self._states or key in self._damaged_states]
        differs |= _update_sorted(self._damaged_states, suspects, self._damage_of)
        differs |= _update_sorted(self._records, cache.changed_topics, self._record_of)
        differs |= _update_sorted(self._damaged_topics, cache.changed_topics, cache.damaged_topics.get)
        return differs

    def view(self, errors: dict[str, str]) -> TopicsView:
        view = TopicsView(
            self._records.copy(),
            self._states.copy(),
            self._damaged_topics.copy(),
            self._damaged_states.copy(),
            errors.copy(),
        )
        confirm_view(view, self._cache.zk.session, self._cache.session_id or self._cache.zk.session.id)
        return view

    def _record_of(self, topic: str) -> TopicRecord | None:
        stored = self._cache.topics.get(topic)
        return None if stored is None else stored.record

    def _damage_of(self, key: TopicPartition) -> str | None:
        stored = self._cache.states.get(key)
        if stored is not None and stored.state is not None and key not in self._states:
            return f"the topic's record does not list the leader, broker {stored.state.leader}, as a replica"
        return self._cache.damaged_states.get(key)


class TopicViews(States[TopicsView]):
    def __init__(self, cache: TopicCache, errors: _ControllerErrors) -> None:
        assert cache.events is not None
        super().__init__(cache.events, lambda _: self._next_view())
        self._cache = cache
        self._errors = errors
        self._builder = _ViewBuilder(cache)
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
            if (
                self._latest is not None
                and not self._errors.is_outdated
                and self._errors.latest == self._latest.errors
            ):
                await self._cache.wait()
            await self._errors.refresh()  # first, because a cancellation must not lose the cache's changes
            differs = await self._builder.update()
            if self._latest is None or differs or self._errors.latest != self._latest.errors:
                self._latest = self._builder.view(self._errors.latest)
                return self._latest
            confirm_view(self._latest, self._cache.zk.session, self._cache.session_id)


def _update_sorted(values: dict[K, V], changed: Iterable[K], value_of: Callable[[K], V | None]) -> bool:
    """Update the `changed` keys of `values`, and keep all keys sorted. Return whether any value differs."""
    differs = False
    added: dict[K, V] = {}
    for key in changed:
        old = values.get(key)
        new = value_of(key)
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
