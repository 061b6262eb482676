"""Finds the next item of a queue by listing only its first entries, and avoids races with other consumers.

- A listing is extended until it has a usable entry or is complete, so a consumer never sleeps in front of an
  item that it could take. The same code works on the complete listings of Apache ZooKeeper.
- A consumer takes the first usable entry, unless it has just lost races against consumers that are still
  active. It then chooses at random among the first entries of the same priority.
"""

from __future__ import annotations

import math
import random
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Final, NamedTuple

import trio

from coord import Client, Watch
from coord.client.compound_operations import first_children
from coord.recipes.queues.layout import INT32_MAX, front_entries, unclaimed_entries
from coord.recipes.queues.retries import RetryBackoff

SPARE_ENTRIES: Final = 8
"""How many more entries a consumer lists than it expects to need."""
GROWTH: Final = 4
"""Multiplies the size of a listing that was too short, and the number of candidates after a lost race."""
CHOICE_MAX: Final = 64
"""The largest number of items among which competing consumers choose at random."""
CHOICE_DECAY: Final = 0.95
"""The factor by which the number of candidates shrinks after a successful claim."""
RACE_SECONDS: Final = 1.0
"""How long a lost race affects the choice."""

_OWN_CHANGES: Final = 2  # a consumer creates and deletes one lock between two listings


class Listing(NamedTuple):
    """The unclaimed entries at the front of a queue, in order. If none is ready, these are all of them."""

    unclaimed: list[str]
    ready: list[str]
    """Those that are not known to be in backoff."""


class QueueFront:
    """What one `Queue` object knows about the first of the `entries` and about its competitors."""

    def __init__(self, zk: Client, entries: str, backoff: RetryBackoff) -> None:
        self._zk = zk
        self._entries = entries
        self._backoff = backoff
        self._skipped = 0  # the number of unusable children in the last listing
        self._chosen: list[str] = []  # the entries that our tasks are claiming
        self._choice = 1.0
        self._race_lost_at = -math.inf
        self._lock_changes = 0  # the last cversion of the parent of the locks
        self._has_competitors = False

    async def read(self, taken: str, watch: Watch | None = None) -> Listing:
        """List the entries that have no lock in `taken`. `watch` fires when there may be others. Raises
        `NoNode` if a parent is missing."""
        if trio.current_time() > self._race_lost_at + RACE_SECONDS:
            self._choice = 1.0
        count = self._skipped + len(self._chosen) + int(self._choice) + SPARE_ENTRIES
        all_locks = taken, INT32_MAX
        while True:
            requests = [(self._entries, count)] if watch else [(self._entries, count), all_locks]
            (names, stat), *others = await first_children(self._zk, requests, watch)
            unclaimed = unclaimed_entries(names, ())
            if unclaimed:  # without entries, the locks are irrelevant and are not watched
                ((locks, parent),) = others or await first_children(self._zk, [all_locks], watch)
                unclaimed = unclaimed_entries(unclaimed, locks)
                self._has_competitors = bool(locks) or parent.cversion - self._lock_changes > _OWN_CHANGES
                self._lock_changes = parent.cversion
            is_complete = len(names) >= stat.num_children
            ready = self._backoff.due(unclaimed, None if is_complete else max(names))
            if ready or is_complete:
                self._skipped = len(names) - len(ready)
                return Listing(unclaimed, ready)
            count *= GROWTH

    @contextmanager
    def choose(self, ready: Sequence[str]) -> Iterator[str]:
        """Yield the entry to claim. During the block, other tasks that share this object avoid it."""
        choice = int(self._choice) if self._has_competitors else 1
        front = front_entries(ready, choice + len(self._chosen))
        name = random.choice([name for name in front if name not in self._chosen][:choice] or front)
        self._chosen.append(name)
        try:
            yield name
        finally:
            self._chosen.remove(name)

    def note_race(self, *, won: bool) -> None:
        if won:
            self._choice = max(1.0, self._choice * CHOICE_DECAY)
        else:
            self._choice, self._race_lost_at = min(CHOICE_MAX, self._choice * GROWTH), trio.current_time()
