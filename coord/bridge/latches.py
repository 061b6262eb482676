"""How a thread waits for a call: it blocks on a *latch*, a lock that stays held until the call is done.

A blocked thread has to wake up regularly. The main thread must handle a signal that did not interrupt its
wait, because it arrived just before the wait began, or was delivered to another thread. Any thread must
receive an exception that another library has injected. coord itself calls `wake_thread` after an injection.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from threading import Lock, get_ident, main_thread
from typing import Final

SIGNAL_POLL_SECONDS: Final = 1.0
"""The main thread wakes up this often. So do the others, unless that would exceed `POLLS_PER_SECOND`."""

POLLS_PER_SECOND: Final = 100
"""The limit for all other threads together, which compete for the GIL when they wake up."""

_latches: Final[dict[int, Lock]] = {}
"""The latch of each waiting thread other than the main thread, by the thread's identifier."""


def wait_on_latch(latch: Lock, is_done: Callable[[], bool], seconds: float = inf) -> bool:
    """Wait up to `seconds` until ``is_done()`` is true, and return whether it is."""
    thread = get_ident()
    is_main = thread == main_thread().ident
    try:
        if not is_main:
            _latches[thread] = latch
        while not is_done() and seconds > 0:
            interval = min(seconds, SIGNAL_POLL_SECONDS if is_main else _shared_poll_seconds())
            if not latch.acquire(True, interval):
                seconds -= interval
            elif is_done():
                release_latch(latch)  # for the next thread that waits for the same call
    finally:
        _latches.pop(thread, None)
    return is_done()


def _shared_poll_seconds() -> float:
    return max(SIGNAL_POLL_SECONDS, len(_latches) / POLLS_PER_SECOND)


def release_latch(latch: Lock) -> None:
    """Wake a thread that waits on `latch`. If its call is not done, the thread continues to wait."""
    try:
        latch.release()
    except RuntimeError:  # it has been released already, and no thread has woken up yet
        pass


def wake_thread(thread: int) -> None:
    """If the thread with this identifier waits for a call, let it receive an injected exception at once."""
    if (latch := _latches.get(thread)) is not None:
        release_latch(latch)
