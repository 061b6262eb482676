"""Advances virtual time for clients and servers that share a trio `MockClock`.

The clock jumps from one deadline to the next whenever all tasks are blocked, so each task runs at exactly its
deadline.
"""

from __future__ import annotations

from math import inf

import trio
from trio.testing import MockClock

from coord.internal.api.values import Duration, seconds_of
from coord.recipes.base.wall_time import unix_time


async def advance(seconds: Duration) -> None:
    """Let `seconds` of virtual time pass for the tasks of this trio loop. Raises `RuntimeError` unless the
    loop runs on a `trio.testing.MockClock`."""
    clock = trio.lowlevel.current_clock()
    if not isinstance(clock, MockClock):
        raise RuntimeError(
            "cannot advance a real-time clock: run trio with clock=trio.testing.MockClock(rate=1), or use "
            "pytest-trio's mock_clock or autojump_clock"
        )
    state = _advance_state.get(None) or _AdvanceState()
    _advance_state.set(state)
    if not state.depth:
        state.before = clock.rate, clock.autojump_threshold
    state.depth += 1
    clock.rate, clock.autojump_threshold = 0, 0  # no real time is added, so that every run is the same
    try:
        await trio.sleep(seconds_of(seconds))
    finally:
        state.depth -= 1
        if not state.depth:
            clock.rate, clock.autojump_threshold = state.before


class _AdvanceState:
    """The number of `advance` calls in progress, and the clock's settings before the first of them."""

    depth = 0
    before = 1.0, inf


_advance_state: trio.lowlevel.RunVar[_AdvanceState | None] = trio.lowlevel.RunVar("moves of the clock")


class WallClock:
    """A wall clock that advances with this loop's clock."""

    def __init__(self) -> None:
        self._ahead = unix_time() - trio.current_time()  # the offset from trio's clock, in seconds

    def __call__(self) -> float:
        """Return the Unix time in seconds."""
        return self._ahead + trio.current_time()

    def put_forward(self, seconds: float) -> None:
        self._ahead += seconds
