"""When a failing queue item is retried. Sans-I/O.

The first tries are not delayed, because most failures are temporary. Then the delay doubles each time, so it
eventually exceeds both the length of a try and the difference between two clocks.
"""

from __future__ import annotations

from enum import Enum, auto
from math import inf
from typing import Final

TRIES_WITHOUT_DELAY: Final = 3
"""An item with fewer tries is not delayed."""

FIRST_DELAY: Final = 1.0
"""The first delay, in seconds."""

_DOUBLINGS_MAX: Final = 64


def retry_delay(tries: int, longest: float) -> float:
    """Seconds until the next try, after this many failed ones."""
    if tries < TRIES_WITHOUT_DELAY:
        return 0
    return min(longest, FIRST_DELAY * 2.0 ** min(tries - TRIES_WITHOUT_DELAY, _DOUBLINGS_MAX))


class NextItem(Enum):
    """Which item of one priority a consumer takes next."""

    FRESH = auto()
    """The first fresh item."""
    OVERDUE = auto()
    """The failing item that has been due for the longest time."""
    FIRST = auto()
    """The first item that is due, which can be found without listing all failing items."""


class RetryScheduler:
    """Shares one consumer's time between the failing and the fresh items of one priority.

    After a failing item has failed again, fresh items get as much time as that try took, and at least one
    try. Then the most overdue item follows. From there on, items are taken in order until a retry fails.
    """

    def __init__(self, first: NextItem) -> None:
        self.current = first
        self._retry_began = inf
        self._fresh_until = -inf

    def note_claim(self, now: float, *, is_retry: bool) -> None:
        if is_retry:
            self._retry_began = now
            if self.current is NextItem.OVERDUE:
                self.current = NextItem.FIRST
        elif self.current is NextItem.FRESH and now >= self._fresh_until:
            self.current = NextItem.OVERDUE

    def note_failed_retry(self, now: float) -> float:
        """Record the failure of a retry, and return the seconds that it took."""
        seconds = max(0.0, now - self._retry_began)
        self.current = NextItem.FRESH
        self._fresh_until = now + seconds
        return seconds

    def note_no_fresh_item(self) -> None:
        if self.current is NextItem.FRESH:
            self.current = NextItem.OVERDUE
