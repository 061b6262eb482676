"""Slows down the clients that write most, while a snapshot cannot keep up with them. Sans-I/O.

A save copies the znodes that change. Without pacing, one fast writer would make every save fail, and the log
would grow without a limit.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable
from typing import Final, Generic, TypeVar

from coord.replica.log_rolling import memory_at_start

PACED_BYTES_PER_MS: Final = 4 * 1024
"""The rate at which all clients of a member may write: 4 MB, or about 8,000 small writes per second."""
UNPACED_BYTES: Final = 16 * 1024
"""A client that writes less in an expiry tick, as locks do, never waits."""

C = TypeVar("C", bound=Hashable)


class WritePacer(Generic[C]):
    def __init__(self, tick_ms: int) -> None:
        self.paused: set[C] = set()
        """The clients whose requests wait until the next `tick`."""
        self._bytes_per_tick = PACED_BYTES_PER_MS * tick_ms
        self._written: Counter[C] = Counter()
        self._total = 0

    def charge(self, client: C, size: int) -> None:
        """Count a write of this size, and pause the client if it has had its share."""
        memory = memory_at_start(size, 1)
        self._written[client] += memory
        self._total += memory
        if self._total >= self._bytes_per_tick and self._written[client] >= UNPACED_BYTES:
            self.paused.add(client)

    def tick(self) -> set[C]:
        """Begin the next expiry tick, and return the clients that may continue."""
        resumed, self.paused = self.paused, set()
        self._written.clear()
        self._total = 0
        return resumed
