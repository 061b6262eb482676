"""Exponential backoff between retries."""

from __future__ import annotations

import trio

from coord.internal.doubling_pause import DoublingPause
from coord.internal.guest.randomness import system_random


class Backoff:
    """The delay doubles from `shortest` to `longest` seconds. Each pause is a random 50% to 100% of the
    delay, so that members do not retry in lockstep."""

    def __init__(self, shortest: float, longest: float) -> None:
        self._delay = DoublingPause(shortest, longest)
        self._interrupt = trio.Event()

    def reset(self) -> None:
        self._delay.reset()

    def end_pause(self) -> None:
        """End the current pause early, because an attempt is now likely to succeed."""
        self._interrupt.set()

    async def pause(self, *, elapsed: float = 0.0) -> None:
        """`elapsed` seconds count as a part of the pause that has already passed."""
        seconds = self._delay.take() * system_random.uniform(0.5, 1)
        self._interrupt = trio.Event()
        with trio.move_on_after(max(0.0, seconds - elapsed)):
            await self._interrupt.wait()
