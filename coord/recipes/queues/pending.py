"""Lists the items of a queue, removes one that no consumer holds, and takes one away from a hung consumer.

The consumers of coord, kazoo and Curator all create an entry's lock znode before they process the item, and
skip an entry that is gone by then. A transaction that can create the lock znode may therefore delete the
entry.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import Literal

from coord import ACL, BadVersion, Client, GetData, NoAuth, NodeExists, NoNode, Stat
from coord.client.compound_operations import read_many
from coord.client.conflict_backoff import count_conflict
from coord.client.retry import Retry, idempotent
from coord.recipes.errors import OutcomeUnknown
from coord.recipes.queues.dead_letters import tries_of
from coord.recipes.queues.layout import (
    CuratorQueueLayout,
    QueueLayout,
    child_path,
    is_delayed,
    parse_delayed,
    priority_of,
    unclaimed_entries,
)
from coord.recipes.queues.status import children_of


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
    session_id: int | None = field(default=None, compare=False, kw_only=True)
    """The session that holds the item. None if it is not held, or if this client may not read its lock."""
    held_for: float | None = field(default=None, compare=False, repr=False, kw_only=True)
    """The seconds for which that session has held the item, by this client's clock."""


BackoffTest = Callable[[str, Stat], bool]
"""Returns whether the entry with this name and Stat is in backoff."""


async def list_held(zk: Client, layout: QueueLayout, limit: int) -> list[PendingItem]:
    """Return the first `limit` items that consumers hold."""
    if layout.taken is None:
        raise ValueError(f"lock_path is required to list the held items of the queue {layout.entries}")
    await zk.sync(layout.entries)
    locks = _entry_names((await children_of(zk, layout.taken))[0])
    return await _ItemReader(zk, layout, lambda *_: False).read(layout.entries, locks, set(locks), limit)


async def list_pending(
    zk: Client, layout: QueueLayout, is_in_backoff: BackoffTest, limit: int
) -> list[PendingItem]:
    """Return the first `limit` items: the entries, and then the delayed items."""
    await zk.sync(layout.entries)  # the server may lag behind the one on which an item was put
    reader = _ItemReader(zk, layout, is_in_backoff)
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
    is_in_backoff: BackoffTest

    async def first(
        self, parent: str, select: Callable[[list[str]], list[str]], limit: int, taken: str | None
    ) -> list[PendingItem]:
        """Return the first `limit` items below `parent`, whose locks are in `taken`. `select` returns the
        children that are items, in order."""
        count = limit
        while count:
            children, total = await children_of(self.zk, parent, count)
            names = select(children)
            locks = set[str]()
            if names and taken is not None:
                locks.update((await children_of(self.zk, taken))[0])
            items = await self.read(parent, names, locks, limit)
            if len(children) >= total or len(items) == limit:
                return items
            count *= 2  # some children were not items, or have been consumed since the listing
        return []

    async def read(self, parent: str, names: list[str], locks: set[str], limit: int) -> list[PendingItem]:
        """Return the first `limit` of these items that still exist."""
        items: list[PendingItem] = []
        position = 0
        while batch := names[position : position + limit - len(items)]:
            position += len(batch)
            items += await self._read_batch(parent, batch, locks)
        return await self._with_holders(items)

    async def _with_holders(self, items: list[PendingItem]) -> list[PendingItem]:
        held = {item.name: item for item in items if item.state == "held"}
        if not held or self.layout.taken is None:
            return items
        results = await read_many(self.zk, [GetData(child_path(self.layout.taken, name)) for name in held])
        for name, result in zip(held, results, strict=True):
            if isinstance(result, tuple):
                lock = result[1]
                held_for = max(0.0, time.time() - lock.ctime / 1000)
                held[name] = replace(held[name], session_id=lock.ephemeral_owner, held_for=held_for)
        return [held.get(item.name, item) for item in items]

    async def _read_batch(self, parent: str, names: list[str], locks: set[str]) -> list[PendingItem]:
        results = await read_many(self.zk, [GetData(child_path(parent, name)) for name in names])
        items = []
        for name, result in zip(names, results, strict=True):
            if isinstance(result, tuple):
                raw, stat = result
                data = self.layout.only_message(raw)
                items.append(self._describe(name, data, stat, is_held=name in locks))
            elif isinstance(result, NoAuth):
                items.append(self._describe(name, None, None, is_held=name in locks))
            elif isinstance(result, Exception) and not isinstance(result, NoNode):
                raise result
        return items

    def _describe(self, name: str, data: bytes | None, stat: Stat | None, *, is_held: bool) -> PendingItem:
        priority = priority_of(name)
        tries = 0 if stat is None else tries_of(stat)
        if is_delayed(name):
            return PendingItem(name, data, priority, tries, "delayed")
        if is_held:
            return PendingItem(name, data, priority, tries, "held")
        if stat is not None and self.is_in_backoff(name, stat):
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


async def release_item(zk: Client, layout: QueueLayout, name: str, session_id: int | None) -> bool:
    """Delete the lock that the item has now, and return whether it had one, of `session_id` if given."""
    if layout.taken is None:
        raise ValueError(f"lock_path is required to release items of the queue {layout.entries}")
    if not unclaimed_entries([name], ()):
        raise ValueError(f"expected an item's name, as returned by `held` or `pending`, got {name!r}")
    entry_path = child_path(layout.entries, name)
    lock_path = child_path(layout.taken, name)

    @idempotent()
    async def read() -> tuple[Stat | None, Stat | None]:
        """The entry is read first, so its version precedes any claim that replaces the lock."""
        entry = await zk.exists(entry_path, linearizable=True)
        return entry, await zk.exists(lock_path)

    entry, lock = await read()
    if entry is None or lock is None or session_id not in (None, lock.ephemeral_owner):
        return False
    if not lock.ephemeral_owner:
        raise ValueError(f"expected an ephemeral lock, but {lock_path} is persistent: check the lock path")
    czxid = lock.czxid
    retry = Retry(BadVersion, NoNode)
    while entry is not None and lock is not None and lock.czxid == czxid:
        with retry:
            async with zk.transaction() as transaction:
                transaction.check(entry_path, entry.version)
                transaction.delete(lock_path, version=lock.version)
                if isinstance(layout, CuratorQueueLayout):  # Curator's consumers watch only the entries
                    transaction.create(child_path(layout.entries, "wake"))
                    transaction.delete(child_path(layout.entries, "wake"))
            return True
        entry, lock = await read()
    return retry.maybe_applied
