"""The error that prevents a `KeptNode` from restoring its znode, and the waits that it ends.

A thread is not cancelled by that error, and neither is a task outside the node's block. Their waits for the
znode would never end, so they raise the error.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from math import inf
from operator import eq
from typing import Any, Final, TypeVar

import trio

from coord.internal.guest.async_values import AsyncBool, AsyncValue

T = TypeVar("T")


class RestoreFailure:
    """The failure of one `KeptNode`. `error` is None unless the znode can no longer be restored."""

    def __init__(self) -> None:
        self.error: Exception | None = None
        self._deadline = inf  # the same for all waits, so only the outermost of nested waits raises
        self._waits: Final[set[trio.CancelScope]] = set()

    def end_waits(self, *, delay: float = 0.0) -> None:
        """If there is an error, make the current and later waits raise it, from `delay` seconds on."""
        if self.error is not None:
            self._deadline = min(self._deadline, trio.current_time() + delay)
            for scope in self._waits:
                scope.deadline = self._deadline

    @contextmanager
    def guard(self) -> Iterator[None]:
        """Enclose a wait that needs the znode. After `end_waits`, it is cancelled and raises the error."""
        with trio.CancelScope(deadline=self._deadline) as scope:
            self._waits.add(scope)
            try:
                yield
            finally:
                self._waits.remove(scope)
        if scope.cancelled_caught:
            assert self.error is not None
            raise self.error.with_traceback(None)  # Otherwise each call would lengthen the traceback.


class KeptValue(AsyncValue[T]):
    """A value that describes a kept znode. After a failure, a wait for another value raises the error."""

    def __init__(self, value: T, failure: RestoreFailure) -> None:
        super().__init__(value)
        self._failure = failure

    async def wait_value(self, value_or_predicate: Any, *, held_for: float = 0.0) -> T:
        matches = value_or_predicate if callable(value_or_predicate) else partial(eq, value_or_predicate)
        while True:
            value = await self._wait_for_match(matches)
            if held_for > 0:
                with trio.move_on_after(held_for):  # without a guard, because a failure keeps the value
                    await super().wait_value(lambda later: not matches(later))
                    continue
            return value

    async def wait_transition(self, *args: Any, **kwargs: Any) -> tuple[T, T]:
        with self._failure.guard():
            return await super().wait_transition(*args, **kwargs)

    async def _wait_for_match(self, matches: Callable[[T], bool]) -> T:
        value = self.value
        if matches(value):
            await trio.lowlevel.checkpoint()  # without a guard, because a failure does not undo the match
        else:
            value, _ = await self.wait_transition(lambda later, _: matches(later))
        return value


class KeptBool(KeptValue[bool], AsyncBool):
    """A `KeptValue` that is also an `AsyncBool`."""
