"""Finds and checks the directory of a ``local:`` server."""

import sys

if sys.platform == "win32":
    from coord.internal.system.windows.paths import *
else:
    from coord.internal.system.posix.paths import *

__all__ = [
    "EXAMPLE_DIRECTORY",
    "SEPARATORS",
    "home_directory",
    "is_anchored",
    "network_file_system",
    "why_unsuitable",
]
