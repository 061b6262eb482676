"""Finds the next item of a queue by listing only its first entries, and avoids races with other consumers.

- A listing is extended until it has a usable entry or is complete, so a consumer never sleeps in front of an
  item that it could take. The same code works on the complete listings of Apache ZooKeeper.
- A consumer takes the first usable entry, unless it has just lost races against consumers that are still
  active. It then chooses at random among the first entries of the same priority.
- If the first usable entries are failing items, `retries.Turns` chooses between them and the first fresh one.
- A consumer normally reads only the entry that it claims. If that entry turns out to be failing, others
  probably are, too, so the consumer reads the next entries in batches. It keeps none of their data.
"""

from __future__ import annotations

import math
import random
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import islice
from typing import Final, NamedTuple

import trio

from coord import Client, GetData, Stat, Watch
from coord.client.compound_operations import first_children, read_many
from coord.recipes.queues.layout import INT32_MAX, child_path, front_entries, rank_of, unclaimed_entries
from coord.recipes.queues.retries import RetryBackoff, Turn, Turns, tries_of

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
BATCH_ENTRIES: Final = 32
"""The largest number of entries that are read in one request."""
BATCH_BYTES: Final = 512 * 1024
"""The size of a batch if its entries are as large as the largest one of the previous read."""
RANKS_MAX: Final = 1000
"""For how many priorities a consumer remembers whose turn it is."""

_OWN_CHANGES: Final = 2  # a consumer creates and deletes one lock between two listings


class Listing(NamedTuple):
    """The unclaimed entries at the front of a queue, in order. If none is ready, these are all of them."""

    unclaimed: list[str]
    ready: list[str]
    """Those that are not known to be in backoff, starting with the one whose turn it is."""


class QueueFront:
    """What one `Queue` object knows about the first of the `entries` and about its competitors."""

    def __init__(self, zk: Client, entries: str, backoff: RetryBackoff, tries: int | None) -> None:
        self._zk = zk
        self._entries = entries
        self._backoff = backoff
        self._tries = tries
        self._turns: dict[str, Turns] = {}  # by rank
        self._candidates: list[str] = []  # the first ready entries of the last listing
        self._outdated: set[str] | None = None  # if not None, these and all unknown entries are to be read
        self._entry_bytes = 0  # the size of the largest entry of the last read
        self._skipped = 0  # the number of children that the last listing had to pass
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
            failing, following = await self._scan(ready)
            if following or is_complete:
                ready = [name for name in ready if not self._backoff.is_in_backoff(name)]
                self._skipped = len(names) - len(ready) + len(failing)
                ready = self._in_turn(ready, failing, following)
                self._candidates = ready[:BATCH_ENTRIES]
                self._outdated = None
                return Listing(unclaimed, ready)
            count *= GROWTH

    async def _scan(self, names: list[str]) -> tuple[list[str], str | None]:
        """Return the due failing items at the start of `names`, which all have one priority, and the due
        entry at which the scan has stopped. That is None if later entries could affect the choice."""
        failing: list[str] = []
        for index, name in enumerate(names):
            if failing and rank_of(name) != rank_of(failing[0]):
                return failing, name
            if self._needs_read(name):
                await self._read_batch(names[index : index + BATCH_ENTRIES])
            if self._backoff.is_in_backoff(name):
                continue
            if not self._backoff.is_failing(self._backoff.tries(name)):
                return failing, name
            if not failing and self._turns_of(name).current is Turn.FIRST:
                return failing, name
            failing.append(name)
        return failing, None

    def _needs_read(self, name: str) -> bool:
        return self._outdated is not None and (name in self._outdated or self._backoff.tries(name) is None)

    async def _read_batch(self, names: list[str]) -> None:
        """Update the backoff of the first `names` that need it."""
        count = max(1, BATCH_BYTES // max(1, self._entry_bytes))
        batch = list(islice(filter(self._needs_read, names), count))
        results = await read_many(self._zk, [GetData(child_path(self._entries, name)) for name in batch])
        self._entry_bytes = 0
        for name, result in zip(batch, results, strict=True):
            stat = result[1] if isinstance(result, tuple) else None
            if stat is not None:
                self._entry_bytes = max(self._entry_bytes, stat.data_length)
            if stat is not None and tries_of(stat) < (self._tries or math.inf):
                self._backoff.note(name, stat)
            else:  # the attempt to claim it handles the error, or dead-letters it without a delay
                self._backoff.note_fresh(name)
        if self._outdated:
            self._outdated.difference_update(batch)

    def _turns_of(self, name: str) -> Turns:
        rank = rank_of(name)
        if rank not in self._turns:
            if len(self._turns) >= RANKS_MAX:
                self._turns.clear()
            self._turns[rank] = Turns()
        return self._turns[rank]

    def _in_turn(self, ready: list[str], failing: list[str], following: str | None) -> list[str]:
        """Reorder the entries of the first priority in `ready`, given the result of `_scan`."""
        if not failing:
            return ready
        turns = self._turns_of(failing[0])
        rank = rank_of(failing[0])
        preferred = sorted(failing, key=self._backoff.delay_end)
        if following is None or rank_of(following) != rank:
            turns.note_no_fresh_item()
        elif turns.current is Turn.FRESH:
            preferred = [name for name in ready if name >= following and rank_of(name) == rank]
        elif self._backoff.tries(following):  # an immediate retry does not wait for its turn
            preferred.insert(0, following)
        position = {name: index for index, name in enumerate(preferred)}
        return sorted(ready, key=lambda name: position.get(name, len(position)))

    def note_entry(self, name: str, stat: Stat) -> bool:
        """Record the state of the chosen entry; returns whether the choice stands. It does not if the item is
        delayed, or if the choice relied on a wrong number of tries."""
        expected = self._backoff.tries(name) or 0
        tries = tries_of(stat)
        is_in_backoff = self._backoff.note(name, stat)
        if tries > expected and self._backoff.is_failing(tries):
            self._outdated = set(self._candidates) - {name}
            self._entry_bytes = stat.data_length
            return False
        return not is_in_backoff and (tries >= expected or not self._turns)

    def note_claim(self, name: str, tries: int) -> None:
        """Record that try number `tries` of an item begins."""
        if turns := self._turns.get(rank_of(name)):
            turns.note_claim(is_failing=self._backoff.is_failing(tries - 1))

    def note_failure(self, name: str, tries: int) -> None:
        """Record that try number `tries` of an item has failed."""
        self._backoff.note_failure(name, tries)
        if self._backoff.is_failing(tries - 1):
            self._turns_of(name).note_failed_retry()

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
