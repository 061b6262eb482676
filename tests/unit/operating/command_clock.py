"""Replaces the system clock of the offline commands, so that they do not wait."""

from __future__ import annotations

import time

import pytest

from coord.zab.clock_epochs import start_of

NOW = 75_000_000
"""An epoch in March 2027. Its zxids have the bit that marks the ids of local sessions."""


class Clock:
    """The system's clock, which advances only while a command sleeps."""

    def __init__(self) -> None:
        self.seconds = start_of(NOW)

    def sleep(self, seconds: float) -> None:
        self.seconds += seconds


@pytest.fixture(name="clock")
def clock_fixture(monkeypatch: pytest.MonkeyPatch) -> Clock:
    clock = Clock()
    monkeypatch.setattr(time, "time", lambda: clock.seconds)
    monkeypatch.setattr(time, "sleep", clock.sleep)
    return clock
