"""Opens, reads, writes, syncs, renames and deletes files on Windows.

Virus scanners and indexers open each new file briefly, which makes other calls fail. Those calls are retried.
"""

from __future__ import annotations

import errno
import msvcrt
import os
import shutil
import stat
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from ctypes import c_ssize_t, c_void_p
from ctypes.wintypes import BOOL, DWORD, HANDLE, LPCWSTR
from functools import partial
from pathlib import Path
from typing import BinaryIO, Final, Literal, TypeVar

from coord.internal.sync_observer import sync_callback
from coord.internal.system.windows import api

assert sys.platform == "win32"

T = TypeVar("T")

RETRY_SECONDS: Final = 5.0
"""How long a call waits for another program to close a file."""

_GENERIC_READ: Final = 0x80000000
_GENERIC_WRITE: Final = 0x40000000
_SHARE_READ_WRITE_DELETE: Final = 7
_CREATE_NEW: Final = 1
_CREATE_ALWAYS: Final = 2
_OPEN_EXISTING: Final = 3
_OPEN_ALWAYS: Final = 4
_FILE_ATTRIBUTE_NORMAL: Final = 0x80
_FILE_FLAG_BACKUP_SEMANTICS: Final = 0x02000000  # allows a directory
_INVALID_HANDLE_VALUE: Final = -1

_IN_USE: Final = (api.ERROR_SHARING_VIOLATION, api.ERROR_ACCESS_DENIED, api.ERROR_DIR_NOT_EMPTY)
"""The errors for renaming or deleting a file that is open, or a directory with such a file."""

_MISSING_ERRNOS: Final = (errno.ENOENT, errno.ENOTDIR, errno.EBADF, errno.ELOOP)
_MISSING_WINERRORS: Final = (api.ERROR_NOT_READY, api.ERROR_INVALID_NAME, api.ERROR_CANT_RESOLVE_FILENAME)

_create_file = api.declare(
    "kernel32", "CreateFileW", c_ssize_t, LPCWSTR, DWORD, DWORD, c_void_p, DWORD, DWORD, HANDLE
)
_set_end_of_file = api.declare_checked("kernel32", "SetEndOfFile", BOOL, HANDLE)


def open_file(path: str | Path, flags: int, mode: int = 0o777) -> int:
    """A new file inherits the access control list of its directory, so `mode` is ignored."""
    attempt = partial(_open, path, flags, _FILE_ATTRIBUTE_NORMAL)
    return _retry(attempt, api.ERROR_SHARING_VIOLATION, api.ERROR_USER_MAPPED_FILE)


def _open(path: str | Path, flags: int, attributes: int) -> int:
    access = 0 if flags & os.O_WRONLY else _GENERIC_READ
    if flags & (os.O_WRONLY | os.O_RDWR):
        access |= _GENERIC_WRITE
    name = os.fspath(path)
    handle = _create_file(name, access, _SHARE_READ_WRITE_DELETE, None, _disposition(flags), attributes, None)
    if handle == _INVALID_HANDLE_VALUE:
        error = api.last_error(name)
        if isinstance(error, FileNotFoundError) and any(map(os.path.isfile, Path(name).parents)):
            raise NotADirectoryError(errno.ENOTDIR, os.strerror(errno.ENOTDIR), name)  # a wrong setting
        raise error
    try:
        return msvcrt.open_osfhandle(handle, flags & os.O_APPEND | os.O_NOINHERIT)
    except OSError:
        api.close_handle(handle)
        raise


def _disposition(flags: int) -> int:
    if not flags & os.O_CREAT:
        return _OPEN_EXISTING
    if flags & os.O_EXCL:
        return _CREATE_NEW
    return _CREATE_ALWAYS if flags & os.O_TRUNC else _OPEN_ALWAYS


def open_shared(path: Path, mode: Literal["rb", "r+b"] = "rb") -> BinaryIO:
    return open(path, mode, opener=open_file)


def open_without_waiting(opener: Callable[[str, int], int], path: str, flags: int) -> int:
    """Opening a named pipe never waits."""
    return opener(path, flags)


