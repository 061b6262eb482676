"""The poller of Windows, whose `select` takes at most 512 sockets and cannot be awaited."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

import trio

from coord.internal.system.readiness import READ, WRITE, Poller


class TaskPoller:
    """Has a trio task for each socket and direction. `ready` returns what these tasks have seen, and never
    waits. A socket that stays ready is reported again after the caller has yielded to trio.

    The tasks are system tasks, because sockets are watched from synchronous code, and before the selector's
    own task runs. `close` ends them.
    """

    def __init__(self) -> None:
        self._scopes: dict[tuple[int, int], trio.CancelScope] = {}
        """By socket and direction, the scope of the task."""
        self._events: dict[int, int] = {}
        """By socket, the events that `ready` has not returned yet."""
        self._waiting_for_events = trio.lowlevel.ParkingLot()
        self._waiting_for_handlers = trio.lowlevel.ParkingLot()

    async def wait(self) -> None:
        if self._events:
            await trio.lowlevel.checkpoint()
        else:
            await self._waiting_for_events.park()

    def watch(self, fileno: int, interest: int, before: int) -> None:
        for event in (READ, WRITE):
            if event & interest & ~before:
                scope = trio.CancelScope()
                self._scopes[fileno, event] = scope
                trio.lowlevel.spawn_system_task(self._report, fileno, event, scope)
            elif event & before & ~interest and (fileno, event) in self._scopes:  # `close` has not ended it
                self._scopes.pop((fileno, event)).cancel()
        if remaining := self._events.pop(fileno, 0) & interest:
            self._events[fileno] = remaining

    async def _report(self, fileno: int, event: int, scope: trio.CancelScope) -> None:
        wait = trio.lowlevel.wait_readable if event == READ else trio.lowlevel.wait_writable
        with scope:
            while not scope.cancel_called:  # After that call, the number may belong to another socket.
                with suppress(OSError, trio.ClosedResourceError):  # The handler finds the error itself.
                    await wait(fileno)
                if not scope.cancel_called:
                    self._events[fileno] = self._events.get(fileno, 0) | event
                    self._waiting_for_events.unpark()
                    await self._waiting_for_handlers.park()

    def ready(self, seconds: float) -> Sequence[tuple[int, int]]:
        events = list(self._events.items())
        self._events.clear()
        self._waiting_for_handlers.unpark_all()  # These tasks run after the iteration, which never awaits.
        return events

    def close(self) -> None:
        while self._scopes:
            _, scope = self._scopes.popitem()
            scope.cancel()


def new_poller() -> Poller:
    return TaskPoller()
