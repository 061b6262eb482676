"""Finds, checks and creates the directory of a ``local:`` server."""

import sys

if sys.platform == "win32":
    from coord.internal.system.windows.paths import *
else:
    from coord.internal.system.posix.paths import *

__all__ = [
    "EXAMPLE_DIRECTORY",
    "SEPARATORS",
    "check_owner",
    "home_directory",
    "is_anchored",
    "make_private_directory",
    "network_file_system",
    "why_unsuitable",
]
