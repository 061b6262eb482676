"""Keeps failing queue items from blocking the others: exponential backoff, and dead letters.

An item is stored in an *entry* znode. A consumer that claims it writes its data back unchanged, so the
entry's version counts the tries, and its mtime shows when the last try began.

- The first tries are not delayed, because most failures are temporary. Then the delay doubles each time.
- The consumer that failed measures the delay from the end of the try. Others measure it from the start,
  because nobody records the end of a crashed try. The doubling delay eventually exceeds the length of a try.
- The server's clock may differ from ours, so a delay never lasts longer than if it had started when we first
  saw the item. If our clock is ahead, the doubling delay eventually exceeds the difference.
- An item is *failing* once it has used up its immediate retries. Failing items that are due take turns with
  the *fresh* items of their priority, which are all the others (`Turns`).
"""

from __future__ import annotations

import logging
import math
import random
import time
from collections.abc import Collection, Iterable, Sequence
from enum import Enum, auto
from typing import Final

import trio

from coord import ACL, BadVersion, Client, NoAuth, Node, NodeExists, NoNode, RequestTooLarge, Stat
from coord.client.compound_operations import get_many
from coord.internal.retry import Retry, idempotent
from coord.recipes.queues.layout import QueueLayout, child_path, rank_of

logger = logging.getLogger("recipes")

TRIES_WITHOUT_DELAY: Final = 3
"""An item with fewer tries is not delayed."""

FIRST_DELAY: Final = 1.0
"""The first delay, in seconds."""

_DOUBLINGS_MAX: Final = 64


def tries_of(entry: Stat) -> int:
    """Return how often the item has been tried. A try that never began is *refunded* by creating and deleting
    a child, which adds 2 to cversion."""
    return entry.version - entry.cversion // 2


def retry_delay(tries: int, longest: float) -> float:
    """Seconds until the next try, after this many failed ones."""
    if tries < TRIES_WITHOUT_DELAY:
        return 0
    return min(longest, FIRST_DELAY * 2.0 ** min(tries - TRIES_WITHOUT_DELAY, _DOUBLINGS_MAX))


class RetryBackoff:
    """The delayed items that one consumer knows of. A delay is at most `longest` seconds."""

    def __init__(self, longest: float) -> None:
        self._longest = longest
        self._known: dict[str, tuple[int, float]] = {}
        """By name: the number of tries, and the end of the delay on trio's clock."""
        self._clock_offset: float | None = None

    def note(self, name: str, stat: Stat) -> bool:
        """Record the state of an entry's znode; returns whether the item is delayed."""
        now = trio.current_time()
        if self._clock_offset is None:  # measured once, so that delays follow trio's clock in tests
            self._clock_offset = time.time() - now
        tries, _ = self._known.setdefault(name, (0, now))
        if tries != tries_of(stat):
            seconds = retry_delay(tries_of(stat), self._longest)
            until = now + min(seconds, stat.mtime / 1000 + seconds - (now + self._clock_offset))
            self._known[name] = tries_of(stat), until
        return self.is_in_backoff(name)

    def note_fresh(self, name: str) -> None:
        """Record an entry as if it had never been tried."""
        self._known[name] = 0, -math.inf

    def tries(self, name: str) -> int | None:
        """Return the item's number of tries when it was last seen, or None if the item is unknown."""
        return self._known[name][0] if name in self._known else None

    def is_failing(self, tries: int | None) -> bool:
        """Whether an item is delayed after this many tries."""
        return retry_delay(tries or 0, self._longest) > 0

    def is_in_backoff(self, name: str) -> bool:
        return self.delay_end(name) > trio.current_time()

    def delay_end(self, name: str) -> float:
        """Return when the item is due, on trio's clock. An unknown item has always been due."""
        return self._known[name][1] if name in self._known else -math.inf

    def note_failure(self, name: str, tries: int) -> None:
        self._known[name] = tries, trio.current_time() + retry_delay(tries, self._longest)

    def due(self, names: Collection[str], last: str | None = None) -> list[str]:
        """Return the `names` that are not known to be delayed, in order. Forgets items not in `names`, except
        those after `last`, at which an incomplete listing has ended."""
        if not self._known:
            return list(names)
        listed, now = set(names), trio.current_time()
        self._known = {
            name: known for name, known in self._known.items() if name in listed or (last and name > last)
        }
        return [name for name in names if name not in self._known or self._known[name][1] <= now]

    def earliest(self, names: Iterable[str]) -> tuple[str, float]:
        """Return the item among `names` whose delay ends first, and that time on trio's clock."""
        return min(((name, self.delay_end(name)) for name in names), key=lambda pair: pair[1])


