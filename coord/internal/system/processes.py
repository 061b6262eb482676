"""Waits for processes, asks them to stop, and lowers their priority."""

from coord.internal.system.posix.processes import *

__all__ = [
    "OWN_PROCESS_GROUP",
    "ProcessWatch",
    "ask_to_stop",
    "is_running",
    "lower_priority",
    "shutdown_signals",
    "wait_for_parent",
]
