"""The rules for a callback of `coord.blocking` that was asked to stop, but still holds its grant.

`GracePeriod` says when its calls are cancelled, and `ThreadGate` keeps it from getting new work.
`thread_callback` applies both. docs/design/stop_requests.md gives the reasons for the rules.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from math import inf
from typing import Final, NoReturn, TypeVar

import trio
from trio.lowlevel import Task

from coord.bridge.calls import current_call
from coord.bridge.thread_deadlines import Cancelled
from coord.recipes.base.reentrancy import Caller, current_owner
from coord.recipes.base.stopping import WorkGate
from coord.recipes.base.timeouts import WaitLimit

T = TypeVar("T")

GRACE_SECONDS: Final = 3.0
"""The default length of a grace period in a thread."""

SIGNAL_SECONDS: Final = 0.5
"""How long a call may continue if it was pending at a request to stop, and a signal has arrived."""


class GracePeriod:
    """The deadline of a function's calls after a request to stop. Each `now` is a trio time.

    A call that was pending at the request has a period of its own. All later calls share one period.
    """

    def __init__(self, seconds: float | None) -> None:
        self.seconds: Final = GRACE_SECONDS if seconds is None else seconds
        self.deadline = inf
        """When the current call is to be cancelled."""
        self.call_seconds = self.seconds
        """The length of the period that ends at `deadline`."""
        self._is_shared = False

    def note_request(self, now: float) -> None:
        self.deadline = min(self.deadline, now + self.seconds)

    def note_signal(self, now: float) -> None:
        if not self._is_shared and now + SIGNAL_SECONDS < self.deadline:
            self.call_seconds = min(self.seconds, SIGNAL_SECONDS)
            self.deadline = now + self.call_seconds

    def note_call(self, now: float) -> None:
        """Record that a call has begun after the request."""
        if not self._is_shared:
            self._is_shared = True
            self.call_seconds = self.seconds
            self.deadline = now + self.seconds


class ThreadGate(WorkGate):
    """The gate of a function's own thread. `cancel` raises the exception that unwinds that thread."""

    def __init__(self, cancel: Callable[[], NoReturn]) -> None:
        super().__init__()
        self.is_bypassed = False
        """Whether the function has seen that `lost` is true, and so takes further items on purpose."""
        self._cancel = cancel
        self._has_expired_deadline = False  # whether it has made a `fail_after` or `move_on_after` expire
        self._has_call = False

    @property
    def is_ending_call(self) -> bool:
        """Whether the function's pending call is a `take` that this gate is about to end."""
        return self._is_closed and self._has_call

    async def admit(self, claim: Callable[[], Awaitable[T]], limit: WaitLimit, path: str) -> T:
        if not self._concerns(current_owner()):
            return await claim()
        self._has_call = True
        try:
            return await super().admit(claim, limit, path)
        finally:
            self._has_call = False

    def _applies_to(self, owner: Task | Caller) -> bool:
        return self._is_function_itself(owner) and not self.is_bypassed

    def _is_early_timeout(self, error: Exception) -> bool:
        is_from_fail_after = isinstance(error.__cause__, Cancelled)
        return (is_from_fail_after and self._has_expired_deadline) or super()._is_early_timeout(error)

    async def _end_idle_call(self, owner: Task | Caller) -> None:
        call = current_call.get()
        assert call is not None
        if call.scope.deadline < inf and self._grant_early_timeout(owner):
            self._has_expired_deadline = True
            call.scope.cancel()
            await trio.lowlevel.checkpoint()
        self._cancel()
