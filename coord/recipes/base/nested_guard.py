"""A guard for one of many grants that share a session guard.

The client extends the deadline of each session guard several times per session timeout. A recipe with
thousands of grants therefore enters one session guard, and gives each grant a `NestedGuard`, which costs
nothing while it is idle.
"""

from __future__ import annotations

from collections.abc import Callable
from types import TracebackType
from typing import Final, Self

import trio

from coord import Guard


class NestedGuard:
    """Cancels a block that runs inside the block of `outer`. It is lost with `outer`, or on its own.

    The owner of `outer` calls `lose` when `outer` is lost, which wakes the callers of `wait_lost`.
    """

    def __init__(self, outer: Guard) -> None:
        self.scope: Final = outer.scope
        """The cancel scope that has the session's deadline."""
        self.over = False
        """Whether the guarded block has ended."""
        self._outer = outer
        self._own_scope = trio.CancelScope()
        self._reason = ""
        self._decided = trio.Event()
        self._on_lost: Callable[[], object] | None = None

    @property
    def reason(self) -> str:
        """Why the guard was lost, or "" if it is not lost. Can be read from any thread."""
        if self._reason or self.over or not self._outer.lost:
            return self._reason
        return self._outer.reason

    @property
    def lost(self) -> bool:
        return bool(self.reason)

    def lose(self, reason: str) -> None:
        """Mark the guard as lost, and cancel its block. Does nothing if the block has ended."""
        if self._decided.is_set():
            return
        self._reason = self.reason or reason
        self._own_scope.cancel(reason=self._reason)
        self._decided.set()
        if self._on_lost is not None:
            self._on_lost()

    def call_when_lost(self, fn: Callable[[], object]) -> None:
        self._on_lost = fn

    async def wait_lost(self) -> bool:
        """Wait until the guard is lost, and return True. Return False if the guarded block ends first."""
        await self._decided.wait()
        return self.lost

    def __enter__(self) -> Self:
        self._own_scope.__enter__()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool | None:
        if self.lost:
            self.lose(self.reason)
        self.over = True
        self._decided.set()
        return self._own_scope.__exit__(kind, error, trace)
