"""A background task that works for several calls, and belongs to none of their callers."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextvars import copy_context

import trio


class Worker:
    """Runs `work` until `stop` is called. It passes an error to `fail`, so that the trio run continues."""

    def __init__(self, work: Callable[[], Awaitable[None]], fail: Callable[[BaseException], None]) -> None:
        self._scope = trio.CancelScope()
        self._stopped = trio.Event()
        self._changed = trio.lowlevel.ParkingLot()
        trio.lowlevel.spawn_system_task(self._run, work, fail, context=copy_context())

    async def _run(self, work: Callable[[], Awaitable[None]], fail: Callable[[BaseException], None]) -> None:
        try:
            with self._scope:
                try:
                    await work()
                except* Exception as group:  # the group may also contain cancellations, which must propagate
                    fail(_first_error(group))
        finally:
            self._stopped.set()

    def stop(self) -> None:
        self._scope.cancel(reason="no call waits for the rate limiter")

    async def finish_stopping(self) -> None:
        """If `stop` was called, wait until the task has cleaned up. This cannot be cancelled."""
        if self._scope.cancel_called:
            with trio.CancelScope(shield=True):
                await self._stopped.wait()

    def notify(self) -> None:
        self._changed.unpark_all()

    async def wait_until(self, condition: Callable[[], object]) -> None:
        """Wait until `condition` is true. It is checked after each `notify`."""
        while not condition():
            await self._changed.park()
        await trio.lowlevel.checkpoint_if_cancelled()  # the state of a stopped worker has no calls


def _first_error(error: BaseException) -> BaseException:
    """Several tasks may fail at once, as when the client is closed, but callers expect no group."""
    return _first_error(error.exceptions[0]) if isinstance(error, BaseExceptionGroup) else error