@contextmanager
def hold_directory(directory: Path) -> Iterator[Path | int]:
    """In practice, NTFS does not reuse the ID of a deleted directory, so nothing needs to stay open."""
    yield directory


def read_at(fd: int, count: int, offset: int) -> bytes:
    os.lseek(fd, offset, os.SEEK_SET)
    return os.read(fd, count)


def write_all(fd: int, data: bytes, offset: int) -> None:
    os.lseek(fd, offset, os.SEEK_SET)
    view = memoryview(data)
    while view:
        view = view[os.write(fd, view) :]


def truncate(fd: int, size: int) -> None:
    """A file cannot shrink while another program maps it. `os.ftruncate` would hide that error's code."""
    os.lseek(fd, size, os.SEEK_SET)
    _retry(partial(_set_end_of_file, msvcrt.get_osfhandle(fd)), api.ERROR_USER_MAPPED_FILE)


def sync_data(fd: int) -> None:
    """The descriptor must be open for writing."""
    os.fsync(fd)
    if on_sync := sync_callback.get():
        on_sync()


def fsync_directory(directory: Path) -> None:
    """Windows does not document this use of a flush, so only a missing directory is an error."""
    try:
        fd = _open(directory, os.O_WRONLY, _FILE_FLAG_BACKUP_SEMANTICS)
        try:
            os.fsync(fd)
        finally:
            os.close(fd)
    except FileNotFoundError:
        raise
    except OSError:
        pass
    if on_sync := sync_callback.get():
        on_sync()


def sync_read_only_file(path: Path) -> None:
    """A flush needs the right to write, so a file with the read-only attribute is left alone. Any other file
    may only have been in use, and must not miss its flush."""
    if not _is_read_only(path):
        with open_shared(path, "r+b") as file:
            sync_data(file.fileno())


def evict_from_cache(path: Path) -> None:
    """Do nothing, because Windows has no documented call for this."""


def update_access_time(path: Path) -> None:
    os.utime(path, ns=(time.time_ns(), path.stat().st_mtime_ns))


def rename(source: Path, target: Path) -> None:
    _retry(partial(source.replace, target), *_IN_USE)


def means_missing(error: OSError) -> bool:
    return error.errno in _MISSING_ERRNOS or error.winerror in _MISSING_WINERRORS


def delete_file(path: Path, *, missing_ok: bool = False) -> None:
    def attempt() -> None:
        _allow_deletion(path)
        path.unlink(missing_ok=missing_ok)

    _retry(attempt, *_IN_USE)


def delete_tree(directory: Path, *, ignore_errors: bool = False) -> None:
    def attempt() -> None:
        for path in directory.rglob("*"):
            _allow_deletion(path)
        shutil.rmtree(directory)

    try:
        _retry(attempt, *_IN_USE)
    except OSError:
        if not ignore_errors:
            raise


@contextmanager
def temporary_directory(prefix: str) -> Iterator[str]:
    import tempfile  # slow to import, and rarely needed

    directory = tempfile.mkdtemp(prefix=prefix)
    try:
        yield directory
    finally:
        with suppress(FileNotFoundError):
            delete_tree(Path(directory))


def _is_read_only(path: Path) -> bool:
    return bool(path.lstat().st_file_attributes & stat.FILE_ATTRIBUTE_READONLY)


def _allow_deletion(path: Path) -> None:
    with suppress(OSError):  # the deletion reports the error
        if _is_read_only(path):
            path.chmod(stat.S_IWRITE)


def _retry(attempt: Callable[[], T], *codes: int) -> T:
    """Repeat `attempt` for up to `RETRY_SECONDS` while it fails with one of these Windows errors."""
    for _ in range(round(RETRY_SECONDS / api.POLL_SECONDS)):  # freezegun may have stopped the clocks
        try:
            return attempt()
        except OSError as error:
            if error.winerror not in codes:
                raise
        time.sleep(api.POLL_SECONDS)
    return attempt()
