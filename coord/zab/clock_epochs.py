"""Epochs that count half seconds since the start of 2026. Sans-I/O.

A rollback cannot know which epochs the lost history has used, so it continues from the epoch of the current
time (docs/design/divergent_histories.md). Later elections count up from there as usual.
"""

from __future__ import annotations

from typing import Final

_START_OF_2026: Final = 1_767_225_600
_EPOCHS_PER_SECOND: Final = 2

_CLOCK_EPOCH_MIN: Final = 1 << 24
"""The epoch of 8 April 2026. Elections and the takeover from ZooKeeper stay far below it."""


def epoch_at(unix_seconds: float) -> int:
    """Return the epoch of a time. It is negative before 2026."""
    return int((unix_seconds - _START_OF_2026) * _EPOCHS_PER_SECOND // 1)


def start_of(epoch: int) -> float:
    """Return the Unix time in seconds at which the clock reaches `epoch`."""
    return _START_OF_2026 + epoch / _EPOCHS_PER_SECOND


def is_clock_epoch(epoch: int) -> bool:
    """Whether the epoch derives from the clock. Of two such epochs, the later rollback has the higher one."""
    return epoch >= _CLOCK_EPOCH_MIN
