"""The log of a rate limiter's recent permits: one znode, changed by compare-and-set.

- An entry leaves the log only when a lower bound of its age has reached the period.
- A write is based on one `Snapshot`, so it fails if that came from a lagging member or another client was
  faster. The limit therefore depends on neither sessions nor the wait queue.
- The permits of a write are *unclaimed* until a caller gets them. The next write removes unclaimed permits.
  That changes the entry's id, so it cannot be applied twice.
- One task at a time may use a `PermitLog`, from its read to its write.
"""

from __future__ import annotations

import math
import re
import secrets
from bisect import bisect_right
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Any, Final, NamedTuple

import trio

from coord import Client, Node, Stat, Transaction
from coord.client.compound_operations import get_many, is_standalone
from coord.client.conflict_backoff import count_conflict
from coord.recipes.base.json_data import encode_json, parse_json
from coord.recipes.errors import LayoutConflict

STATE: Final = "state"
WAITERS: Final = "waiters"
BUCKETS: Final = 50  # small grants share an entry until it has `limit / BUCKETS` permits
ENTRIES_MAX: Final = 2 * BUCKETS + 1
PAUSES_MAX: Final = 20
_STEM_LENGTH: Final = 16  # the start of an id, which stays when new permits are merged into the entry
_PAUSE_ID: Final = re.compile(r"pause-([0-9]{1,13})-[0-9a-f]+")  # the number is its duration in milliseconds
_UNSTAMPED: Final = -1  # the epoch of an entry that its znode's last write has added


class Settings(NamedTuple):
    """The arguments of a `RateLimiter`."""

    path: str
    limit: int
    period: float
    monotonic_only: bool

    @property
    def state_path(self) -> str:
        return f"{self.path.rstrip('/')}/{STATE}"

    @property
    def waiters_path(self) -> str:
        return f"{self.path.rstrip('/')}/{WAITERS}"

    @property
    def znode_paths(self) -> tuple[str, str]:
        return self.state_path, self.waiters_path


class _Entry(NamedTuple):
    id: str
    permits: int
    limit: int
    epoch: int
    server_ms: int
    wall_ms: int

    @property
    def is_pause(self) -> bool:
        return self.limit == 0

    def lifetime(self, period: float) -> float:
        pause = _PAUSE_ID.fullmatch(self.id) if self.is_pause else None
        return int(pause[1]) / 1000 if pause else period


def _decode(data: bytes) -> tuple[dict[str, Any], list[_Entry]]:
    """Return the fields of the log and its entries. Invalid data has neither."""
    try:
        fields: Any = parse_json(data)
        return fields, [_Entry(str(name), *map(int, rest)) for name, *rest in fields["log"]]
    except (ValueError, TypeError, KeyError, OverflowError):
        return {}, []


class Usage(NamedTuple):
    """What an observer can tell from a log. `limit` is None if no entry has stored it."""

    used: int
    limit: int | None
    period: float
    paused_until_ms: int | None


def usage_of(data: bytes, stat: Stat, now_ms: int) -> Usage | None:
    """Interpret the znode `STATE` by the server's timestamps. Returns None if it is not a log."""
    fields, entries = _decode(data)
    period = fields.get("period")
    if not isinstance(period, int | float) or not 0 < period < math.inf or "monotonic_only" not in fields:
        return None

    def end_ms(entry: _Entry) -> float:
        return (stat.mtime if entry.epoch == _UNSTAMPED else entry.server_ms) + entry.lifetime(period) * 1000

    grants = [entry for entry in entries if not entry.is_pause]
    recent = [entry for entry in grants if end_ms(entry) > now_ms]
    limit = min((entry.limit for entry in recent or grants[-1:]), default=None)
    pause_end_ms = max((end_ms(entry) for entry in entries if entry.is_pause), default=0)
    paused_until_ms = round(pause_end_ms) if pause_end_ms > now_ms else None
    return Usage(sum(entry.permits for entry in recent), limit, period, paused_until_ms)


