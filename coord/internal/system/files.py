"""Opens, reads, writes, syncs, renames and deletes files and directories."""

import sys

if sys.platform == "win32":
    from coord.internal.system.windows.files import *
else:
    from coord.internal.system.posix.files import *

__all__ = [
    "delete_file",
    "delete_tree",
    "evict_from_cache",
    "fsync_directory",
    "hold_directory",
    "means_missing",
    "open_file",
    "open_shared",
    "open_without_waiting",
    "read_at",
    "rename",
    "sync_data",
    "sync_read_only_file",
    "temporary_directory",
    "truncate",
    "update_access_time",
    "write_all",
]
