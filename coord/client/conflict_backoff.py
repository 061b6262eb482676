"""Slows down the retry loops that make no progress. docs/design/client.md ("Backoff") has the reasons.

A loop that repeats a step after a conflict calls `count_conflict`, as `Retry` does. If the conflicts on one
znode continue, and no write of the task succeeds in between, the client pauses before it raises the task's
next error. The pause thus precedes the read of the next attempt, and does not make another conflict likelier.

If a repeated read returns a new result, another client has made progress, and the task has only lost a race.
The pause then stays short. It is not zero, because the change may be unrelated to the conflict.

A loop in which some writes succeed, although it makes no progress, uses its own `ConflictBackoff` instead.
So does a loop whose child tasks catch the errors, because a new task starts without conflicts.

Synopsis::

    while True:
        try:
            return await zk.delete(path)
        except NotEmpty:
            count_conflict(path)
"""

from __future__ import annotations

from contextvars import ContextVar
from typing import Final

import trio

from coord.internal.guest.randomness import system_random

CONFLICTS_WITHOUT_PAUSE: Final = 10
CONFLICTS_AFTER_LOST_RACE: Final = CONFLICTS_WITHOUT_PAUSE + 4
"""A lost race lowers the count of conflicts to this, which limits the pause to 8 ms."""
PAUSE_SECONDS_FIRST: Final = 0.001
PAUSE_SECONDS_MAX: Final = 1.0
STREAK_GAP_SECONDS: Final = 2 * PAUSE_SECONDS_MAX
"""If a task has no conflict for this long, it is not spinning."""
PATHS_MAX: Final = 100


def _pause_after_conflicts(count: int) -> float:
    """Return the seconds to wait after `count` conflicts in a row. They grow exponentially, with jitter."""
    if count <= CONFLICTS_WITHOUT_PAUSE:
        return 0.0
    doublings = min(count - CONFLICTS_WITHOUT_PAUSE - 1, 16)
    longest = min(PAUSE_SECONDS_MAX, PAUSE_SECONDS_FIRST * float(1 << doublings))
    return longest * system_random.uniform(0.5, 1.0)


class ConflictBackoff:
    """The conflicts of one loop."""

    def __init__(self) -> None:
        self._count = 0

    async def after_conflict(self) -> None:
        self._count += 1
        streak = conflict_streak.get()
        if streak is not None and streak.is_current and streak.has_lost_race:
            self._count = min(self._count, CONFLICTS_AFTER_LOST_RACE)
        if seconds := _pause_after_conflicts(self._count):
            await trio.sleep(seconds)


class ConflictStreak:
    """The conflicts of one task since its last successful write."""

    def __init__(self) -> None:
        self._task = trio.lowlevel.current_task()
        self._counts: dict[str, int] = {}  # by path
        self._ends_at = trio.current_time() + STREAK_GAP_SECONDS
        self._pause = 0.0
        self._results: dict[int, int] = {}  # the hash of the last result, by the hash of the read request
        self.has_lost_race = False
        """Whether a repeated read has returned a new result since the last conflict."""

    @property
    def is_current(self) -> bool:
        """Whether the streak continues. A new task inherits the variable, but not the streak."""
        return self._task is trio.lowlevel.current_task() and trio.current_time() < self._ends_at

    def note_read(self, op: int, request: bytes, result: bytes) -> None:
        if len(self._results) >= PATHS_MAX:
            self._results.popitem()  # a loop with more reads can still compare its first ones
        key = hash((op, request))
        digest = hash(result)
        self.has_lost_race |= self._results.get(key, digest) != digest
        self._results[key] = digest

    def add(self, path: str) -> None:
        if len(self._counts) >= PATHS_MAX:
            self._counts.clear()
        self._counts[path] = self._counts.get(path, 0) + 1
        if self.has_lost_race:
            self._counts = {key: min(count, CONFLICTS_AFTER_LOST_RACE) for key, count in self._counts.items()}
            self.has_lost_race = False
        self._pause = _pause_after_conflicts(self._counts[path])
        self._ends_at = trio.current_time() + STREAK_GAP_SECONDS

    async def pause(self) -> None:
        """Wait, at most once for each conflict."""
        seconds, self._pause = self._pause, 0.0
        if seconds:
            await trio.sleep(seconds)


conflict_streak: Final[ContextVar[ConflictStreak | None]] = ContextVar("conflict_streak", default=None)


def count_conflict(path: str) -> None:
    """Record that the current task will retry after a conflict at `path`. Outside of trio, do nothing."""
    if not trio.lowlevel.in_trio_task():
        return
    streak = conflict_streak.get()
    if streak is None or not streak.is_current:
        streak = ConflictStreak()
        conflict_streak.set(streak)
    streak.add(path)


async def pause_before_error() -> None:
    """Pause as the client does before it raises an error. Call this before raising a child task's error."""
    streak = conflict_streak.get()
    if streak is not None and streak.is_current:
        await streak.pause()
