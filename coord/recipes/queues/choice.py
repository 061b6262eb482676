"""Chooses the next item of a queue for one consumer. Sans-I/O.

`ItemChooser` remembers the entries that the consumer has listed, and the tries of those that it has read.
`next_step` says what to do next, and `queues.front` makes the requests. The rules are:

- A higher priority comes first, and entries of one priority are taken in order.
- An item is *failing* once it has used up its immediate retries. It then has a backoff. When that has ended,
  it takes turns with the *fresh* items of its priority, which are all the others (`RetryScheduler`).
- Failing items stay at the front of the queue. If there are many, the consumer does not list them again for
  each item, but continues with the entries that it remembers.
- An entry that the consumer *skips* for a while is treated like a failing item.
- While a retry is due, the search for a fresh item is limited by a budget, to which each retry adds.

docs/design/recipes.md gives the reasons.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import chain, islice, takewhile
from math import inf
from typing import Final, NamedTuple

from coord.recipes.queues.backoff import NextItem, RetryScheduler, retry_delay
from coord.recipes.queues.entry_index import Entry, EntryIndex
from coord.recipes.queues.layout import rank_of, unclaimed_entries

SPARE_ENTRIES: Final = 8
"""How many more entries a consumer lists than it expects to need."""
GROWTH: Final = 4
"""Multiplies the size of a listing that was too short."""
RELISTED_MAX: Final = 250
"""Up to this many failing items are listed again for each attempt, which costs less than further requests."""
BATCH_ENTRIES: Final = 32
"""The largest number of entries that are read in one request."""
RANKS_MAX: Final = 1000
"""For how many priorities a consumer remembers whose turn it is."""

READ_COST: Final = 4
"""What reading one entry takes from the budget for searches. Listing one name takes 1."""
FIRST_BUDGET: Final = 3000
"""The least budget of a new consumer. It is enough to list and read about 500 entries."""
BUDGET_PER_RETRY: Final = 16
BUDGET_PER_SECOND: Final = 2000
"""What each second of a failed retry adds. Searching then takes a few percent of the consumer's time."""


class EntryState(NamedTuple):
    """What a read of an entry has shown."""

    identity: object
    """Distinguishes the entry from another one of the same name."""
    tries: int
    age: float
    """The seconds since the last try began, by the consumer's clock."""


@dataclass(slots=True)
class Attempt:
    """What one attempt to take an item has learned from its latest listing."""

    count: int
    """How many children were requested."""
    last: str
    """The last child that was listed."""
    locks: Collection[str]
    expects_deletions: bool
    """Whether other clients have probably deleted entries since they were listed."""
    confirmed: set[str] = field(default_factory=set)
    """The entries after `last` whose existence was checked."""


class ListMore(NamedTuple):
    children: int


class Read(NamedTuple):
    """Read at least the first of these entries, and call `note_read` or `note_gone` for each."""

    names: list[str]


class Confirm(NamedTuple):
    """Check whether these entries exist, call `note_gone` for the others, and add them all to the attempt."""

    names: list[str]


class Take(NamedTuple):
    """These entries are ready, starting with the one whose turn it is."""

    names: list[str]


class Wait(NamedTuple):
    """No entry is ready. The backoff of the entry `name`, if there is one, ends first, at the time `due`."""

    name: str | None
    due: float


Step = ListMore | Read | Confirm | Take | Wait