@dataclass(slots=True)
class Snapshot:
    """The result of one read, with the changes that the next write will store."""

    stored: list[_Entry]
    entries: list[_Entry]
    version: int
    waiters: int
    """The number of znodes in the wait queue."""
    unclaimed: frozenset[str]
    """The ids of the entries whose unclaimed permits are not in `entries`."""

    @property
    def is_changed(self) -> bool:
        return self.entries != self.stored

    @property
    def has_unclaimed(self) -> bool:
        return any(entry.id in self.unclaimed for entry in self.stored)

    @property
    def has_many_pauses(self) -> bool:
        return sum(entry.is_pause for entry in self.entries) >= PAUSES_MAX


class PermitLog:
    """One client's access to the log, and what it knows about the age of the entries in one trio run."""

    def __init__(self, zk: Client, settings: Settings, wall_ms: Callable[[], int]) -> None:
        self._zk = zk
        self._settings = settings
        self._wall_ms = wall_ms
        self._header = {"period": settings.period, "monotonic_only": settings.monotonic_only}
        self._bucket = -(-settings.limit // BUCKETS)
        self._expiry: dict[str, float] = {}  # by entry id, on trio's clock
        self._estimated: set[str] = set()  # the ids that `estimate_ages` can skip
        self._unclaimed = Counter[str]()  # by entry id, also of the writes whose outcome is unknown
        self._standalone: dict[int, bool] = {}  # for the last epoch in which the server was asked

    # -- reading --------------------------------------------------------------------------------------

    async def read(self) -> Snapshot:
        """Read the log. Raises `LayoutConflict` if it has other settings or cannot be parsed."""
        while (snapshot := await self.load(await get_many(self._zk, self._settings.znode_paths))) is None:
            count_conflict(self._settings.state_path)
            await self.create_znodes()
        return snapshot

    async def create_znodes(self) -> None:
        for path in self._settings.znode_paths:
            await self._zk.ensure_path(path)

    async def load(self, nodes: Sequence[Node | None]) -> Snapshot | None:
        """Like `read`, for the `nodes` that the caller has read. Returns None if one of them is missing."""
        state, waiters = nodes
        if state is None or waiters is None:
            return None
        stored = [await self._comparable(entry, state.stat) for entry in self._parse(state)]
        self._expiry = {entry.id: self._expiry[entry.id] for entry in stored if entry.id in self._expiry}
        self._estimated.intersection_update(self._expiry)
        entries = [self._without_unclaimed(entry) for entry in stored]
        self._prune(entries)
        return Snapshot(
            stored, entries, state.stat.version, waiters.stat.num_children, frozenset(self._unclaimed)
        )

    def _parse(self, state: Node) -> list[_Entry]:
        fields, entries = _decode(state.data) if state.data else (self._header, [])
        if not self._header.items() <= fields.items():
            why = f"expected a rate limiter with {self._header}, got {state.data[:60]!r}: use another path"
            raise LayoutConflict(why, path=self._settings.path)
        return entries

    def _without_unclaimed(self, entry: _Entry) -> _Entry:
        if entry.id not in self._unclaimed:
            return entry
        return entry._replace(id=entry.id + "r", permits=entry.permits - self._unclaimed[entry.id])

    # -- expiry ---------------------------------------------------------------------------------------

    def count_free(self, snapshot: Snapshot) -> int:
        """Remove the expired entries, and return the number of free permits, which may be negative."""
        self._prune(snapshot.entries)
        return self._free_beside(snapshot.entries)

    def seconds_until_free(self, snapshot: Snapshot, permits: int) -> float:
        """Return how long it takes until `permits` have become free, if nobody else takes or returns any."""
        periods, last_permits = divmod(permits - 1, self._settings.limit)
        entries = sorted(snapshot.entries, key=lambda entry: self._expiry[entry.id])
        counts = range(len(entries))
        expired = bisect_right(counts, last_permits, key=lambda count: self._free_beside(entries[count:]))
        seconds = self._expiry[entries[expired - 1].id] - trio.current_time() if expired else 0.0
        return max(0.0, seconds) + periods * self._settings.period

    def next_expiry(self, snapshot: Snapshot) -> float:
        """Return the trio time at which more permits become free."""
        return min((self._expiry[entry.id] for entry in snapshot.entries), default=math.inf)

    def _free_beside(self, entries: list[_Entry]) -> int:
        limit = min([self._settings.limit, *(entry.limit for entry in entries)])
        return limit - sum(entry.permits for entry in entries)

    def _lifetime(self, entry: _Entry) -> float:
        return entry.lifetime(self._settings.period)

    def _prune(self, entries: list[_Entry]) -> None:
        """Remove the entries that have expired or are empty."""
        now = trio.current_time()
        for entry in entries:
            if entry.id not in self._expiry:
                self._expiry[entry.id] = now + self._lifetime(entry)
        entries[:] = [entry for entry in entries if entry.permits > 0 and self._expiry[entry.id] > now]

    def can_estimate_ages(self, snapshot: Snapshot) -> bool:
        """Whether `estimate_ages` may free more permits."""
        return any(map(self._lacks_estimate, snapshot.entries))

    def _lacks_estimate(self, entry: _Entry) -> bool:
        may_estimate = entry.is_pause or not self._settings.monotonic_only
        return may_estimate and entry.id not in self._estimated and entry.epoch != _UNSTAMPED

    async def estimate_ages(self, snapshot: Snapshot) -> None:
        """Let other clients' entries expire earlier if both the leader's clock and ours show their age."""
        entries = snapshot.entries
        write = await self._zk.set(self._settings.waiters_path, b"")  # its `mtime` is the leader's time
        now_ms = self._wall_ms()
        for index, entry in enumerate(entries):
            if self._lacks_estimate(entry):
                entry = await self._comparable(entry, write)
                entries[index] = entry = entry._replace(wall_ms=min(entry.wall_ms, now_ms))
                age = (min(write.mtime - entry.server_ms, now_ms - entry.wall_ms) - 1) / 1000  # rounded down
                expiry = trio.current_time() + self._lifetime(entry) - age
                self._expiry[entry.id] = min(self._expiry[entry.id], expiry)
                self._estimated.add(entry.id)

    async def _comparable(self, entry: _Entry, write: Stat) -> _Entry:
        """Return `entry` with a timestamp that can be compared with that of a later `write`."""
        epoch = write.mzxid >> 32
        is_same_clock = entry.epoch == epoch or (
            entry.epoch != _UNSTAMPED and (entry.is_pause or await self._is_standalone(epoch))
        )
        server_ms = min(entry.server_ms, write.mtime) if is_same_clock else write.mtime
        return entry._replace(epoch=epoch, server_ms=server_ms)

    async def _is_standalone(self, epoch: int) -> bool:
        """A standalone server begins an epoch at each start, but all of its epochs have one clock."""
        if epoch not in self._standalone:
            self._standalone = {epoch: await is_standalone(self._zk)}
        return self._standalone[epoch]

    # -- changes --------------------------------------------------------------------------------------

    def add_unclaimed(self, snapshot: Snapshot, permits: int) -> str:
        """Add free permits to `snapshot`, and return the id of their entry."""
        entry_id = self.add(snapshot, permits)
        self._unclaimed[entry_id] = permits
        return entry_id

    def add(self, snapshot: Snapshot, permits: int) -> str:
        """Add permits to `snapshot`, whether or not they are free, and return the id of their entry."""
        entries = snapshot.entries
        limit = self._settings.limit
        new = _Entry(secrets.token_hex(_STEM_LENGTH // 2), permits, limit, _UNSTAMPED, 0, self._wall_ms())
        # A merged entry counts as new, so merging with another limit would keep that limit in force.
        last = next((entry for entry in reversed(entries) if entry.limit == limit), None)
        if last is not None and last.permits + permits <= self._bucket:
            entries.remove(last)
            new = new._replace(id=_stem(last.id) + new.id, permits=last.permits + permits)
        if len(entries) >= ENTRIES_MAX:
            self._merge_neighbors(entries)
        entries.append(new)
        return new.id

    def _merge_neighbors(self, entries: list[_Entry]) -> None:
        """Merge the oldest small pair, or else the smallest. The result has the age of the newer entry."""
        own = [entry for entry in entries if entry.limit == self._settings.limit]
        if pairs := list(pairwise(own)):
            older, newer = min(pairs, key=lambda pair: max(self._bucket, pair[0].permits + pair[1].permits))
            entries[entries.index(newer)] = newer._replace(permits=older.permits + newer.permits)
            entries.remove(older)

    def refund(self, snapshot: Snapshot, entry_id: str, permits: int) -> None:
        """Return permits that a caller got from `entry_id`, unless that entry has left the log."""
        for index, entry in enumerate(snapshot.entries):
            if _stem(entry.id) == _stem(entry_id):
                snapshot.entries[index] = entry._replace(permits=entry.permits - permits)

    def pause(self, snapshot: Snapshot, seconds: float) -> None:
        """Add a pause to `snapshot`. It replaces those that are no longer, and all if there are many."""
        if snapshot.has_many_pauses:
            self._prune(snapshot.entries)
            ends = [self._expiry[entry.id] for entry in snapshot.entries if entry.is_pause]
            seconds = max([seconds, *(end - trio.current_time() for end in ends)])
            snapshot.entries[:] = [entry for entry in snapshot.entries if not entry.is_pause]
        pause_id = f"pause-{math.ceil(seconds * 1000)}-{secrets.token_hex(8)}"
        new = _Entry(pause_id, 1, 0, _UNSTAMPED, 0, self._wall_ms())
        duration = self._lifetime(new)
        kept = (each for each in snapshot.entries if not each.is_pause or self._lifetime(each) > duration)
        snapshot.entries[:] = [*kept, new]

    # -- writing --------------------------------------------------------------------------------------

    def add_write(self, transaction: Transaction, snapshot: Snapshot) -> None:
        """Let `transaction` store `snapshot`. It fails with `BadVersion` if the log has changed since."""
        path = self._settings.state_path
        transaction.set(
            path, encode_json({**self._header, "log": snapshot.entries}), version=snapshot.version
        )
        if snapshot.version == -1:  # after a wraparound; -1 means "any", so check the next version
            transaction.check(path, 0)

    def note_stored(self, snapshot: Snapshot) -> None:
        """Record that the write of `snapshot` has succeeded. Its new entries age from this moment."""
        snapshot.version += 1
        self._forget_unclaimed(snapshot)  # an earlier write that is still on its way will fail now
        for entry in snapshot.entries:
            if entry.epoch == _UNSTAMPED:
                self._expiry[entry.id] = trio.current_time() + self._lifetime(entry)
                self._estimated.add(entry.id)

    # -- unclaimed permits ----------------------------------------------------------------------------

    @property
    def has_unclaimed(self) -> bool:
        return bool(self._unclaimed)

    def claim(self, entry_id: str, permits: int) -> None:
        """Record that `permits` of a new entry need no removal, because a caller gets them or the server has
        rejected their write."""
        self._unclaimed -= Counter({entry_id: permits})

    def unclaim(self, entry_id: str, permits: int) -> None:
        """Undo `claim` for a caller that will not return its permits."""
        self._unclaimed[entry_id] += permits

    async def remove_unclaimed(self) -> None:
        """Remove the unclaimed permits from the log. Raises `BadVersion` if another client was faster."""
        if not self._unclaimed:
            return
        await self._zk.sync(self._settings.state_path)  # the connected server may not have seen the write yet
        snapshot = await self.read()
        if snapshot.has_unclaimed:
            async with self._zk.transaction() as transaction:
                self.add_write(transaction, snapshot)
        self._forget_unclaimed(snapshot)

    def _forget_unclaimed(self, snapshot: Snapshot) -> None:
        for entry_id in snapshot.unclaimed:
            del self._unclaimed[entry_id]


def _stem(entry_id: str) -> str:
    return entry_id[:_STEM_LENGTH]
