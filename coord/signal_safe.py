"""Takes a lock so that an exception from a signal handler cannot leave it held.

On Python 3.14, a signal handler can raise after ``with lock:`` has acquired the lock and before the block has
begun (CPython issue 148874). The lock is then never released. Code that may run in the main thread therefore
uses no lock, or `call_locked`.
"""

from __future__ import annotations

from collections.abc import Callable
from threading import RLock
from typing import TypeVar

T = TypeVar("T")


def call_locked(lock: RLock, fn: Callable[..., T], *args: object) -> T:
    """Return ``fn(*args)``, called with `lock` held.

    The lock must be an `RLock`, which refuses to be released by a thread that does not hold it."""
    try:
        lock.acquire()
        return fn(*args)
    finally:
        try:  # not `suppress`: a signal handler could raise in it before the release
            lock.release()
        except RuntimeError:  # the wait for the lock was interrupted
            pass
