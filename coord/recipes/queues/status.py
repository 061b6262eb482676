"""Counts the items of a queue."""

from __future__ import annotations

import time
from contextlib import suppress
from dataclasses import dataclass

from coord import Client, NoAuth, NoNode
from coord.client.compound_operations import first_children
from coord.recipes.queues.layout import (
    INT32_MAX,
    QueueLayout,
    child_path,
    number_of,
    parse_delayed,
    unclaimed_entries,
)


@dataclass(frozen=True, slots=True)
class QueueStatus:
    """The numbers of items in a queue, as `Queue.status` saw them."""

    waiting: int
    """The items that are ready or in backoff. If `held` is None, it also includes the held items."""
    held: int | None
    """None for a Curator queue without `lock_path`."""
    delayed: int
    """The items that were put with a delay, and that no consumer has moved into the queue yet."""
    aside: int | None
    """The dead letters. None for a Curator queue without `lock_path`."""
    oldest_age: float | None
    """The seconds since the oldest waiting or held item was put, or since the first delayed item became due
    if that is longer, by this client's clock. None if there is no such item."""


async def read_status(zk: Client, layout: QueueLayout) -> QueueStatus:
    first_delayed, delayed = await children_of(zk, layout.delayed, 1)  # first, so that no move hides an item
    entries = unclaimed_entries((await children_of(zk, layout.entries))[0], ())
    held = None
    aside = None
    if layout.taken is not None and layout.dead_letters is not None:
        locks, _ = await children_of(zk, layout.taken)
        held = len(set(locks).intersection(entries))
        _, aside = await children_of(zk, layout.dead_letters, 1)
    now_ms = time.time() * 1000
    starts = [due_ms for due_ms, _, _ in parse_delayed(first_delayed) if due_ms <= now_ms]
    starts += await _first_ctime(zk, layout, sorted(entries, key=number_of))
    oldest_age = max(0.0, now_ms - min(starts)) / 1000 if starts else None
    return QueueStatus(len(entries) - (held or 0), held, delayed, aside, oldest_age)


async def _first_ctime(zk: Client, layout: QueueLayout, names: list[str]) -> list[int]:
    """Return the creation time of one of the first entries, or nothing if none is left or readable. Consumers
    may be deleting them faster than we can ask, so the steps through the list grow."""
    index = 0
    while index < len(names):
        with suppress(NoAuth):
            if (stat := await zk.exists(child_path(layout.entries, names[index]))) is not None:
                return [stat.ctime]
        index += 1 + index // 8
    return []


async def children_of(zk: Client, parent: str, count: int = INT32_MAX) -> tuple[list[str], int]:
    """Return at least the first `count` children, and the number of all. A missing parent has none."""
    try:
        ((names, stat),) = await first_children(zk, [(parent, min(count, INT32_MAX))])
    except NoNode:
        return [], 0
    return names, stat.num_children
