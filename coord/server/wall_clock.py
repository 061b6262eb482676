"""A wall clock for log entries' timestamps that ignores short-lived jumps of the system clock. Sans-I/O.

After a jump, the time advances with the monotonic clock. The jump is accepted once it has lasted ten minutes.
A time source that is briefly wrong by hours therefore has no effect, while a real correction is followed.
"""

from __future__ import annotations

from typing import Final

JUMP_MS: Final = 2000
"""Smaller changes are the normal corrections of a time service, and are followed at once."""
ACCEPT_JUMP_AFTER_MS: Final = 600_000


class StableWallClock:
    def __init__(self) -> None:
        self._offset_ms = 0
        """The accepted offset of the wall clock from the monotonic clock."""
        self._jump_ms = 0
        """The size of the jump that is currently ignored, or 0."""
        self._jumped_at = 0  # monotonic milliseconds
        self._reported = True

    def read(self, now_ms: int, wall_ms: int) -> int:
        """Return the current timestamp, given the monotonic time `now_ms` and the system time `wall_ms`."""
        jump = wall_ms - now_ms - self._offset_ms if self._offset_ms else 0
        if abs(jump) < JUMP_MS:
            self._offset_ms, self._jump_ms = wall_ms - now_ms, 0
            return wall_ms
        if abs(jump - self._jump_ms) >= JUMP_MS:
            self._jump_ms = jump
            self._jumped_at = now_ms
            self._reported = False
        elif now_ms - self._jumped_at >= ACCEPT_JUMP_AFTER_MS:
            self._offset_ms, self._jump_ms = wall_ms - now_ms, 0
        return now_ms + self._offset_ms

    def take_jump_ms(self) -> int:
        """Return the size of a jump that has not been reported yet, or 0."""
        if self._reported:
            return 0
        self._reported = True
        return self._jump_ms
