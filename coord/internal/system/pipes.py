"""Reads pipes, and describes the standard streams."""

from coord.internal.system.posix.pipes import *

__all__ = ["ATOMIC_WRITE_BYTES", "identify_output", "read_pipe", "wait_for_end_of_input"]
