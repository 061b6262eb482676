"""Reads monotonic clocks that freezegun does not stop."""

import sys

if sys.platform == "win32":
    from coord.internal.system.windows.clocks import *
else:
    from coord.internal.system.posix.clocks import *

__all__ = ["continuous_seconds", "monotonic_seconds", "suspended_seconds"]
