"""Keeps a callback of `coord.blocking` from getting new work after it was asked to stop."""

from __future__ import annotations

import threading
from collections.abc import Awaitable, Callable
from math import inf
from typing import NoReturn, TypeVar

import trio
from trio.lowlevel import Task

from coord.bridge.calls import current_call
from coord.bridge.grace_period import GracePeriod
from coord.bridge.thread_deadlines import Cancelled
from coord.recipes.base.reentrancy import Caller, current_owner
from coord.recipes.base.stopping import WorkGate, warn_of_endless_loop
from coord.recipes.base.timeouts import WaitLimit

T = TypeVar("T")


class ThreadGate(WorkGate):
    """The gate of a function's own thread. `cancel` raises the exception that unwinds that thread."""

    def __init__(self, request: trio.Event, period: GracePeriod, cancel: Callable[[], NoReturn]) -> None:
        super().__init__(request)
        self.thread: threading.Thread | None = None
        """The function's thread, once it has started."""
        self._period = period
        self._cancel = cancel
        self._has_expired_deadline = False  # whether it has made a `fail_after` or `move_on_after` expire
        self._has_call = False

    @property
    def is_ending_call(self) -> bool:
        """Whether the function's pending call ends by itself: a `take` that this gate is about to end, or a
        `Queue.run`, whose threads get the period instead."""
        return self._is_closed and (self._has_call or self.runs_queue)

    @property
    def holds_item(self) -> bool:
        """Whether the function's own thread is inside the block of an item, or inside `Queue.run`."""
        return self.runs_queue or any(self._is_function_itself(holder) for holder in self._holders.value)

    def stops_current_run(self) -> bool:
        call = current_call.get()
        return call is not None and call.thread is self.thread

    async def admit(self, claim: Callable[[], Awaitable[T]], limit: WaitLimit, path: str) -> T:
        if not self._concerns(current_owner()):
            return await claim()
        if self._is_closed:  # the call may not have been registered yet
            self._period.note_call(trio.current_time())
        self._has_call = True
        try:
            return await super().admit(claim, limit, path)
        finally:
            self._has_call = False

    def _applies_to(self, owner: Task | Caller) -> bool:
        return self._is_function_itself(owner) and not self._period.may_take

    def _reports_request(self, error: BaseException) -> bool:
        is_timeout = isinstance(error, trio.TooSlowError | trio.WouldBlock)
        is_from_fail_after = is_timeout and isinstance(error.__cause__, Cancelled)
        return (is_from_fail_after and self._has_expired_deadline) or super()._reports_request(error)

    def _refuse(self, owner: Task | Caller, path: str) -> bool:
        if self._refusals and self._period.is_over(trio.current_time()):
            return False
        return super()._refuse(owner, path)

    async def _end_idle_call(self, owner: Task | Caller, path: str, *, is_bounded: bool) -> None:
        call = current_call.get()
        assert call is not None
        has_deadline = call.scope.deadline < inf
        if has_deadline and self._refuse(owner, path):
            self._has_expired_deadline = True
            call.scope.cancel()
            await trio.lowlevel.checkpoint()
        if (has_deadline or is_bounded) and self._period.has_grace:
            warn_of_endless_loop(path)
        self._cancel()
