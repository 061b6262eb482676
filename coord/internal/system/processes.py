"""Waits for processes, asks them to stop, and lowers their priority."""

import sys

if sys.platform == "win32":
    from coord.internal.system.windows.processes import *
else:
    from coord.internal.system.posix.processes import *

__all__ = [
    "BACKGROUND_WORKER",
    "CAN_FORK",
    "OWN_PROCESS_GROUP",
    "ProcessWatch",
    "ask_to_stop",
    "hangup_signal",
    "is_running",
    "lower_priority",
    "shutdown_signals",
    "volunteer_for_oom_kill",
    "wait_for_parent",
]
