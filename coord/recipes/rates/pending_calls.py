"""The calls of `RateLimiter.acquire` that one background task serves, in order of arrival."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import zip_longest

import trio


@dataclass(eq=False, slots=True)
class Call:
    number: int
    permits: int
    done: trio.Event = field(default_factory=trio.Event)
    outcome: str | BaseException | None = None
    """The id of the log entry that has the call's permits, or the error that the call raises."""
    successor: Call | None = None
    """The next call with the same outcome. Callers wake each other, as trio resumes tasks in any order."""

    def wake_successor(self) -> None:
        if self.successor is not None:
            self.successor.done.set()


class PendingCalls:
    """Calls that have no outcome yet. The removal of the last one closes this object for good, which cancels
    `scope` and calls `on_close`."""

    def __init__(self, on_close: Callable[[], None]) -> None:
        self._on_close = on_close
        self._calls = OrderedDict[int, Call]()
        self._changed = trio.lowlevel.ParkingLot()
        self.newest = 0
        """The number of the last call that was added."""
        self.scope = trio.CancelScope()
        """The scope of the task that serves the calls."""
        self.stopped = trio.Event()
        """Set when that task has ended."""

    def __bool__(self) -> bool:
        return bool(self._calls)

    def add(self, permits: int) -> Call:
        self.newest += 1
        call = self._calls[self.newest] = Call(self.newest, permits)
        self._changed.unpark_all()
        return call

    def finish(self, calls: list[Call], outcome: str | BaseException | None) -> None:
        """Remove `calls`, and wake their callers in this order."""
        if not calls:
            return
        for call, successor in zip_longest(calls, calls[1:]):
            del self._calls[call.number]
            call.outcome, call.successor = outcome, successor
        calls[0].done.set()
        self._changed.unpark_all()
        if not self._calls:
            self.scope.cancel(reason="no caller waits for a permit")
            self._on_close()

    def fail(self, error: Callable[[], BaseException], last: int) -> None:
        """Let the calls up to the number `last` raise ``error()``."""
        while self.has_call_up_to(last):
            self.finish([self.first], error())

    @property
    def first(self) -> Call:
        return next(iter(self._calls.values()))

    def has_call_up_to(self, last: int, *, after: int = 0) -> bool:
        """Whether a call has a number above `after` and at most `last`."""
        return next((number <= last for number in self._calls if number > after), False)

    def count_permits(self, at_most: int, *, after: int = 0) -> int:
        """Return how many permits the calls with a number above `after` want, up to `at_most`."""
        total = 0
        for call in reversed(self._calls.values()):
            if call.number <= after or total >= at_most:
                break
            total += call.permits
        return min(total, at_most)

    def select(self, permits: int, last: int, *, in_order: bool) -> list[Call]:
        """Return the first calls, up to the number `last`, for which `permits` are enough. With `in_order`,
        no call passes one that wants too many."""
        selected = []
        for call in self._calls.values():
            if call.number > last or (in_order and call.permits > permits):
                break
            if call.permits <= permits:
                selected.append(call)
                permits -= call.permits
        return selected

    async def wait_until(self, condition: Callable[[], bool]) -> None:
        """Wait until `condition` is true. It is checked whenever a call is added or removed."""
        while not condition():
            await self._changed.park()
