"""The entries that a consumer knows, in the orders in which `queues.choice` searches them. Sans-I/O."""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass
from itertools import islice, takewhile
from math import inf
from typing import Any, Final

from coord.recipes.queues.layout import rank_of

_BULK_KEYS: Final = 64  # more changes than these are applied to a sorted list in one pass


@dataclass(slots=True)
class Entry:
    """What a consumer knows about one entry."""

    name: str
    rank: str
    identity: object = None  # None until the entry is read
    stored_tries: int = 0
    uncounted_tries: int = 0  # this consumer's failures that it could not store
    due: float = -inf
    is_set_aside_refused: bool = False  # whether that has happened since its last try began
    skipped_until: float = -inf  # finite from a skip until the next successful read
    read_in: int = -1  # the chooser's `_round` at the last read

    @property
    def tries(self) -> int:
        return self.stored_tries + self.uncounted_tries

    @property
    def ready_at(self) -> float:
        return max(self.due, self.skipped_until)


class EntryIndex:
    """Keeps each entry in exactly one of `fresh`, `in_backoff` and the retries. All lists are sorted.

    Only this class changes the lists. To change an entry, call `unfile` before and `file` afterwards.
    """

    def __init__(self, is_failing: Callable[[Entry], bool]) -> None:
        self.entries: Final[dict[str, Entry]] = {}
        """All entries, by name."""
        self.names: Final[list[str]] = []
        """The keys of `entries`."""
        self.fresh: Final[list[str]] = []
        """The entries that are not failing."""
        self.in_backoff: Final[list[tuple[float, str]]] = []
        """The due time and name of each failing entry that was not due at the last `end_backoffs`."""
        self._retries: Final[list[tuple[str, float, str]]] = []
        """The rank, due time and name of each other failing entry."""
        self.ready: Final[list[str]] = []
        """The entries that are not in backoff: those of `fresh` and the retries."""
        self.skipped: Final[set[str]] = set()
        """The entries with a `skipped_until`, all of which are failing."""
        self._is_failing = is_failing

    @property
    def failing(self) -> int:
        """The number of failing entries."""
        return len(self.names) - len(self.fresh)

    def retries_of(self, rank: str) -> Iterator[str]:
        """Return the failing entries of `rank` that are due, starting with the most overdue one."""
        start = bisect_left(self._retries, (rank,))
        retries = takewhile(lambda key: key[0] == rank, islice(self._retries, start, None))
        return (name for _, _, name in retries)

    def add(self, names: Collection[str]) -> None:
        """Add new entries, which are fresh until a read shows otherwise."""
        self.entries.update((name, Entry(name, rank_of(name))) for name in names)
        for keys in (self.names, self.fresh, self.ready):
            _insert(keys, names)

    def forget(self, names: Collection[str]) -> None:
        self.unfile(*map(self.entries.pop, names))
        _remove(self.names, names)

    def file(self, entry: Entry, now: float) -> None:
        if entry.skipped_until > -inf:
            self.skipped.add(entry.name)
        if not self._is_failing(entry):
            insort(self.fresh, entry.name)
            insort(self.ready, entry.name)
        elif entry.ready_at > now:
            insort(self.in_backoff, (entry.ready_at, entry.name))
        else:
            insort(self._retries, (entry.rank, entry.ready_at, entry.name))
            insort(self.ready, entry.name)

    def unfile(self, *entries: Entry) -> None:
        names = [entry.name for entry in entries]
        self.skipped.difference_update(names)
        _remove(self.fresh, names)
        _remove(self.ready, names)
        _remove(self.in_backoff, [(entry.ready_at, entry.name) for entry in entries])
        _remove(self._retries, [(entry.rank, entry.ready_at, entry.name) for entry in entries])

    def end_backoffs(self, now: float) -> None:
        """Turn the entries that have become due into retries."""
        ended = list(takewhile(lambda key: key[0] <= now, self.in_backoff))
        del self.in_backoff[: len(ended)]
        _insert(self._retries, [(self.entries[name].rank, due, name) for due, name in ended])
        _insert(self.ready, [name for _, name in ended])


def _insert(keys: list[Any], new: Collection[Any]) -> None:
    if len(new) > _BULK_KEYS:
        keys.extend(new)
        keys.sort()
        return
    for key in new:
        insort(keys, key)


def _remove(keys: list[Any], old: Collection[Any]) -> None:
    """Remove those of `old` that are in the sorted list `keys`."""
    if len(old) > _BULK_KEYS:
        removed = set(old)
        keys[:] = [key for key in keys if key not in removed]
        return
    for key in old:
        index = bisect_left(keys, key)
        if keys[index : index + 1] == [key]:
            del keys[index]
