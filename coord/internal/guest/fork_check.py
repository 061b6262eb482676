"""Detects that the current process is a fork of the one that created a client.

A fork copies the client's socket and session state, but not the tasks that keep the session alive, so the
child must not use them. An object stores `this_process()` when it is created, and compares it by identity
later.

A program that embeds Python, such as uWSGI, may fork without calling Python's fork handlers. `detect_fork`
notices that by the process id. Code calls it before it creates a client, or uses one that survives a fork.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable
from typing import Final

import trio

from coord.internal.guest.safe_logger import SafeLogger
from coord.internal.guest.signal_safe import call_locked

logger = SafeLogger("coord.client")

_process = object()
_pid = os.getpid()
_handlers: Final[list[Callable[[], None]]] = []
_locks: Final[dict[int, threading.RLock]] = {}  # by process id, because a child may inherit a held lock


def this_process() -> object:
    """Return a token for the current process. A forked child gets a new one."""
    return _process


def call_after_fork(handler: Callable[[], None]) -> None:
    """Call `handler` in each forked child. It is called again if Ctrl-C interrupts it."""
    _handlers.append(handler)


def detect_fork() -> None:
    """If this process was forked without the fork handlers, call them. Other threads wait for that."""
    if _pid != os.getpid():
        call_locked(_locks.setdefault(os.getpid(), threading.RLock()), _handle_unannounced_fork)


def _handle_unannounced_fork() -> None:
    if _pid == os.getpid():  # another thread was faster
        return
    are_discarded = _discard_trio_workers()
    _handle_fork()
    if not are_discarded:  # last, because a log handler may use coord
        logger.urgent(
            "cannot discard the parent's worker threads with trio %s, so host name lookups may hang in this "
            "forked process: upgrade coord, or fork before the first use of coord, as uWSGI does with "
            "`lazy-apps`",
            trio.__version__,
        )


def _discard_trio_workers() -> bool:
    """Call trio's fork handler, and return whether it was found. Without the handler, trio passes its next
    jobs, such as host name lookups, to idle worker threads that exist only in the parent.

    trio has no public way to do this. Using up the workers with empty jobs would crash Python 3.13 and later,
    where releasing a lock writes to the stack of its waiter, which may belong to a new thread by now.
    """
    try:
        from trio._core._thread_cache import clear_worker_threads
    except ImportError:
        return False
    clear_worker_threads()
    return True


def _handle_fork() -> None:
    global _process, _pid
    _process = object()
    for handler in _handlers:
        handler()
    _pid = os.getpid()  # last, so that no other thread continues before the handlers have finished


if hasattr(os, "register_at_fork"):  # Windows has no forks
    os.register_at_fork(after_in_child=_handle_fork)
