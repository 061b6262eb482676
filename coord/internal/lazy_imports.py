"""Imports modules on first use, safely even if another thread forks the process meanwhile.

A forked child has only the thread that called `os.fork`. An import that another thread had begun would never
finish there, and the child would wait for it forever. A fork therefore waits for the imports of this module.
"""

from __future__ import annotations

import logging  # noqa: F401  # for the order of the fork handlers; see below
import os
from importlib import import_module
from threading import RLock
from types import ModuleType

from coord.internal.signal_safe import call_locked

_lock = RLock()


def import_on_first_use(name: str) -> ModuleType:
    """Import the module `name`. That module must not call this function while it is being imported, because
    a thread that imports it directly would take the two locks in the opposite order."""
    return call_locked(_lock, import_module, name)


def _reset_after_fork() -> None:
    global _lock
    _lock = RLock()


# The newest `before` handler runs first. A fork thus waits for an import before it takes the lock of
# `logging`, which the import may need.
if hasattr(os, "register_at_fork"):  # Windows has no fork
    os.register_at_fork(
        before=lambda: _lock.acquire(),
        after_in_parent=lambda: _lock.release(),
        after_in_child=_reset_after_fork,
    )
