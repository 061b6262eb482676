"""The log of a rate limiter's recent permits: one znode, changed by compare-and-set.

- An entry leaves the log only when a lower bound of its age has reached the period.
- A write is based on one `Snapshot`, so it fails if that came from a lagging member or another client was
  faster. The limit therefore depends on neither sessions nor the wait queue.
- The permits of a write are *unclaimed* until a caller gets them. The next write refunds unclaimed permits.
  A refund changes the entry's id, so it cannot be applied twice.
- One task at a time may use a `PermitLog`, from its `read` to its `write`.
"""

from __future__ import annotations

import math
import secrets
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

import trio

from coord import Client, Node, Stat
from coord.client.compound_operations import get_many, is_standalone
from coord.internal.backoff import count_conflict
from coord.recipes.base.json_data import encode_json, parse_json
from coord.recipes.errors import LayoutConflict

BUCKETS: Final = 50  # small grants share an entry until it has `limit / BUCKETS` permits
_UNSTAMPED: Final = -1  # the epoch of an entry that its znode's last write has added


class Settings(NamedTuple):
    """The arguments of a `RateLimiter`."""

    path: str
    limit: int
    period: float
    monotonic_only: bool

    @property
    def state_path(self) -> str:
        return f"{self.path.rstrip('/')}/state"

    @property
    def waiters_path(self) -> str:
        return f"{self.path.rstrip('/')}/waiters"


class _Entry(NamedTuple):
    id: str
    permits: int
    limit: int
    epoch: int
    server_ms: int
    wall_ms: int


@dataclass(slots=True)
class Snapshot:
    """The result of one read, with the changes that the next write will store."""

    stored: list[_Entry]
    entries: list[_Entry]
    version: int
    waiters: int
    """The number of znodes in the wait queue."""
    refunded: frozenset[str]
    """The ids of the entries whose unclaimed permits are not in `entries`."""

    @property
    def is_changed(self) -> bool:
        return self.entries != self.stored

    @property
    def has_refunds(self) -> bool:
        return any(entry.id in self.refunded for entry in self.stored)


