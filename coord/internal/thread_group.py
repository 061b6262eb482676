"""Runs the blocking work of clients and recipes without trio's default thread limiter.

The program shares that limiter. If its own threads held all the tokens, a client could not reconnect.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, TypeVar

import trio

T = TypeVar("T")

THREADS_MAX: Final = 40  # the same as trio's default


class ThreadGroup:
    """The threads for one kind of work. In each trio run, they have a limiter of their own."""

    def __init__(self, name: str) -> None:
        self._limiter = trio.lowlevel.RunVar[trio.CapacityLimiter | None](name, default=None)

    async def run(self, work: Callable[[], T]) -> T:
        """Return the result of `work`. Cancellation abandons the thread, which keeps its token."""
        limiter = self._limiter.get()
        if limiter is None:
            limiter = trio.CapacityLimiter(THREADS_MAX)
            self._limiter.set(limiter)
        return await trio.to_thread.run_sync(work, abandon_on_cancel=True, limiter=limiter)


computations: Final = ThreadGroup("computations")
"""For computations of recipes that would block the event loop for too long."""
