"""The monotonic clocks of POSIX systems. freezegun and similar tools do not patch `clock_gettime`."""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial
from typing import Final

_STOPPING_CLOCK: Final[int] = getattr(time, "CLOCK_UPTIME_RAW", time.CLOCK_MONOTONIC)
_CONTINUOUS_CLOCK: Final[int] = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)

monotonic_seconds: Final[Callable[[], float]] = partial(time.clock_gettime, _STOPPING_CLOCK)
"""The clock of the bridge. Like trio's clock, it must stop while the system is suspended, because the client
adds that time itself. On macOS, CLOCK_MONOTONIC keeps running."""

continuous_seconds: Final[Callable[[], float]] = partial(time.clock_gettime, _CONTINUOUS_CLOCK)
"""The clock for a server's timeouts. It also runs while the system is suspended."""