class PermitLog:
    """One client's access to the log, and what it knows about the age of the entries in one trio run."""

    def __init__(self, zk: Client, settings: Settings, wall_ms: Callable[[], int]) -> None:
        self._zk = zk
        self._settings = settings
        self._wall_ms = wall_ms
        self._header = {"period": settings.period, "monotonic_only": settings.monotonic_only}
        self._expiry: dict[str, float] = {}  # by entry id, on trio's clock
        self._estimated: set[str] = set()  # the ids that `_estimate_ages` can skip
        self._unclaimed = Counter[str]()  # by entry id, also of the writes whose outcome is unknown
        self._standalone: dict[int, bool] = {}  # for the last epoch in which the server was asked

    # -- reading --------------------------------------------------------------------------------------

    async def read(self) -> Snapshot:
        """Read the log. Raises `LayoutConflict` if it has other settings or cannot be parsed."""
        paths = [self._settings.state_path, self._settings.waiters_path]
        while len(nodes := [node for node in await get_many(self._zk, paths) if node]) < len(paths):
            count_conflict(self._settings.state_path)
            for path in paths:
                await self._zk.ensure_path(path)
        state, waiters = nodes
        stored = [await self._comparable(entry, state.stat) for entry in self._parse(state)]
        self._expiry = {entry.id: self._expiry[entry.id] for entry in stored if entry.id in self._expiry}
        self._estimated.intersection_update(self._expiry)
        entries = [self._without_unclaimed(entry) for entry in stored]
        self._prune(entries)
        return Snapshot(
            stored, entries, state.stat.version, waiters.stat.num_children, frozenset(self._unclaimed)
        )

    def _parse(self, state: Node) -> list[_Entry]:
        try:
            fields: Any = parse_json(state.data) if state.data else {**self._header, "log": []}
            entries = [_Entry(str(name), *map(int, rest)) for name, *rest in fields["log"]]
        except (ValueError, TypeError, KeyError, OverflowError):
            fields = {}
        if not self._header.items() <= fields.items():
            why = f"expected a rate limiter with {self._header}, got {state.data[:60]!r}: use another path"
            raise LayoutConflict(why, path=self._settings.path)
        return entries

    def _without_unclaimed(self, entry: _Entry) -> _Entry:
        if entry.id not in self._unclaimed:
            return entry
        return entry._replace(id=entry.id + "r", permits=entry.permits - self._unclaimed[entry.id])

    # -- expiry ---------------------------------------------------------------------------------------

    async def count_free(self, snapshot: Snapshot, wanted: int) -> int:
        """Return the number of free permits. This may cost a write if fewer than `wanted` seem to be free."""
        if self._prune(snapshot.entries) < wanted and not self._settings.monotonic_only:
            await self._estimate_ages(snapshot.entries)
        return self._prune(snapshot.entries)

    def next_expiry(self, snapshot: Snapshot) -> float:
        """Return the trio time at which more permits become free."""
        return min((self._expiry[entry.id] for entry in snapshot.entries), default=math.inf)

    def _prune(self, entries: list[_Entry]) -> int:
        """Remove the expired entries, and return the number of free permits."""
        now = trio.current_time()
        if_new = now + self._settings.period
        entries[:] = [e for e in entries if e.permits and self._expiry.setdefault(e.id, if_new) > now]
        limit = min([self._settings.limit, *(entry.limit for entry in entries)])
        return limit - sum(entry.permits for entry in entries)

    async def _estimate_ages(self, entries: list[_Entry]) -> None:
        """Let other clients' entries expire earlier if both the leader's clock and ours show their age."""
        if all(entry.id in self._estimated for entry in entries):
            return
        write = await self._zk.set(self._settings.waiters_path, b"")  # its `mtime` is the leader's time
        now_ms = self._wall_ms()
        for index, entry in enumerate(entries):
            if entry.id not in self._estimated:
                entry = await self._comparable(entry, write)
                entries[index] = entry = entry._replace(wall_ms=min(entry.wall_ms, now_ms))
                age = (min(write.mtime - entry.server_ms, now_ms - entry.wall_ms) - 1) / 1000  # rounded down
                expiry = trio.current_time() + self._settings.period - age
                self._expiry[entry.id] = min(self._expiry[entry.id], expiry)
                self._estimated.add(entry.id)

    async def _comparable(self, entry: _Entry, write: Stat) -> _Entry:
        """Return `entry` with a timestamp that can be compared with that of a later `write`."""
        epoch = write.mzxid >> 32
        is_same_clock = entry.epoch == epoch or (
            entry.epoch != _UNSTAMPED and await self._is_standalone(epoch)
        )
        server_ms = min(entry.server_ms, write.mtime) if is_same_clock else write.mtime
        return entry._replace(epoch=epoch, server_ms=server_ms)

    async def _is_standalone(self, epoch: int) -> bool:
        """A standalone server begins an epoch at each start, but all of its epochs have one clock."""
        if epoch not in self._standalone:
            self._standalone = {epoch: await is_standalone(self._zk)}
        return self._standalone[epoch]

    # -- writing --------------------------------------------------------------------------------------

    async def add(self, snapshot: Snapshot, permits: int, *, delete: str | None = None) -> str:
        """Store `permits` free permits as unclaimed, and return the id of their entry. The same transaction
        deletes the znode at `delete`."""
        entries, limit = snapshot.entries, self._settings.limit
        new = _Entry(secrets.token_hex(8), permits, limit, _UNSTAMPED, 0, self._wall_ms())
        # A merged entry counts as new, so merging with another limit would keep that limit in force.
        last = next((entry for entry in reversed(entries) if entry.limit == limit), None)
        if last is not None and last.permits + permits <= math.ceil(limit / BUCKETS):
            entries.remove(last)
            new = new._replace(permits=last.permits + permits)
        entries.append(new)
        self._unclaimed[new.id] = permits
        await self.write(snapshot, delete=delete)
        self._expiry[new.id] = trio.current_time() + self._settings.period
        self._estimated.add(new.id)
        return new.id

    async def write(self, snapshot: Snapshot, *, delete: str | None = None) -> None:
        """Store the entries of `snapshot`. Raises `BadVersion` if the log has changed since its read."""
        path = self._settings.state_path
        data = encode_json({**self._header, "log": snapshot.entries})
        async with self._zk.transaction() as transaction:
            transaction.set(path, data, version=snapshot.version)
            if snapshot.version == -1:  # after a wraparound; -1 means "any", so check the next version
                transaction.check(path, 0)
            if delete is not None:
                transaction.delete(delete)
        self._forget_refunded(snapshot)  # an earlier write that is still on its way will fail now

    # -- refunds --------------------------------------------------------------------------------------

    @property
    def has_unclaimed(self) -> bool:
        return bool(self._unclaimed)

    def claim(self, entry_id: str, permits: int) -> None:
        """Record that a caller gets `permits` of the entry that `add` has just returned."""
        self._unclaimed -= Counter({entry_id: permits})

    def unclaim(self, entry_id: str, permits: int) -> None:
        """Undo `claim` for a caller that will not return its permits."""
        self._unclaimed[entry_id] += permits

    async def refund(self) -> None:
        """Remove the unclaimed permits from the log. Raises `BadVersion` if another client was faster."""
        if not self._unclaimed:
            return
        await self._zk.sync(self._settings.state_path)  # the connected server may not have seen the write yet
        snapshot = await self.read()
        if snapshot.has_refunds:
            await self.write(snapshot)
        else:
            self._forget_refunded(snapshot)

    def _forget_refunded(self, snapshot: Snapshot) -> None:
        for entry_id in snapshot.refunded:
            del self._unclaimed[entry_id]
