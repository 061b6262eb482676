"""Chooses the poller, which reports which of a server's sockets are ready."""

from coord.internal.system.posix.pollers import *

__all__ = ["new_poller"]
