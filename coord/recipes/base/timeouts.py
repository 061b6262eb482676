"""Explains slow waits in recipes: timeouts whose errors give a reason, and a log message for long waits.

A typical error is "/jobs was not granted within 5 s: held by session …".
"""

from __future__ import annotations

import logging
import math
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager, nullcontext
from typing import Final, TypeVar

import trio

from coord import Client, ConnectionLost, CoordError, SessionState
from coord.urgent_warning import warn

T = TypeVar("T")

logger = logging.getLogger("recipes")

LONG_WAIT_SECONDS: Final = 60.0

REASON_SECONDS: Final = 0.5
"""How long a timeout error may be delayed to look up its reason, such as the current holder."""

Describe = Callable[[], Awaitable[str]]
"""Returns a part of a message. It may ask the server."""


class LongWait:
    """Logs "still waiting for `what`" once, if `wait` is running `seconds` after this object's creation.

    Create it before a retry loop, so that wakeups do not reset it. If the wait is `expected`, such as that of
    a standby in an election, the message is logged as INFO instead of as a warning.
    """

    def __init__(
        self, what: str | Describe, seconds: float = LONG_WAIT_SECONDS, *, expected: bool = False
    ) -> None:
        self._what = what
        self._due = trio.current_time() + seconds  # when to log the message; inf afterwards
        self._expected = expected

    async def wait(self, until: Callable[[], Awaitable[T]]) -> T:
        """Return ``await until()``. That call may be cancelled and repeated once."""
        with trio.move_on_at(self._due):
            return await until()
        self._due = math.inf
        what = self._what if isinstance(self._what, str) else await _try_describe(self._what)
        if what and self._expected:
            logger.info("still waiting for %s", what)
        elif what:
            warn(logger, "still waiting for %s", what)
        return await until()


async def _try_describe(describe: Describe) -> str:
    try:
        return await describe()
    except CoordError:
        return ""  # a failed lookup must not end the wait or replace its error


@contextmanager
def bounded_wait(zk: Client, path: str, *, timeout: float | None, wait: bool) -> Iterator[None]:
    """Raise `trio.TooSlowError` if the block takes more than `timeout` seconds (None for no limit).

    If `wait` is false, the caller does not wait for other clients. The block then also raises
    `ConnectionLost` if no server replies within the session timeout.
    """
    with trio.fail_after(math.inf if timeout is None else timeout):
        with trio.move_on_after(math.inf if wait else zk.session.timeout) as scope:
            yield
        if scope.cancelled_caught:
            raise ConnectionLost("no server has answered in time", path=path, operation="acquire")


def timeout_with_reason(
    zk: Client,
    path: str,
    failure: str,
    *,
    timeout: float | None,
    wait: bool,
    reason: Describe | None = None,
    grace: float = 0.0,
) -> AbstractAsyncContextManager[None]:
    """Like `bounded_wait`, with the error message "`path` `failure` within `timeout` s: `reason`".

    If the client is not connected, the message says so instead of calling `reason`. A block that applies the
    timeout to its own waits can get `grace` additional seconds.
    """
    if wait and timeout in (None, math.inf):
        return nullcontext()
    return _explained_timeout(zk, path, failure, timeout, wait, reason, grace)


@asynccontextmanager
async def _explained_timeout(
    zk: Client,
    path: str,
    failure: str,
    timeout: float | None,
    wait: bool,
    reason: Describe | None,
    grace: float,
) -> AsyncIterator[None]:
    try:
        with bounded_wait(zk, path, timeout=None if timeout is None else timeout + grace, wait=wait):
            yield
    except trio.TooSlowError:
        why = await _timeout_reason(zk, reason)
        text = f"{path} {failure} within {timeout:g} s" + (f": {why}" if why else "")
        raise trio.TooSlowError(text) from None


async def _timeout_reason(zk: Client, reason: Describe | None) -> str:
    """Return why a wait timed out, or "" if that is unknown."""
    if zk.session.state.value is SessionState.CONNECTED_READ_ONLY:
        return f"{zk.session.server} has no quorum"
    if zk.session.state.value is not SessionState.CONNECTED:
        return f"no connection to {zk.session.outage or zk.hosts}"
    with trio.move_on_after(REASON_SECONDS):
        return "" if reason is None else await _try_describe(reason)
    return f"{zk.session.server} does not answer"
