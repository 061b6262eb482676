"""Opens, reads, writes, syncs, renames and deletes files on POSIX systems. All functions raise `OSError`."""

from __future__ import annotations

import errno
import os
import shutil
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import BinaryIO, Literal

from coord.internal.sync_observer import sync_callback


def open_file(path: str | Path, flags: int, mode: int = 0o777) -> int:
    """Return a descriptor that transfers bytes unchanged. The open file can be renamed and deleted."""
    return os.open(path, flags, mode)


def open_shared(path: Path, mode: Literal["rb", "r+b"] = "rb") -> BinaryIO:
    """Open a file that another thread or process may rename or delete meanwhile."""
    return path.open(mode)


def open_without_waiting(opener: Callable[[str, int], int], path: str, flags: int) -> int:
    """Call `opener`, but fail with ENXIO instead of waiting for the reader of a FIFO."""
    fd = opener(path, flags | os.O_NONBLOCK)
    os.set_blocking(fd, True)
    return fd


@contextmanager
def hold_directory(directory: Path) -> Iterator[Path | int]:
    """Keep the directory's inode number from being reused during the block. Yield what `os.stat` takes."""
    fd = os.open(directory, os.O_RDONLY)
    try:
        yield fd
    finally:
        os.close(fd)


def read_at(fd: int, count: int, offset: int) -> bytes:
    """Read up to `count` bytes at `offset`. The caller must not rely on the file's position afterwards."""
    return os.pread(fd, count, offset)


def write_all(fd: int, data: bytes, offset: int) -> None:
    """Write all of `data` at `offset`. A single system call may write less."""
    view = memoryview(data)
    while view:
        count = os.pwrite(fd, view, offset)
        view, offset = view[count:], offset + count


def truncate(fd: int, size: int) -> None:
    os.ftruncate(fd, size)


def sync_data(fd: int) -> None:
    """Make the contents and the size of an open file durable."""
    if sys.platform == "darwin":
        _full_fsync(fd)
    else:
        os.fdatasync(fd)
    if on_sync := sync_callback.get():
        on_sync()


def _full_fsync(fd: int) -> None:
    """Like `os.fsync`, but also flush the drive's cache on macOS."""
    if sys.platform == "darwin":
        import fcntl  # a client on Linux does not need it

        try:
            fcntl.fcntl(fd, fcntl.F_FULLFSYNC)
            return
        except OSError as error:
            # Some file systems, such as SMB, offer only fsync. An I/O error must not be retried.
            if error.errno not in (errno.ENOTSUP, errno.ENOTTY, errno.EINVAL):
                raise
    os.fsync(fd)


def fsync_directory(directory: Path) -> None:
    """Make the names in `directory` durable."""
    fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        _full_fsync(fd)
    finally:
        os.close(fd)
    if on_sync := sync_callback.get():
        on_sync()


def sync_read_only_file(path: Path) -> None:
    """Like `sync_data`, for a file that this process may not write."""
    with path.open("rb") as file:
        sync_data(file.fileno())


def evict_from_cache(path: Path) -> None:
    """Evict the file from the page cache, so that a read checks the disk and leaves no memory in use."""
    if hasattr(os, "posix_fadvise"):
        with suppress(OSError), path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def update_access_time(path: Path) -> None:
    """Mark the file as used now, without changing its time of modification."""
    os.utime(path, ns=(time.time_ns(), path.lstat().st_mtime_ns), follow_symlinks=False)


def rename(source: Path, target: Path) -> None:
    """Rename a file, which replaces `target`, or a directory in which no file is open."""
    source.rename(target)


def means_missing(error: OSError) -> bool:
    """Whether the error of `os.stat` or `os.scandir` shows that the path leads to no file."""
    return error.errno in (errno.ENOENT, errno.ENOTDIR, errno.EBADF, errno.ELOOP)


def delete_file(path: Path, *, missing_ok: bool = False) -> None:
    path.unlink(missing_ok=missing_ok)


def delete_tree(directory: Path, *, ignore_errors: bool = False) -> None:
    shutil.rmtree(directory, ignore_errors=ignore_errors)


def temporary_directory(prefix: str) -> AbstractContextManager[str]:
    """Create a directory for the block. Its users may have been killed just before the block ends."""
    import tempfile  # slow to import, and rarely needed

    return tempfile.TemporaryDirectory(prefix=prefix)
