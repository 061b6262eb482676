"""The wall time that test servers, schedules and queues share, so that they also agree in virtual time."""

from __future__ import annotations

import sys
import time
from typing import Final

import trio

_virtual_time_origin: Final[trio.lowlevel.RunVar[float]] = trio.lowlevel.RunVar(
    "the Unix time at which virtual time began"
)


def unix_time() -> float:
    """Return the Unix time in seconds. In virtual time, the first call in a trio loop returns the real time,
    and the result then moves with trio's clock."""
    testing = sys.modules.get("trio.testing")
    if testing is None or not isinstance(trio.lowlevel.current_clock(), testing.MockClock):
        return time.time()
    origin = _virtual_time_origin.get(time.time() - trio.current_time())
    _virtual_time_origin.set(origin)
    return origin + trio.current_time()


def server_time() -> float:
    """Return the Unix time to compare with a znode's timestamps. It is virtual only if this trio loop already
    has such a time, as it does with a test server. A real server's time does not follow a mock clock."""
    try:
        return _virtual_time_origin.get() + trio.current_time()
    except LookupError:
        return time.time()
