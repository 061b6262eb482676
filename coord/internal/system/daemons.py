"""Starts a process that outlives the program that starts it."""

from coord.internal.system.posix.daemons import *

__all__ = ["adopt_daemon", "detach_daemon", "reap_daemons", "reap_starter", "start_daemon"]
