"""Finds and checks the directory of a ``local:`` server."""

from coord.internal.system.posix.paths import *

__all__ = ["home_directory", "network_file_system"]
