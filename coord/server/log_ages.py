"""Computes a lower bound for the age of each log entry, which decides when a TTL znode may be deleted.

The entries' timestamps are unsuitable, because they come from the wall clocks of different leaders, and
clocks are adjusted. Each member instead takes samples, called *checkpoints* here: the zxid that it has
applied, and the time. An entry is at least as old as the first checkpoint whose zxid is at least the entry's.

The checkpoints' clock accumulates across restarts: it follows the monotonic clock while the server runs, and
only the downtime is measured with the wall clock. The checkpoints are saved in the file `ages`, as `marks`.
On a new disk, all ages start at zero. Old checkpoints are thinned out, which underestimates an age by about
3%, and by more after many short runs.
"""

from __future__ import annotations

import re
from bisect import bisect_left
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple, Self

from coord.storage.files import StorageDamaged
from coord.storage.metadata_files import load_line, save_line

_PRECISION: Final = 32  # Checkpoints are merged if their distance is at most 1/32 of their age.
_THINNING_MIN: Final = 64
_THINNING_MAX: Final = 1024  # Short runs never double the number of checkpoints.
_FORMAT: Final = re.compile(r"wall=(\d+) now=(\d+) marks=((?:\d+:\d+,?)*)")


class _Checkpoint(NamedTuple):
    zxid: int
    at_ms: int


class LogAges:
    def __init__(self, checkpoints: Sequence[_Checkpoint] = (), offset_ms: int = 0) -> None:
        """`checkpoints` are from earlier runs, oldest first. `offset_ms` is their clock's current value."""
        self._checkpoints = list(checkpoints)
        self._offset_ms = self._now_ms = offset_ms  # on the checkpoints' clock, unlike `now_ms` below
        self._began_ms: int | None = None
        self._thin_at = self._next_thinning()

    def checkpoint(self, now_ms: int, zxid: int) -> None:
        """Record that the state has reached `zxid` at the monotonic time `now_ms`. Call this frequently."""
        if self._began_ms is None:
            self._began_ms = now_ms
        self._now_ms = self._offset_ms + now_ms - self._began_ms
        if not self._checkpoints or self._checkpoints[-1].zxid < zxid:
            self._checkpoints.append(_Checkpoint(zxid, self._now_ms))
            if len(self._checkpoints) >= self._thin_at:
                self._thin()

    @property
    def last_zxid(self) -> int:
        """The zxid of the newest checkpoint, or 0 if there is none."""
        return self._checkpoints[-1].zxid if self._checkpoints else 0

    def age_ms(self, zxid: int) -> int:
        """Return the minimum time since the entry was applied, or 0 if no checkpoint has reached it."""
        index = bisect_left(self._checkpoints, (zxid, 0))
        return self._now_ms - self._checkpoints[index].at_ms if index < len(self._checkpoints) else 0

    def _thin(self) -> None:
        """Drop the inner checkpoints that are close to the next one, relative to their age."""
        first, *others = self._checkpoints
        kept = [others.pop()]
        for point in reversed(others):
            if kept[-1].at_ms - point.at_ms > (self._now_ms - kept[-1].at_ms) // _PRECISION:
                kept.append(point)
        self._checkpoints = [first, *reversed(kept)]
        self._thin_at = self._next_thinning()

    def _next_thinning(self) -> int:
        """Return the number of checkpoints at which to thin them. Each thinning loses some precision."""
        return min(max(_THINNING_MIN, 2 * len(self._checkpoints)), _THINNING_MAX)

    # -- the file `ages` ------------------------------------------------------------------------------

    def serialize(self, wall_ms: int) -> str:
        """Return the contents of the file `ages`. `wall_ms` is the current wall-clock time."""
        checkpoints = ",".join(f"{point.zxid}:{point.at_ms}" for point in self._checkpoints)
        return f"wall={wall_ms} now={self._now_ms} marks={checkpoints}"

    @classmethod
    def load(cls, directory: Path, wall_ms: int) -> Self:
        """Continue from the saved checkpoints, if there are any. Raises `StorageFailed`."""
        try:
            match = load_line(directory / "ages", _FORMAT, "the ages of log entries")
        except StorageDamaged:
            match = None  # all ages restart from zero
        if match is None:
            return cls()
        checkpoints = [_Checkpoint(*map(int, pair.split(":"))) for pair in match[3].split(",") if pair]
        return cls(checkpoints, int(match[2]) + max(0, wall_ms - int(match[1])))


def save(directory: Path, text: str) -> None:
    """Save the result of `LogAges.serialize`. Raises `StorageFailed`."""
    save_line(directory / "ages", text)
