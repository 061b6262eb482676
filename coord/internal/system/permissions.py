"""Keeps other users out of a data directory, and tells who can read or change a file."""

import sys

if sys.platform == "win32":
    from coord.internal.system.windows.permissions import *
else:
    from coord.internal.system.posix.permissions import *

__all__ = [
    "DIRECTORY_MODE",
    "FILE_MODE",
    "describe_denied_read",
    "describe_wrong_owner",
    "inherit_owner",
    "is_protected",
    "is_public",
    "make_owned_directory",
    "open_private",
    "revoke_other_access",
    "user_name",
]
