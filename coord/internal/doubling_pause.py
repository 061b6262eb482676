"""The lengths of the pauses in an exponential backoff. Sans-I/O: the caller adds any jitter, and waits."""

from __future__ import annotations


class DoublingPause:
    """A pause that starts at `first` seconds, and doubles after each use, up to `longest` seconds."""

    def __init__(self, first: float, longest: float) -> None:
        self._first = first
        self._longest = longest
        self._next = first

    def take(self) -> float:
        """Return the seconds of this pause, and double the next one."""
        seconds = self._next
        self._next = min(2 * seconds, self._longest)
        return seconds

    def reset(self) -> None:
        self._next = self._first
