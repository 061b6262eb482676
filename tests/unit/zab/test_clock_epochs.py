"""Epochs that derive from the clock."""

from __future__ import annotations

from datetime import UTC, datetime

from coord.limits import EPOCHS_SKIPPED
from coord.zab.clock_epochs import epoch_at, is_clock_epoch, start_of


def start_of_year(year: int) -> float:
    return datetime(year, 1, 1, tzinfo=UTC).timestamp()


def test_epochs_count_half_seconds_since_2026() -> None:
    offsets = (-0.1, 0, 0.49, 0.5, 60)
    assert [epoch_at(start_of_year(2026) + offset) for offset in offsets] == [-1, 0, 0, 1, 120]
    assert start_of(121) == start_of_year(2026) + 60.5


def test_a_zxid_has_room_for_the_epochs_until_2060() -> None:
    assert epoch_at(start_of_year(2060)) < 1 << 31


def test_elections_and_takeovers_do_not_reach_the_epochs_of_the_clock() -> None:
    assert not is_clock_epoch(1_000_000 + 128 * EPOCHS_SKIPPED)
    assert is_clock_epoch(epoch_at(datetime(2026, 5, 1, tzinfo=UTC).timestamp()))
