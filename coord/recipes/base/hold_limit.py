"""The option `hold_at_most`: how long a grant may be held without a renewal.

At the deadline, the grant's guard is lost. Soon afterwards a timer releases the grant, even if its block
still runs. Only the trio thread moves the deadline, so a renewal either precedes both or fails.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from math import inf

import trio

from coord import Client, Guard
from coord.internal.tasks import background_task


def check_hold_limit(hold_at_most: float) -> None:
    if not hold_at_most > 0:
        raise ValueError(f"hold_at_most must be greater than 0 seconds, got {hold_at_most}")


class HoldLimit:
    """A limit of `seconds` that starts now."""

    _guard: Guard

    def __init__(self, seconds: float) -> None:
        self.seconds = seconds
        self._deadline = trio.current_time() + seconds
        self._reason = f"it reached its maximum hold time of {seconds:g} seconds"
        self._token = trio.lowlevel.current_trio_token()

    @property
    def is_exceeded(self) -> bool:
        return trio.current_time() >= self._deadline

    def apply_to(self, guard: Guard) -> None:
        self._guard = guard
        guard.end_at(self._deadline, self._reason)

    def remove(self) -> None:
        self._guard.end_at(inf, self._reason)

    def renew(self) -> None:
        """Restart the limit, unless the guard is lost. Another thread waits for the trio thread to do so."""
        if trio.lowlevel.in_trio_run() and trio.lowlevel.current_trio_token() is self._token:
            self._restart()
        else:
            with suppress(trio.RunFinishedError):  # the block has ended
                trio.from_thread.run_sync(self._restart, trio_token=self._token)

    def _restart(self) -> None:
        deadline = trio.current_time() + self.seconds
        self._guard.end_at(deadline, self._reason)
        if not self._guard.lost:
            self._deadline = deadline

    @asynccontextmanager
    async def enforce(self, client: Client, release: Callable[[], Awaitable[object]]) -> AsyncIterator[None]:
        """Call `release` if the block still runs a sixth of the session timeout after the deadline. A holder
        has that much time to stop after any loss."""
        timer = trio.CancelScope(shield=True)  # a hung holder also ignores a cancellation

        async def release_overdue() -> None:
            with timer:
                deadline = None
                while deadline != self._deadline:  # a renewal has moved it
                    deadline = self._deadline
                    await trio.sleep_until(deadline + client.session.timeout / 6)
                await release()

        async with background_task(release_overdue):
            try:
                yield
            finally:
                timer.cancel()
