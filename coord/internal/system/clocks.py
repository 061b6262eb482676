"""Reads monotonic clocks that freezegun does not stop."""

from coord.internal.system.posix.clocks import *

__all__ = ["continuous_seconds", "monotonic_seconds"]