class ItemChooser:
    """What one consumer knows about a queue. `tries` and `longest_delay` are those of `Queue`, and each `now`
    is a time on one monotonic clock.

    The caller draws `first_turn` and `first_budget` at random, so that consumers that live for only one item
    serve all items between them, but rarely search for long.
    """

    def __init__(
        self, tries: int | None, longest_delay: float, first_turn: NextItem, first_budget: float
    ) -> None:
        self._tries_max = tries or inf
        self._longest_delay = longest_delay
        self._first_turn = first_turn
        self._budget = first_budget
        self._inherited: dict[tuple[str, object], int] = {}  # uncounted tries, by name and identity
        self._start_over()

    def _start_over(self) -> None:
        self._index = EntryIndex(self._is_failing)
        self._entries = self._index.entries
        self._listed_zxid = -inf  # that of the last create or delete before the latest listing
        self._creates = -1  # the number of creates at that listing, modulo 2**31
        self._horizon = ""  # every entry up to this one is known
        self._is_complete = False  # whether every entry is known
        self._children = 0
        self._others = 0  # the number of locks and of children that are not entries
        self._schedulers: dict[str, RetryScheduler] = {}  # by rank
        self._is_surprised = False  # whether an item has turned out to be failing since the last claim
        self._round = 0  # increases when another consumer has retried an item that this one has read

    # -- the output -------------------------------------------------------------------------------------

    def first_count(self, wanted: int) -> int:
        """Return how many children an attempt lists first, if it wants `wanted` candidates."""
        failing = self._index.failing if self._relists else 0
        return self._others + failing + wanted + SPARE_ENTRIES

    def next_step(self, attempt: Attempt, wanted: int, now: float) -> Step:
        """Return the next step of an attempt. Each step other than `Take` and `Wait` leads to another one."""
        self._index.end_backoffs(now)
        first = next(_unlocked(self._index.ready, attempt), None)
        if first is None and self._is_complete:
            waiting = (Wait(name, due) for due, name in self._index.in_backoff if name not in attempt.locks)
            return next(waiting, Wait(None, inf))
        if first is None:
            return _list_more(attempt, len(self._index.names))
        if not self._cannot_be_overtaken(first):
            return _list_more(attempt, bisect_left(self._index.names, first))
        rank = self._entries[first].rank
        if not self._is_failing(self._entries[first]) or self._scheduler(rank).current is NextItem.FIRST:
            return self._step_for(_unlocked(self._index.ready, attempt), attempt, wanted)
        return self._search(rank, attempt) or self._step_for(self._in_turn(rank, attempt), attempt, wanted)

    def must_set_aside(self, name: str) -> bool:
        """Whether the item has no tries left, and is to be moved to the dead letters now."""
        return name in self._entries and self._is_exhausted(self._entries[name])

    @property
    def skipped(self) -> Collection[str]:
        """The entries that were skipped, and that no read has shown since."""
        return self._index.skipped

    def uncounted_tries(self, name: str) -> int:
        return self._entries[name].uncounted_tries if name in self._entries else 0

    def due_time(self, name: str, state: EntryState, now: float) -> float:
        """Return when the backoff of an entry in this state ends.

        The consumer that failed measures the delay from the end of the try. Others measure it from the start,
        because nobody records the end of a crashed try. The server's clock may differ from ours, so a delay
        never lasts longer than if it started now.
        """
        entry = self._entries.get(name)
        is_known = entry is not None and entry.identity == state.identity
        if entry is not None and is_known and entry.stored_tries == state.tries:
            return entry.due
        tries = state.tries + (self.uncounted_tries(name) if is_known else 0)
        return now + retry_delay(tries, self._longest_delay) - max(0.0, state.age)

    @property
    def _relists(self) -> bool:
        """Whether so few items are failing that each attempt lists the entries that it may take."""
        return self._index.failing <= RELISTED_MAX

    def _cannot_be_overtaken(self, name: str) -> bool:
        """Whether no unknown entry precedes `name`. A new entry follows all known ones of its rank."""
        return self._is_complete or name <= self._horizon or self._ends_in(self._entries[name].rank)

    def _ends_in(self, rank: str) -> bool:
        """Whether the first unknown entry may have this rank."""
        return not self._is_complete and bool(self._horizon) and rank_of(self._horizon) == rank

    def _fresh_of(self, rank: str, attempt: Attempt) -> Iterator[str]:
        return takewhile(lambda name: self._entries[name].rank == rank, _unlocked(self._index.fresh, attempt))

    def _search(self, rank: str, attempt: Attempt) -> Step | None:
        """Return the next step toward the first fresh item of `rank`, if there is one within the budget."""
        fresh = list(islice(self._fresh_of(rank, attempt), BATCH_ENTRIES))
        if fresh and self._needs_read(fresh[0]):
            batch = list(filter(self._needs_read, fresh))
            return Read(batch) if self._spend(READ_COST * len(batch)) else None
        if not fresh and self._ends_in(rank):
            step = _list_more(attempt, len(self._index.names))
            return step if self._spend(min(step.children, self._children)) else None
        return None

    def _spend(self, cost: int) -> bool:
        if self._relists:
            return True
        if cost > self._budget:
            return False
        self._budget -= cost
        return True

    def _in_turn(self, rank: str, attempt: Attempt) -> Iterator[str]:
        """Return the ready entries, starting with the fresh or the overdue ones of `rank`."""
        scheduler = self._scheduler(rank)
        following = next(self._fresh_of(rank, attempt), None)
        preferred = _unlocked(self._index.retries_of(rank), attempt)
        if following is None or self._needs_read(following):
            scheduler.note_no_fresh_item()
        elif scheduler.current is NextItem.FRESH:
            preferred = self._fresh_of(rank, attempt)
        elif self._entries[following].tries:  # an immediate retry does not wait for its turn
            preferred = chain([following], preferred)
        return _distinct(chain(preferred, _unlocked(self._index.ready, attempt)))

    def _step_for(self, order: Iterator[str], attempt: Attempt, wanted: int) -> Step:
        """Return the step that takes one of the first `wanted` entries in `order`, or that prepares it."""
        names = list(islice(order, wanted))
        if self._relists and names[0] > attempt.last:
            return _list_more(attempt, 0)
        if self._needs_read(names[0]):
            following = islice(chain(names, order), BATCH_ENTRIES)
            return Read(list(filter(self._needs_read, following)))
        if self._relists:
            return Take([name for name in names if name <= attempt.last])
        is_doubtful = any(name > attempt.last and name not in attempt.confirmed for name in names)
        if attempt.expects_deletions and is_doubtful:
            return Confirm([*names, *islice(order, max(BATCH_ENTRIES, len(attempt.confirmed)))])
        return Take(names)

    def _needs_read(self, name: str) -> bool:
        """A consumer normally reads only the entry that it claims. If that is failing, so may the next be."""
        return self._is_surprised and self._entries[name].read_in < self._round

    # -- the inputs -------------------------------------------------------------------------------------

    def note_new_origin(self) -> None:
        """Record that the session or the parent has changed, so that the names may belong to other items."""
        self._inherited = {
            (name, entry.identity): entry.uncounted_tries
            for name, entry in self._entries.items()
            if entry.uncounted_tries
        }
        self._start_over()

    def note_listing(
        self, names: Sequence[str], *, children: int, changes: int, zxid: int, locks: int
    ) -> None:
        """Record the first `names` of the parent's `children`. `changes` counts their creates and deletes in
        32 bits, and `zxid` is that of the last one."""
        if zxid < self._listed_zxid:
            return  # another task has already passed on a later listing
        entries = unclaimed_entries(names, ())
        is_complete = len(names) >= children
        known = self._index.names
        if not is_complete:
            known = known[: bisect_right(known, max(names))]
        self._index.forget(set(known).difference(entries))
        self._index.add([name for name in entries if name not in self._entries])
        creates = (changes + children) // 2 % 2**31
        if creates != self._creates:
            self._horizon = ""
            self._is_complete = False
        self._horizon = max([self._horizon, *entries[-1:]])
        self._is_complete |= is_complete
        self._listed_zxid = zxid
        self._creates = creates
        self._children = children
        self._others = locks + len(names) - len(entries)

    def note_gone(self, names: Iterable[str]) -> None:
        self._index.forget(self._entries.keys() & names)

    def note_read(self, name: str, state: EntryState | None, now: float) -> None:
        """Record the state of an entry, or None if it is unreadable. Its claim then raises that error."""
        if (entry := self._entries.get(name)) is None:
            return
        entry.read_in = self._round
        if state is None:
            return
        due = self.due_time(name, state, now)
        self._index.unfile(entry)
        if entry.identity != state.identity:
            entry.identity = state.identity
            entry.uncounted_tries = self._inherited.pop((name, state.identity), 0)
            entry.is_set_aside_refused = False
        entry.stored_tries = state.tries
        entry.due = due
        entry.skipped_until = -inf
        self._index.file(entry, now)

    def note_choice(self, name: str, state: EntryState, now: float) -> bool:
        """Like `note_read`, for the chosen entry. Returns whether the choice stands. It does not if the item
        is in backoff, or has failed more often than the choice assumed."""
        if (entry := self._entries.get(name)) is None:
            return False
        expected = entry.tries
        was_read = entry.identity is not None
        self.note_read(name, state, now)
        if not self._is_failing(entry):
            return True
        if entry.tries <= expected:
            return entry.due <= now
        self._is_surprised = True
        if was_read:
            self._round += 1
            entry.read_in = self._round
        return False

    def note_claim(self, name: str, now: float) -> None:
        """Record that a try of the item begins."""
        self._is_surprised = False
        if (entry := self._entries.get(name)) is None:
            return
        is_retry = self._is_failing(entry)
        if is_retry:
            self._budget += BUDGET_PER_RETRY
        if is_retry or entry.rank in self._schedulers:
            self._scheduler(entry.rank).note_claim(now, is_retry=is_retry)
        self._index.unfile(entry)
        entry.is_set_aside_refused = False
        self._index.file(entry, now)

    def note_consumed(self, name: str, identity: object) -> None:
        if name in self._entries and self._entries[name].identity == identity:
            self._index.forget([name])

    def note_failure(self, name: str, identity: object, tries: int, now: float, *, is_counted: bool) -> None:
        """Record that try number `tries` of an item has failed, and whether its claim has stored the try."""
        entry = self._entries.get(name)
        if entry is None or entry.identity != identity or entry.tries > tries:
            return
        self._index.unfile(entry)
        if is_counted:
            entry.stored_tries = tries - entry.uncounted_tries
        else:
            entry.uncounted_tries = tries - entry.stored_tries
        entry.due = now + retry_delay(tries, self._longest_delay)
        self._index.file(entry, now)
        if retry_delay(tries - 1, self._longest_delay):
            self._budget += BUDGET_PER_SECOND * self._scheduler(entry.rank).note_failed_retry(now)

    def note_refused_set_aside(self, name: str, now: float) -> None:
        """Record that an item cannot be moved to the dead letters. It backs off, and is then tried again."""
        if (entry := self._entries.get(name)) is not None:
            self._index.unfile(entry)
            entry.is_set_aside_refused = True
            entry.due = now + retry_delay(entry.tries, self._longest_delay)
            self._index.file(entry, now)

    def note_unreadable(self, name: str, until: float, now: float) -> None:
        """Skip an entry that may not be read. So may the next ones, which are therefore read in batches."""
        if (entry := self._entries.get(name)) is None:
            return
        self._is_surprised = True
        if entry.read_in == self._round:
            self._round += 1
        entry.read_in = self._round
        self.skip(name, until, now)

    def skip(self, name: str, until: float, now: float) -> None:
        """Do not offer the entry before the time `until`. A time of -inf ends the skip."""
        if (entry := self._entries.get(name)) is not None:
            self._index.unfile(entry)
            entry.skipped_until = until
            self._index.file(entry, now)

    # -- the state --------------------------------------------------------------------------------------

    def _is_exhausted(self, entry: Entry) -> bool:
        return entry.tries >= self._tries_max and not entry.is_set_aside_refused

    def _is_failing(self, entry: Entry) -> bool:
        """An exhausted item counts as fresh, so that it is moved without a delay."""
        if entry.skipped_until > -inf:
            return True
        return retry_delay(entry.tries, self._longest_delay) > 0 and not self._is_exhausted(entry)

    def _scheduler(self, rank: str) -> RetryScheduler:
        if rank not in self._schedulers:
            if len(self._schedulers) >= RANKS_MAX:
                self._schedulers.clear()
            self._schedulers[rank] = RetryScheduler(self._first_turn)
        return self._schedulers[rank]


def _list_more(attempt: Attempt, known: int) -> ListMore:
    """Doubling the number of `known` entries keeps the total length of all listings linear."""
    return ListMore(max(GROWTH * attempt.count, 2 * known))


def _unlocked(names: Iterable[str], attempt: Attempt) -> Iterator[str]:
    return (name for name in names if name not in attempt.locks)


def _distinct(names: Iterable[str]) -> Iterator[str]:
    seen: set[str] = set()
    for name in names:
        if name not in seen:
            seen.add(name)
            yield name
