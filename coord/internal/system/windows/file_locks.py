"""Locks on files and directories, for Windows.

A locked range cannot be read or written by others. Each lock therefore covers one byte that no file reaches.
"""

from __future__ import annotations

import ctypes
import errno
import msvcrt
import os
import sys
from ctypes import byref, c_uint64, c_void_p
from ctypes.wintypes import BOOL, DWORD, HANDLE
from pathlib import Path
from typing import Final

from coord.internal.system.windows import api, files

assert sys.platform == "win32"

LOCKED_OFFSET: Final = 1 << 62

_LOCKFILE_FAIL_IMMEDIATELY: Final = 1
_LOCKFILE_EXCLUSIVE_LOCK: Final = 2

_lock = api.declare_checked("kernel32", "LockFileEx", BOOL, HANDLE, DWORD, DWORD, DWORD, DWORD, c_void_p)
_unlock = api.declare_checked("kernel32", "UnlockFileEx", BOOL, HANDLE, DWORD, DWORD, DWORD, c_void_p)


class _Overlapped(ctypes.Structure):
    _fields_ = (("status", c_void_p), ("count", c_void_p), ("offset", c_uint64), ("event", HANDLE))


def lock_file(fd: int, *, shared: bool = False, wait: bool = False) -> None:
    flags = 0 if shared else _LOCKFILE_EXCLUSIVE_LOCK
    if not wait:
        flags |= _LOCKFILE_FAIL_IMMEDIATELY
    try:
        _lock(msvcrt.get_osfhandle(fd), flags, 0, 1, 0, byref(_Overlapped(offset=LOCKED_OFFSET)))
    except OSError as error:
        if error.winerror == api.ERROR_LOCK_VIOLATION:
            raise BlockingIOError(errno.EAGAIN, "the file is locked") from None
        raise


def unlock_file(fd: int) -> None:
    _unlock(msvcrt.get_osfhandle(fd), 0, 1, 0, byref(_Overlapped(offset=LOCKED_OFFSET)))


def lock_file_in_process(fd: int, *, wait: bool = False) -> None:
    """No child inherits a lock."""
    lock_file(fd, wait=wait)


def open_directory_lock(directory: Path) -> int:
    """A directory cannot be locked, so an empty file beside it stands for it."""
    directory.stat()  # A missing directory is an error.
    return files.open_file(f"{directory.resolve()}.lock", os.O_RDONLY | os.O_CREAT)
