"""Items that were put with a delay. They wait outside the entries, until a consumer moves them there.

A name starts with the due time on the leader's clock, which clients read by writing to the items' parent.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import trio

from coord import ACL, Client, NoNode, RequestFailed, RequestTooLarge, first_children, get_many
from coord.recipes.queues.layout import QueueLayout, child_path, parse_delayed

logger = logging.getLogger("recipes")

DELAY_MAX: Final = 1e10  # seconds; the due time has to fit into its 15 digits
MOVE_ITEMS: Final = 32
MOVE_BYTES: Final = 64 * 1024  # the limit for a transaction that moves more than one item
LIST_SECONDS: Final = 1.0  # how often a busy consumer looks for new delayed items
REFUSED_SECONDS: Final = 60.0


class DelayedItems:
    def __init__(self, zk: Client, layout: QueueLayout, acl: Sequence[ACL] | None) -> None:
        self._zk, self._layout, self._acl = zk, layout, acl
        self._clock_offset = math.inf  # the leader's clock minus trio's; until it is known, items look due
        self._next_list = -math.inf

    async def _read_clock(self) -> int:
        """Return the leader's time in milliseconds. Raises `NoNode` if the parent is missing."""
        now_ms = (await self._zk.set(self._layout.delayed, b"")).mtime
        self._clock_offset = now_ms / 1000 - trio.current_time()
        return now_ms

    async def prefix(self, rank: str, delay: float) -> str:
        """The path to create for an item that is due in `delay` seconds, without the number."""
        due_ms = await self._read_clock() + 1 + math.ceil(delay * 1000)  # the timestamp was rounded down
        return child_path(self._layout.delayed, f"{due_ms:015d}-{rank}")

    async def move_due(self, *, force: bool = False) -> float:
        """Move the first due items into the queue, and return when the next is due, on trio's clock. Without
        `force`, this does nothing if a recent listing had no item that is due by now."""
        if not force and trio.current_time() < self._next_list:
            return self._next_list
        try:
            due = await self._move_first()
        except (RequestFailed, RequestTooLarge) as error:
            logger.warning("could not move the delayed items of %s: %s", self._layout.delayed, error)
            self._next_list = trio.current_time() + REFUSED_SECONDS
            return self._next_list
        self._next_list = min(due, trio.current_time() + LIST_SECONDS)
        return due

    async def _move_first(self) -> float:
        parent = self._layout.delayed
        try:
            ((names, _),) = await first_children(self._zk, [(parent, MOVE_ITEMS)])
        except NoNode:
            return math.inf
        items = parse_delayed(names)[:MOVE_ITEMS]
        with suppress(NoNode):  # another consumer was faster, or a parent was deleted
            looks_due = items and items[0][0] / 1000 - self._clock_offset <= trio.current_time()
            now_ms = await self._read_clock() if looks_due else -1
            if not (due := {child_path(parent, name): rank for ms, name, rank in items if ms <= now_ms}):
                return items[0][0] / 1000 - self._clock_offset if items else math.inf
            transaction, size = self._zk.transaction(), 0
            for (path, rank), node in zip(due.items(), await get_many(self._zk, [*due]), strict=True):
                raw = b"" if node is None else node.data  # if it is gone, the delete fails
                if size and size + len(raw) > MOVE_BYTES:
                    await transaction.commit()
                    transaction, size = self._zk.transaction(), 0
                size += len(raw)
                transaction.delete(path)
                transaction.create(
                    child_path(self._layout.entries, rank), raw, acl=self._acl, sequential=True
                )
            await transaction.commit()
        return -math.inf  # more items may be due
