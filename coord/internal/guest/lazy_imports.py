"""Imports modules and initializes libraries on first use, safely even if another thread forks meanwhile.

A forked child has only the thread that called `os.fork`. An import that another thread had begun would never
finish there, and the child would wait for it forever. A fork therefore waits for the calls of this module.
Each imported module has its own lock, so that the trio thread never waits for an unrelated import.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from importlib import import_module
from threading import RLock
from types import ModuleType
from typing import Final, TypeVar

from coord.internal.guest.signal_safe import call_locked

T = TypeVar("T")

_locks: Final[dict[str, RLock]] = {}
_table_lock = RLock()
"""Keeps `_locks` unchanged during a fork."""


def import_on_first_use(name: str) -> ModuleType:
    """Import the module `name`. An import statement may follow, so that type checkers see its names.

    That module must not call this function while it is being imported; see `call_between_forks`.
    """
    return call_between_forks(name, _import_completely, name)


def _import_completely(name: str) -> ModuleType:
    module = import_module(name)
    if sys.version_info >= (3, 15) and sys.get_lazy_imports() == "all":
        import_module("coord.internal.guest.lazy_statements").resolve_all()
    return module


def call_between_forks(lock_name: str, fn: Callable[..., T], *args: object) -> T:
    """Return ``fn(*args)``. Forks, and other calls with the same `lock_name`, wait until it has returned.

    `fn` must not call this function or `import_on_first_use`: a fork takes the locks in the opposite order.
    """
    lock = call_locked(_table_lock, _locks.setdefault, lock_name, RLock())
    return call_locked(lock, fn, *args)


def _acquire_all_locks() -> None:
    _table_lock.acquire()
    for lock in _locks.values():
        lock.acquire()


def _release_all_locks() -> None:
    try:
        for lock in _locks.values():
            lock.release()
    finally:  # a lock is not held if Ctrl-C has interrupted the wait
        _table_lock.release()


def _reset_after_fork() -> None:
    global _table_lock
    _table_lock = RLock()
    _locks.clear()


# The newest `before` handler runs first. A fork thus waits for an import before it takes the lock of
# `logging`, which the import may need.
import_module("logging")  # an import statement could be lazy
if hasattr(os, "register_at_fork"):  # Windows has no fork
    os.register_at_fork(
        before=_acquire_all_locks, after_in_parent=_release_all_locks, after_in_child=_reset_after_fork
    )
