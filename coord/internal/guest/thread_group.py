"""Runs the blocking work of clients and recipes without trio's default thread limiter.

The program shares that limiter. If its own threads held all the tokens, a client could not reconnect.
"""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Final, TypeVar

import trio

T = TypeVar("T")

THREADS_MAX: Final = 40  # the same as trio's default

_DO_NOT_TRACE: Final = "pydev_do_not_trace"
"""At a breakpoint, debugpy suspends all threads that lack this attribute."""


def untraced_thread(target: Callable[[], object], name: str) -> threading.Thread:
    """Return a daemon thread, not yet started, that keeps running at a breakpoint in debugpy."""
    thread = threading.Thread(target=target, name=name, daemon=True)
    setattr(thread, _DO_NOT_TRACE, True)
    return thread


class ThreadGroup:
    """The threads for one kind of work. In each trio run, they have a limiter of their own."""

    def __init__(self, name: str) -> None:
        self._limiter = trio.lowlevel.RunVar[trio.CapacityLimiter | None](name, default=None)

    async def run(self, work: Callable[[], T]) -> T:
        """Return the result of `work`. Cancellation abandons the thread, which keeps its token."""
        limiter = self._limiter.get()
        if limiter is None:
            limiter = trio.CapacityLimiter(THREADS_MAX)
            self._limiter.set(limiter)
        if "pydevd" in sys.modules and getattr(threading.current_thread(), _DO_NOT_TRACE, False):
            return await _run_in_untraced_thread(work, limiter)
        return await trio.to_thread.run_sync(work, abandon_on_cancel=True, limiter=limiter)


async def _run_in_untraced_thread(work: Callable[[], T], limiter: trio.CapacityLimiter) -> T:
    """Run `work` in a new thread that debugpy does not suspend at a breakpoint. trio's idle threads may be
    suspended, and cannot be exempted because they also run the program's own functions."""
    from concurrent.futures import Future  # Only a program under a debugger needs this package.

    result: Future[T] = Future()
    done = trio.Event()
    trio_token = trio.lowlevel.current_trio_token()

    def finish() -> None:
        limiter.release_on_behalf_of(done)
        done.set()

    def run() -> None:
        try:
            result.set_result(work())
        except BaseException as error:
            result.set_exception(error)
        with suppress(trio.RunFinishedError):
            trio_token.run_sync_soon(finish)

    thread = untraced_thread(run, "coord worker")
    await limiter.acquire_on_behalf_of(done)
    try:
        thread.start()
    except BaseException:
        finish()
        raise
    await done.wait()
    return result.result()


computations: Final = ThreadGroup("computations")
"""For computations of recipes that would block the event loop for too long."""
