"""Tells the deadline that a program has set from the deadlines of the grants that it holds.

The block of a grant runs in a *guard*: a cancel scope whose deadline the client extends continually, so it
does not end a wait. `trio.current_effective_deadline` returns only the earliest deadline, which may be a
guard's and hide the program's. trio has no public way to list the enclosing scopes, so this module is the one
place that reads its private attributes. If a release of trio changes them, only the earliest deadline counts.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from math import inf
from typing import Any

import trio

from coord import Client
from coord.recipes.base.grant import Grant


def has_deadline(clients: Iterable[Client], grants: Iterable[Grant]) -> bool:
    """Whether this task is cancelled, or has a deadline other than those of the guards of `clients` and
    `grants`. The clients must belong to this trio run."""
    guards = {guard.scope for zk in clients for guard in zk.session._guards}
    guards |= {grant._guard.scope for grant in grants}
    try:
        scopes = list(_enclosing_scopes())
    except AttributeError:
        earliest = trio.current_effective_deadline()  # -inf if the task is cancelled
        return earliest < inf and all(guard.deadline != earliest for guard in guards)
    return any(scope.cancel_called or (scope.deadline < inf and scope not in guards) for scope in scopes)


def _enclosing_scopes() -> Iterator[trio.CancelScope]:
    """Yield the scopes that can cancel this task, innermost first."""
    status: Any = trio.lowlevel.current_task()._cancel_status
    while status is not None:
        yield status._scope
        status = None if status._scope.shield else status.parent
