"""Lists the items of a queue without taking them, and removes an item that no consumer holds.

The consumers of coord, kazoo and Curator all create an entry's lock znode before they process the item, and
skip an entry that is gone by then. A transaction that can create the lock znode may therefore delete the
entry.
"""

from __future__ import annotations

import copy
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Literal

from coord import ACL, Client, GetData, NoAuth, NodeExists, NoNode, Stat
from coord.client.compound_operations import first_children, read_many
from coord.internal.backoff import count_conflict
from coord.internal.retry import Retry
from coord.recipes.errors import BadEntry, OutcomeUnknown
from coord.recipes.queues.layout import (
    INT32_MAX,
    QueueLayout,
    child_path,
    is_delayed,
    parse_delayed,
    priority_of,
    unclaimed_entries,
)
from coord.recipes.queues.retries import RetryBackoff, tries_of


@dataclass(frozen=True, slots=True)
class PendingItem:
    """An item in a queue, as `Queue.pending` saw it."""

    name: str
    """The name to pass to `Queue.remove`."""
    data: bytes | None
    """None if this client may not read the item, or if it does not contain exactly one message."""
    priority: int | None
    """None in a Curator queue without priorities."""
    tries: int
    """How often coord's consumers have taken the item, including one that holds it now. It is 0 if this
    client may not read the item."""
    state: Literal["ready", "held", "backoff", "delayed"]
    """Whether the item can be taken, is held by a consumer, waits for a retry, or waits for the `delay` of
    `Queue.put`."""


async def list_pending(
    zk: Client, layout: QueueLayout, backoff: RetryBackoff, limit: int
) -> list[PendingItem]:
    """Return the first `limit` items: the entries, and then the delayed items."""
    await zk.sync(layout.entries)  # the server may lag behind the one on which an item was put
    # The copy records the listed items. Only `take` prunes the original, and an observer never calls it.
    reader = _ItemReader(zk, layout, copy.deepcopy(backoff))
    entries = await reader.first(layout.entries, _entry_names, limit, layout.taken)
    return entries + await reader.first(layout.delayed, _delayed_names, limit - len(entries), None)


def _entry_names(children: list[str]) -> list[str]:
    return unclaimed_entries(children, ())


def _delayed_names(children: list[str]) -> list[str]:
    return [name for _, name, _ in parse_delayed(children)]


@dataclass(frozen=True, slots=True)
class _ItemReader:
    zk: Client
    layout: QueueLayout
    backoff: RetryBackoff

    async def first(
        self, parent: str, select: Callable[[list[str]], list[str]], limit: int, taken: str | None
    ) -> list[PendingItem]:
        """Return the first `limit` items below `parent`, whose locks are in `taken`. `select` returns the
        children that are items, in order."""
        count = limit
        while count:
            children, is_complete = await self._children(parent, count)
            names = select(children)
            locks = set[str]()
            if names and taken is not None:
                locks.update((await self._children(taken, INT32_MAX))[0])
            items: list[PendingItem] = []
            position = 0
            while batch := names[position : position + limit - len(items)]:
                position += len(batch)
                items += await self._read(parent, batch, locks)
            if is_complete or len(items) == limit:
                return items
            count *= 2  # some children were not items, or have been consumed since the listing
        return []

    async def _children(self, parent: str, count: int) -> tuple[list[str], bool]:
        """Return at least the first `count` children, and whether there are no others."""
        try:
            ((names, stat),) = await first_children(self.zk, [(parent, min(count, INT32_MAX))])
        except NoNode:
            return [], True
        return names, len(names) >= stat.num_children

    async def _read(self, parent: str, names: list[str], locks: set[str]) -> list[PendingItem]:
        """Return those of the items that still exist."""
        results = await read_many(self.zk, [GetData(child_path(parent, name)) for name in names])
        items = []
        for name, result in zip(names, results, strict=True):
            if isinstance(result, tuple):
                raw, stat = result
                items.append(self._describe(name, self._message(raw), stat, is_held=name in locks))
            elif isinstance(result, NoAuth):
                items.append(self._describe(name, None, None, is_held=name in locks))
            elif isinstance(result, Exception) and not isinstance(result, NoNode):
                raise result
        return items

    def _message(self, raw: bytes) -> bytes | None:
        with suppress(BadEntry):
            messages = self.layout.unpack(raw)
            if len(messages) == 1:
                return messages[0]
        return None

    def _describe(self, name: str, data: bytes | None, stat: Stat | None, *, is_held: bool) -> PendingItem:
        priority = priority_of(name)
        tries = 0 if stat is None else tries_of(stat)
        if is_delayed(name):
            return PendingItem(name, data, priority, tries, "delayed")
        if is_held:
            return PendingItem(name, data, priority, tries, "held")
        if stat is not None and self.backoff.note(name, stat):
            return PendingItem(name, data, priority, tries, "backoff")
        return PendingItem(name, data, priority, tries, "ready")


async def remove_item(zk: Client, layout: QueueLayout, acl: Sequence[ACL] | None, name: str) -> bool:
    """Delete the item unless it is held or gone; returns whether this call deleted it."""
    if layout.taken is None:
        raise ValueError(f"lock_path is required to remove items from the queue {layout.entries}")
    has_delay = is_delayed(name)
    if not has_delay and not _entry_names([name]):
        raise ValueError(f"expected an item's name, as returned by `put` or `pending`, got {name!r}")
    path = child_path(layout.delayed if has_delay else layout.entries, name)
    lock = child_path(layout.taken, name)
    retry = Retry()
    while True:
        transaction = zk.transaction()
        transaction.delete(path)  # first, so that any later error proves that the item still exists
        if not has_delay:
            transaction.create(lock, acl=acl, ephemeral=True)
            transaction.delete(lock)
        try:
            with retry:
                await transaction.commit()
                return True
        except NodeExists:
            return False
        except NoNode as error:
            if isinstance(error.results[0], NoNode):
                break
            count_conflict(layout.taken)
            with Retry():
                await zk.ensure_path(layout.taken, acl=acl)
    if retry.maybe_applied:
        raise OutcomeUnknown(path=path, operation="remove")
    return False
