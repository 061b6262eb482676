"""Starts a process that outlives the program that starts it."""

import sys

if sys.platform == "win32":
    from coord.internal.system.windows.daemons import *
else:
    from coord.internal.system.posix.daemons import *

__all__ = ["adopt_daemon", "detach_daemon", "reap_daemons", "reap_starter", "start_daemon"]
