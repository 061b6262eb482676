"""Finds the events that the server has withheld because of an ACL, for `watch_config` and `ServiceProvider`.

A withheld event uses up a one-shot watch without a trace. A persistent watch would survive, but it could
conflict with the program's own on the same path, and it would not reveal the write that was withheld.

- A block records the result of each read in its `WatchCheck`. Every `CHECK_SECONDS`, a check compares these
  results with the server's. If one differs, it wakes the block's watch, and the block reads the znode again.
- If only a check has prompted that read, a refusal must not end the block, which thus survives a temporary
  mistake in the ACL.
- All blocks of a client share one timer. The oldest block runs it, and pipelines the requests of all blocks.
- A check reads no data. It also sets no watch, because Apache ZooKeeper before 3.9 would drop the client's
  persistent watch on the same path.
- A znode whose read was refused is checked with getChildren, because older servers ignore the ACL for exists.
"""

from __future__ import annotations

from collections.abc import Collection, Hashable
from contextlib import suppress
from itertools import islice
from typing import Final
from weakref import WeakKeyDictionary

import trio

from coord import (
    Client,
    CoordError,
    EventType,
    GetChildren,
    LiveSession,
    NoAuth,
    Resynced,
    Stat,
    Watch,
    WatchEvent,
)
from coord.client.compound_operations import read_many, stat_many
from coord.client.versions import identity_of, version_without_data
from coord.client.watching import wake_watch

CHECK_SECONDS: Final = 5.0
CHILDREN_PER_CHECK: Final = 20
"""A check covers this many children of a block, in turn. Otherwise, the load on the server would grow with
the number of instances times the number of providers."""

_REFUSED: Final = object()


def is_from_check(event: WatchEvent | Resynced) -> bool:
    """Whether a check has caused `event`, and not the server."""
    return isinstance(event, WatchEvent) and event.type is EventType.NONE


class WatchCheck:
    """Checks the reads of one block that has set `watch` on `path`, and on any of its children.

    With `is_listing`, the block watches the list of children of `path`, and not its data.
    """

    def __init__(self, zk: Client, watch: Watch, path: str, *, is_listing: bool = False) -> None:
        self._zk = zk
        self._watch = watch
        self._path = path
        self._is_listing = is_listing
        self._versions: dict[str, Hashable] = {}
        """What the last read of each path has found. The children are in the order of their next checks."""
        self.outdated: set[str] = set()
        """The paths that the block has to read again."""

    def record(self, path: str, result: Stat | NoAuth | None) -> None:
        """Record the result of a read. None stands for a missing znode."""
        self._versions[path] = self._version_of(path, result)
        self.outdated.discard(path)

    def keep_children(self, paths: Collection[str]) -> None:
        """Stop checking the children that are not among `paths`."""
        for path in self._versions.keys() - {self._path, *paths}:
            del self._versions[path]
            self.outdated.discard(path)

    async def run(self) -> None:
        """Take part in the client's checks until the task is cancelled."""
        await _timers.setdefault(self._zk.session, _Timer()).run(self._zk, self)

    def take_turn(self) -> dict[str, Hashable]:
        """Return the paths for the next check, each with its recorded version."""
        children = (path for path in self._versions if path != self._path)
        paths = [self._path, *islice(children, CHILDREN_PER_CHECK)]
        turn = {path: self._versions.pop(path) for path in paths if path in self._versions}
        self._versions.update(turn)
        return turn

    def compare(self, turn: dict[str, Hashable], results: dict[str, Stat | NoAuth | None]) -> None:
        """Wake the block if a result differs from the version in `turn`, unless it has read that again."""
        for path, version in turn.items():
            is_recorded = path in self._versions and self._versions[path] == version
            if is_recorded and version != self._version_of(path, results[path]):
                self.outdated.add(path)
                wake_watch(self._watch)

    def _version_of(self, path: str, result: Stat | NoAuth | None) -> Hashable:
        if result is None:
            return None
        if isinstance(result, NoAuth):
            return _REFUSED
        if self._is_listing and path == self._path:
            return identity_of(result), result.pzxid
        return version_without_data(result, self._zk.session)


class _Timer:
    """Runs the checks of one client."""

    def __init__(self) -> None:
        self._checks: list[WatchCheck] = []
        self._lock = trio.Lock()
        self._deadline = 0.0  # shared, so that the end of the oldest block does not postpone a check

    async def run(self, zk: Client, check: WatchCheck) -> None:
        """Include `check` until the task is cancelled, and run all checks once no older task does."""
        if not self._checks:
            self._deadline = trio.current_time() + CHECK_SECONDS
        self._checks.append(check)
        try:
            async with self._lock:
                while True:
                    await trio.sleep_until(self._deadline)
                    with suppress(CoordError):  # each block learns from its watch that the session has ended
                        await self._check_all(zk)
                    self._deadline = trio.current_time() + CHECK_SECONDS
        finally:
            self._checks.remove(check)

    async def _check_all(self, zk: Client) -> None:
        turns = {check: check.take_turn() for check in self._checks}
        versions = [item for turn in turns.values() for item in turn.items()]
        refused = sorted({path for path, version in versions if version is _REFUSED})
        listings = await read_many(zk, [GetChildren(path) for path in refused])
        results: dict[str, Stat | NoAuth | None] = {
            path: listing
            for path, listing in zip(refused, listings, strict=True)
            if isinstance(listing, NoAuth)
        }
        paths = sorted({path for path, _ in versions} - results.keys())
        results.update(zip(paths, await stat_many(zk, paths), strict=True))
        for check, turn in turns.items():
            check.compare(turn, results)


_timers: Final = WeakKeyDictionary[LiveSession, _Timer]()
"""The key is not the client, because a `LazyClient` outlives a trio run."""