class Turn(Enum):
    """Which item of one priority a consumer takes next."""

    FRESH = auto()
    """The first fresh item."""
    OVERDUE = auto()
    """The failing item that has been due for the longest time."""
    FIRST = auto()
    """The first item that is due, which can be found without listing all failing items."""


class Turns:
    """Shares one consumer's time between the failing and the fresh items of one priority.

    After a failing item has failed again, fresh items get as much time as that try took, and at least one
    try. Then the most overdue item follows. From there on, items are taken in order until a retry fails.
    The first turn is random, so that consumers that live for only one item also serve both kinds.
    """

    def __init__(self) -> None:
        self.current = random.choice([Turn.FRESH, Turn.OVERDUE])
        self._retry_began = trio.current_time()
        self._fresh_until = -math.inf

    def note_claim(self, *, is_failing: bool) -> None:
        if is_failing:
            self._retry_began = trio.current_time()
            if self.current is Turn.OVERDUE:
                self.current = Turn.FIRST
        elif self.current is Turn.FRESH and trio.current_time() >= self._fresh_until:
            self.current = Turn.OVERDUE

    def note_failed_retry(self) -> None:
        now = trio.current_time()
        self.current = Turn.FRESH
        self._fresh_until = now + (now - self._retry_began)

    def note_no_fresh_item(self) -> None:
        if self.current is Turn.FRESH:
            self.current = Turn.OVERDUE


_SEPARATOR: Final = "."


class DeadLetters:
    """The items that were moved out of one queue because they failed too often. The API calls them *aside*.

    - Each move is one transaction, so an item is always either in the queue or here.
    - A name here is the entry's name, a dot and a sequence number, because a recreated queue reuses names.
    - An item that is put back is a new item: it is the last of its priority, and has no tries.
    """

    def __init__(self, zk: Client, layout: QueueLayout, acl: Sequence[ACL] | None) -> None:
        self._zk = zk
        self._layout = layout
        self.acl: Final = acl

    @property
    def path(self) -> str:
        """The parent of the dead letters. Raises ValueError for a Curator queue without a lock path."""
        if self._layout.dead_letters is None:
            raise ValueError(
                f"lock_path is required to set aside (dead-letter) items of {self._layout.entries}"
            )
        return self._layout.dead_letters

    def prefix(self, name: str) -> str:
        """The path to create for the entry `name`, without the number."""
        return child_path(self.path, name + _SEPARATOR)

    async def create_parent(self) -> None:
        """Create the parent znode, which is missing before the first item is set aside."""
        await self._zk.ensure_path(self.path, acl=self.acl)

    @idempotent()
    async def items(self) -> dict[str, Node]:
        """The items by name, in the order of the queue."""
        try:
            names = sorted(await self._zk.children(self.path, linearizable=True))
        except NoNode:
            return {}
        nodes = await get_many(self._zk, [child_path(self.path, name) for name in names])
        return {name: node for name, node in zip(names, nodes, strict=True) if node is not None}

    async def add(self, name: str, raw: bytes, stat: Stat) -> bool:
        """Dead-letter an entry, unless it has changed since `stat` or a consumer holds it. To check the
        latter, the transaction creates and deletes the entry's lock znode. Returns False only if an ACL or
        the size limit prevents the move."""
        assert self._layout.taken is not None
        lock, entry = child_path(self._layout.taken, name), child_path(self._layout.entries, name)
        if await self._zk.exists(lock) or await self._zk.exists(entry) != stat:
            return True  # its last claim may still be refunded, which the transaction cannot check
        transaction = self._zk.transaction()
        transaction.create(lock, acl=self.acl, ephemeral=True)
        transaction.delete(entry, version=stat.version)
        transaction.create(self.prefix(name), raw, acl=self.acl, sequential=True)
        transaction.delete(lock)
        try:
            with Retry(NodeExists, BadVersion):  # the caller reads the queue again
                await transaction.commit()
        except NoNode as error:
            if isinstance(error.results[2], NoNode):
                await self.create_parent()
        except (NoAuth, RequestTooLarge) as error:
            logger.warning("could not dead-letter %s: %s", entry, error)
            return False
        return True

    async def put_back(self, name: str) -> None:
        """Move an item back into the queue. Raises `NoNode` if it is not here."""
        path, retry = child_path(self.path, name), Retry()
        prefix = child_path(self._layout.entries, rank_of(name.partition(_SEPARATOR)[0]))
        while True:
            try:
                with retry:
                    raw, _ = await self._zk.get(path, linearizable=True)
                    async with self._zk.transaction() as transaction:
                        transaction.delete(path)
                        transaction.create(prefix, raw, acl=self.acl, sequential=True)
                    return
            except NoNode as error:
                if error.path != path:
                    await self._zk.ensure_path(self._layout.entries, acl=self.acl)
                elif retry.maybe_applied:
                    return
                else:
                    raise
