"""Locks files and directories against other processes."""

import sys

if sys.platform == "win32":
    from coord.internal.system.windows.file_locks import *
else:
    from coord.internal.system.posix.file_locks import *

__all__ = ["lock_file", "lock_file_in_process", "open_directory_lock", "unlock_file"]
