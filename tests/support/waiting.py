"""The one way in which tests wait for a condition.

A wait ends as soon as its condition holds. The limit exists only so that a bug produces a message instead of
a hanging test. It is therefore far above what a slow, busy machine needs, and no result depends on it.

Synopsis::

    wait_until(lambda: server.has_ended)  # in a thread
    stat = await until(lambda: zk.exists("/a"), "/a exists")  # in trio or asyncio

    with time_limit("the lock is granted"):  # in trio, around a wait that does not poll
        await granted.wait()
"""

from __future__ import annotations

import asyncio
import inspect
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from math import inf
from typing import Any, Final

import trio
from trio.testing import MockClock

WAIT_SECONDS: Final = 120.0
VIRTUAL_WAIT_CPU_SECONDS: Final = 20.0
"""The default limit of `until` in virtual time. It is CPU time, so a busy machine does not use it up."""
POLL_SECONDS: Final = 0.01

Description = str | Callable[[], str]
"""What the test waits for. A function is called only on failure, so it can include a log."""


def wait_until(
    condition: Callable[[], Any],
    what: Description = "",
    *,
    timeout: float = WAIT_SECONDS,
    interval: float = POLL_SECONDS,
) -> Any:
    """Poll `condition` until it returns a true value, and return that value.

    After `timeout` seconds the test fails with `what`, or else with the source code of the condition."""
    deadline = time.monotonic() + timeout
    while not (result := condition()):
        if time.monotonic() > deadline:
            raise _timed_out(what or _source(condition), timeout)
        time.sleep(interval)
    return result


async def until(
    condition: Callable[[], Any],
    what: Description = "",
    *,
    timeout: float = WAIT_SECONDS,
    interval: float = POLL_SECONDS,
) -> Any:
    """`wait_until` for trio and asyncio. The condition may return an awaitable.

    `interval` passes on the event loop's clock, which may be virtual. `timeout` always passes in real time,
    because a virtual clock would reach it while a thread or a process is still working."""
    sleep = trio.sleep if trio.lowlevel.in_trio_task() else asyncio.sleep
    deadline = time.monotonic() + timeout
    is_virtual = sleep is trio.sleep and isinstance(trio.lowlevel.current_clock(), MockClock)
    cpu_seconds = VIRTUAL_WAIT_CPU_SECONDS if is_virtual and timeout == WAIT_SECONDS else inf
    cpu_deadline = time.thread_time() + cpu_seconds
    while True:
        result = condition()
        if inspect.isawaitable(result):
            result = await result
        if result:
            return result
        if time.monotonic() > deadline:
            raise _timed_out(what or _source(condition), timeout)
        if time.thread_time() > cpu_deadline:
            raise _timed_out(what or _source(condition), cpu_seconds)
        await sleep(interval)


@contextmanager
def time_limit(what: Description, timeout: float = WAIT_SECONDS) -> Iterator[None]:
    """Fail the test if the block takes more than `timeout` seconds on trio's clock."""
    with trio.move_on_after(timeout) as scope:
        yield
    if scope.cancelled_caught:
        raise _timed_out(what, timeout)


def _timed_out(what: Description, timeout: float) -> AssertionError:
    return AssertionError(f"timed out after {timeout:g} s waiting for: {what() if callable(what) else what}")


def _source(condition: Callable[[], Any]) -> Callable[[], str]:
    def read() -> str:
        try:
            return " ".join(inspect.getsource(condition).split())
        except (OSError, TypeError):  # a built-in function or a partial
            return repr(condition)

    return read
