"""Makes one attempt of an operation that would otherwise wait: this is what a timeout of 0 means.

An attempt waits for the server's replies, but not for other participants. Recipes do all their waiting for
others in `wait_for_others`, usually by way of `LongWait`, and that function ends the attempt.

Synopsis::

    with one_attempt(zk.session.timeout) as scope:
        await barrier.wait()
    is_open = not scope.cancelled_caught
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, Final, TypeVar

import trio

from coord.internal.tasks import background_task

T = TypeVar("T")
F = TypeVar("F", bound=Callable[..., Any])

CONTENTION_SECONDS: Final = 1.0
"""How long an attempt waits for a client that is busy inside the recipe, but does not hold the resource."""

_READY_STEPS: Final = 4
"""A wait whose condition is already true returns within this many iterations of trio's scheduler."""


class _Attempt:
    def __init__(self, seconds: float, contention: float) -> None:
        self.task: Final = trio.lowlevel.current_task()
        self.scope: Final = trio.move_on_after(seconds)
        self._contention = contention
        self._give_up_at = math.inf  # set by the first wait

    async def give_up(self) -> None:
        """Cancel the attempt after its time for contention. This runs alongside each wait."""
        self._give_up_at = min(self._give_up_at, trio.current_time() + self._contention)
        await trio.sleep_until(self._give_up_at)
        for _ in range(_READY_STEPS):
            await trio.lowlevel.checkpoint()
        self.scope.cancel()


_attempt: Final[ContextVar[_Attempt | None]] = ContextVar("attempt", default=None)


def _current_attempt() -> _Attempt | None:
    """Return the attempt of the current task. Child tasks do not inherit it."""
    attempt = _attempt.get()
    return attempt if attempt is not None and attempt.task is trio.lowlevel.current_task() else None


@contextmanager
def one_attempt(seconds: float, contention: float = 0.0) -> Iterator[trio.CancelScope]:
    """Cancel the block after `seconds`, or `contention` seconds after it first has to wait for others."""
    attempt = _Attempt(seconds, contention)
    token = _attempt.set(attempt)
    try:
        with attempt.scope:
            yield attempt.scope
    finally:
        _attempt.reset(token)


async def wait_for_others(until: Callable[[], Awaitable[T]]) -> T:
    """Return ``await until()``, which waits for other participants. This ends an attempt if it blocks."""
    if (attempt := _current_attempt()) is None:
        return await until()
    async with background_task(attempt.give_up):
        return await until()


def end_attempt() -> bool:
    """Remove the limits of the current attempt, so that they do not apply to a user's function. Returns
    whether there was an attempt."""
    if (attempt := _current_attempt()) is None:
        return False
    attempt.scope.deadline = math.inf
    _attempt.set(None)
    return True


def allows_attempts(*, contention: float = 0.0) -> Callable[[F], F]:
    """Mark a coroutine method that waits for others and has no `timeout` parameter. `coord.blocking` adds
    that parameter, and runs the method in `one_attempt` if the timeout is 0."""

    def mark(method: F) -> F:
        vars(method)["_contention_seconds"] = contention
        return method

    return mark


def contention_of(method: object) -> float | None:
    """Return the `contention` that was passed to `allows_attempts`, or None if `method` is not marked."""
    return getattr(method, "_contention_seconds", None)
