"""Repeats an idempotent step across lost connections and expired sessions.

`Retry` is a context manager for the body of a loop, so the same code serves trio, asyncio and threads. It
does not sleep: the client holds the next request until it has a connection again, and it slows down a trio
task whose conflicts do not end (see `backoff`). The caller's timeout or cancel scope limits the loop.
`idempotent` puts such a loop around a whole async function.

`RequestTooLarge` is a subclass of `ConnectionLost`, but it is never retried, because the next attempt would
be just as large.

Synopsis::

    while True:
        with Retry():
            return await zk.set("/config", data)

    retry = Retry(BadVersion)  # also repeats the step after a conflict with another client
    while True:
        with retry:
            ...  # `retry.maybe_applied` is true if the reply to an earlier attempt was lost
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from functools import wraps
from types import TracebackType
from typing import Any, Self, TypeVar, cast

from coord.client.conflict_backoff import ConflictBackoff, count_conflict
from coord.errors import ConnectionLost, RequestTooLarge, SessionExpired

F = TypeVar("F", bound=Callable[..., Coroutine[Any, Any, Any]])


def is_reply_lost(error: BaseException | None) -> bool:
    """Whether the connection was lost during a request, so that the server may have applied the request."""
    return isinstance(error, ConnectionLost) and not isinstance(error, RequestTooLarge)


def is_transient(error: BaseException | None) -> bool:
    """Whether the same request can succeed on the next connection or in the next session."""
    return is_reply_lost(error) or isinstance(error, SessionExpired)


class Retry:
    """Suppresses transient errors and the given `conflicts`, so that the enclosing loop tries again.

    The transient errors are `ConnectionLost` (except `RequestTooLarge`) and `SessionExpired`. With
    `new_session` False, `SessionExpired` is raised, for steps that are valid in only one session.
    `OutcomeUnknown` is raised unless it is one of the `conflicts`, because the step could be applied twice.
    Use it as the body of ``while True:``. It does not limit the attempts, so set a timeout.
    """

    def __init__(self, *conflicts: type[Exception], new_session: bool = True) -> None:
        for conflict in conflicts:
            if not (isinstance(conflict, type) and issubclass(conflict, Exception)):
                raise TypeError(f"Retry expects exception classes, got {conflict!r}: use it in a loop")
        self._conflicts = conflicts
        self._is_retried = is_transient if new_session else is_reply_lost
        self.maybe_applied = False
        """Whether the reply to any attempt so far was lost."""

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool:
        if error is None:
            return False
        self.maybe_applied |= is_reply_lost(error)
        if not getattr(error, "_is_repeatable", True):  # naming a base class does not allow a repetition
            return type(error) in self._conflicts
        if self._is_retried(error):
            return True
        is_conflict = isinstance(error, self._conflicts)
        if is_conflict:
            count_conflict(getattr(error, "path", ""))
        return is_conflict


def idempotent(*conflicts: type[Exception], new_session: bool = True) -> Callable[[F], F]:
    """Make an async function start again after each error that `Retry` with these arguments suppresses.
    With `conflicts`, the function must run in trio."""

    def decorate(function: F) -> F:
        @wraps(function)
        async def repeat(*args: Any, **kwargs: Any) -> Any:
            backoff = ConflictBackoff()
            while True:
                with Retry(*conflicts, new_session=new_session):
                    try:
                        return await function(*args, **kwargs)
                    except conflicts:
                        await backoff.after_conflict()
                        raise

        return cast(F, repeat)

    return decorate
