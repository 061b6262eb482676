"""Advisory locks on files and directories, for POSIX systems.

A lock ends when its descriptor is closed, or when the process exits. It does not prevent reads or writes.
Without `wait`, a conflicting lock causes `BlockingIOError`. Any other failure causes another `OSError`.
"""

from __future__ import annotations

import errno
import fcntl
import os
from pathlib import Path


def lock_file(fd: int, *, shared: bool = False, wait: bool = False) -> None:
    """Lock the file against all other descriptors, including those of this process."""
    kind = fcntl.LOCK_SH if shared else fcntl.LOCK_EX
    fcntl.flock(fd, kind if wait else kind | fcntl.LOCK_NB)


def unlock_file(fd: int) -> None:
    """Undo `lock_file`. Closing the descriptor is not enough if another thread has just forked."""
    fcntl.flock(fd, fcntl.LOCK_UN)


def lock_file_in_process(fd: int, *, wait: bool = False) -> None:
    """Take an exclusive lock that a forked child does not inherit. It need not exclude other threads."""
    try:
        fcntl.lockf(fd, fcntl.LOCK_EX if wait else fcntl.LOCK_EX | fcntl.LOCK_NB)
    except PermissionError as error:  # POSIX allows this error for a conflict, too.
        raise BlockingIOError(errno.EAGAIN, error.strerror) from None


def open_directory_lock(directory: Path) -> int:
    """Return a descriptor with which `lock_file` locks the directory. No file is created inside it."""
    return os.open(directory, os.O_RDONLY)
