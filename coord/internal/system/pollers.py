"""Chooses the poller, which reports which of a server's sockets are ready."""

import sys

if sys.platform == "win32":
    from coord.internal.system.windows.pollers import *
else:
    from coord.internal.system.posix.pollers import *

__all__ = ["new_poller"]
