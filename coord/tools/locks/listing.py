"""`coord locks` and `coord leader`: list the holders and waiters of a lock, a semaphore or an election.

The commands only read and watch znodes, through `search`. A contender is any client that holds or waits.
The time shown for it is the creation time of its znode, because servers do not know when a lock was acquired.

A path can be a free lock and the parent of other locks at once. The exit code therefore depends only on the
path itself, and the locks below it are indented in the text and have their own field in JSON.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from coord import Client, States, Watch
from coord.tools.command_io import Output
from coord.tools.hidden_paths import hidden_warning
from coord.tools.locks.contenders import LockStatus, OtherUse
from coord.tools.locks.search import LOCKS, lock_search, read_lock_status, why_not_a_lock
from coord.tools.results import Note
from coord.tools.status.command import find_other_use
from coord.wire.paths import is_within

NO_HOLDER = 1
"""The exit code if the lock has no holder, or the election has no leader."""


async def locks(zk: Client, out: Output, path: str, *, watch: bool = False) -> int:
    """Print the holders and waiters of the lock at `path`, and of the locks below it. With `watch`, print
    only those at `path`, after each change. If `path` is a double barrier, print its participants."""
    if watch:
        return await _print_changes(zk, out, path, lambda status: status, with_participants=True)
    status = await _PathReader(zk, path, with_participants=True).read()
    search = lock_search(zk, path, depth_first=True)
    search.exclude(LOCKS, path, ())
    below = [lock for lock in await search.complete(out) if not is_within(path, lock.path)]
    if hidden := search.hidden:
        out(Note(hidden_warning("locks", hidden)))
    return _print(out, replace(status, below=tuple(below), hidden=tuple(hidden)))


async def leader(zk: Client, out: Output, path: str, *, watch: bool = False) -> int:
    """Print the leader and the candidates at `path`. With `watch`, print them after each change."""

    def relabel(status: LockStatus) -> LockStatus:
        return replace(status, no_holder_text="nobody leads", verbs=("leads", "waits"))

    if watch:
        return await _print_changes(zk, out, path, relabel)
    return _print(out, relabel(await _PathReader(zk, path).read()))


class _PathReader:
    """Like `read_lock_status`, but also finds out whether something other than a lock uses the path. It
    looks for other recipes only once, so that watching a busy lock stays cheap."""

    def __init__(self, zk: Client, path: str, *, with_participants: bool = False) -> None:
        self._zk = zk
        self._path = path
        self._with_participants = with_participants
        self._has_looked = False
        self._other_use: OtherUse | None = None

    async def read(self, watch: Watch | None = None) -> LockStatus:
        status = await read_lock_status(
            self._zk, self._path, watch, with_participants=self._with_participants
        )
        if status.contenders and (reason := await why_not_a_lock(self._zk, status)):
            waiters = tuple(replace(contender, holds=False) for contender in status.contenders)
            return replace(status, contenders=waiters, other_use=OtherUse(reason))
        if status.contenders or status.participants or status.queue_command:
            self._other_use = None
            return status
        if not self._has_looked:
            self._other_use = await find_other_use(self._zk, self._path)
            self._has_looked = True
        return replace(status, other_use=self._other_use)


def _print(out: Output, status: LockStatus) -> int:
    """Print the status, and return the exit code."""
    out(status)
    return 0 if status.holders else NO_HOLDER


async def _print_changes(
    zk: Client,
    out: Output,
    path: str,
    relabel: Callable[[LockStatus], LockStatus],
    *,
    with_participants: bool = False,
) -> int:
    """Print the status now and after each change. `relabel` adapts the wording of the status."""

    def shown(status: LockStatus) -> object:
        return status.contenders, status.participants, status.queue_command, status.other_use

    read = _PathReader(zk, path, with_participants=with_participants).read
    # `States` calls `read` after each watch event, and yields only if what is shown has changed.
    async with States(zk.watch(), read, shown) as states:
        async for status in states:
            out(replace(relabel(status), live=True))
            await out.drain()
    return 0
