"""`fail_after` and `move_on_after` for threads, modeled on trio's cancel scopes.

Each thread has a stack of active timeouts. A blocking call to coord passes the earliest deadline to the
background trio thread, the *portal*, which cancels the call when the deadline expires. The call then raises
`Cancelled`, which propagates to the block that set the deadline.

A suspended generator can leave its timeout on the stack of a pool thread, which then serves other requests.
Like the ownership of a lock, a timeout therefore counts only in the `contextvars` context that entered it.
"""

from __future__ import annotations

import threading
import time
from contextlib import AbstractContextManager
from contextvars import ContextVar
from math import inf
from types import TracebackType
from typing import Self

import trio

from coord.bridge.calls import TooSlowError
from coord.bridge.portal import Portal, default_portal
from coord.internal.api.values import Duration, checked_seconds


class Cancelled(BaseException):
    """Unwinds a thread from a cancelled call to the block that set the deadline, or to the start of a user
    callback that has to stop."""

    def __init__(self, source: object, operation: object) -> None:
        """`source` is the `Timeout` or the callback that cancelled `operation`."""
        super().__init__("the block's deadline has passed, or the function was asked to stop")
        self.source = source
        self.operation = operation

    def __reduce__(self) -> tuple[object, ...]:
        """Omit `source`, which belongs to this process. Dask pickles an error together with its causes."""
        return type(self), (None, str(self.operation))


class Timeout:
    """The context manager that `fail_after` and `move_on_after` return. It applies to one thread."""

    def __init__(self, seconds: float, *, fails: bool) -> None:
        if not seconds >= 0:
            raise ValueError(f"timeout must be at least 0 seconds, got {seconds}")
        self.cancelled_caught = False
        """Whether the deadline ended the block."""
        self._seconds = seconds
        self._fails = fails
        self._begin = time.monotonic()
        self._deadlines: dict[Portal, float] = {}

    def deadline(self, portal: Portal) -> float:
        """Return the deadline on the clock of `portal`. Each portal has its own clock."""
        if portal not in self._deadlines:
            remaining = self._seconds  # the first portal starts the time; later ones get what remains
            for other, deadline in self._deadlines.items():
                if other.is_forked:  # its clock is in the parent process, so use the system clock
                    remaining -= time.monotonic() - self._begin
                else:
                    remaining = deadline - other.call_sync(trio.current_time)
                break
            self._deadlines[portal] = portal.call_sync(trio.current_time) + remaining
        return self._deadlines[portal]

    def __enter__(self) -> Self:
        self.deadline(default_portal())
        outer = [timeout for timeout in _entered.get() if timeout in timeout._stack]
        self._stack: list[Timeout] = _local.timeouts  # a generator's block may end in another thread
        _entered.set((*outer, self))
        self._stack.append(self)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool:
        self._stack.remove(self)
        if not isinstance(error, Cancelled) or error.source is not self:
            return False
        self.cancelled_caught = True
        if self._fails:
            raise TooSlowError(f"timed out after {self._seconds:g} s: {error.operation}") from error
        return True


class _Local(threading.local):
    def __init__(self) -> None:
        self.timeouts: list[Timeout] = []


_local = _Local()
_entered: ContextVar[tuple[Timeout, ...]] = ContextVar("entered_timeouts", default=())
"""The timeouts that the current context has entered. Some may have ended, or belong to other threads."""


def _timeouts() -> list[Timeout]:
    """Return the timeouts that apply to the current thread and context, outermost first."""
    return [timeout for timeout in _entered.get() if timeout in _local.timeouts]


def fail_after(seconds: Duration) -> AbstractContextManager[Timeout]:
    """Set a deadline for the calls in the block. After `seconds`, the current or next blocking call is
    cancelled, and the block raises `TooSlowError` (a `TimeoutError`)::

        with fail_after(5):
            data, stat = zk.get("/config")

    It applies only to calls to coord in this thread, not to other code in the block.
    """
    return Timeout(checked_seconds(seconds), fails=True)


def move_on_after(seconds: Duration) -> Timeout:
    """Like `fail_after`, but the block ends without an error, and sets `cancelled_caught` on the result."""
    return Timeout(checked_seconds(seconds), fails=False)


def has_deadline() -> bool:
    return bool(_local.timeouts and _timeouts())


def earliest_deadline(portal: Portal) -> tuple[float, Timeout | None]:
    """Return this thread's earliest deadline and its `Timeout`. In a tie, the outermost block wins."""
    earliest: tuple[float, Timeout | None] = (inf, None)
    for timeout in _timeouts():
        deadline = timeout.deadline(portal)
        if deadline < earliest[0]:
            earliest = (deadline, timeout)
    return earliest
