"""Lets a thread repeat `ensure()`, `lost` and `stopping` without a switch to the trio thread.

A check is thread-safe, and compares the lease's deadline with the clock wherever it runs. The switch only
gives the trio thread a turn to read news, such as the deletion of the grant's znode. A thread that has just
waited for such a turn therefore checks all grants of that portal by itself.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from math import inf
from typing import Final

from coord.bridge.portal import Portal
from coord.bridge.proxy import Proxy
from coord.internal.guest import embedded_servers
from coord.internal.system.clocks import continuous_seconds

FRESH_CHECK_SECONDS: Final = 0.001
"""For this long after a check in the trio thread, a thread makes its checks by itself."""


class _LastSwitch(threading.local):
    """The portal that the current thread has last asked, and the time at which it resumed."""

    portal: Portal | None = None
    ended_at = -inf


_last_switch: Final = _LastSwitch()


def check_grant(proxy: Proxy, check: Callable[[], object]) -> bool:
    """Return whether `check` reports a loss or a request to stop. It may also raise the grant's error.

    The trio thread confirms a true result, because it may still be in the middle of that change.
    """
    portal = proxy._portal
    if embedded_servers.running:  # A test's results must not depend on its speed.
        return bool(proxy._call_in_trio(check))
    is_fresh = continuous_seconds() - _last_switch.ended_at < FRESH_CHECK_SECONDS
    if is_fresh and _last_switch.portal is portal and portal.is_caught_up and not check():
        return False
    result = proxy._call_in_trio(check)
    _last_switch.portal = portal
    _last_switch.ended_at = continuous_seconds()
    return bool(result)


class LosableMixin(Proxy):
    """The checks of a queue item or a job's run."""

    __slots__ = ()

    @property
    def lost(self) -> bool:
        """Whether the item or the run was lost, or has exceeded its time limit, before it ended."""
        return check_grant(self, lambda: self._real.lost)

    def ensure(self) -> None:
        """Raise `ItemLost` for a lost item, or `LockLost` for a lost run. Call this before a side effect."""
        check_grant(self, self._real.ensure)
