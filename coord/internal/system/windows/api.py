"""Declares functions of the Windows API for ctypes, and owns the handles that they return."""

from __future__ import annotations

import ctypes
import errno
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from ctypes.wintypes import BOOL, DWORD, HANDLE
from typing import Any, Final

assert sys.platform == "win32"

POLL_SECONDS: Final = 0.02
"""The interval for conditions that Windows does not signal."""

ERROR_ACCESS_DENIED: Final = 5
ERROR_NOT_READY: Final = 21
ERROR_SHARING_VIOLATION: Final = 32
ERROR_LOCK_VIOLATION: Final = 33
ERROR_INVALID_PARAMETER: Final = 87
ERROR_INSUFFICIENT_BUFFER: Final = 122
ERROR_INVALID_NAME: Final = 123
ERROR_DIR_NOT_EMPTY: Final = 145
ERROR_USER_MAPPED_FILE: Final = 1224
ERROR_CANT_RESOLVE_FILENAME: Final = 1921


def declare(library: str, name: str, result: Any, *parameters: Any) -> Any:
    """Return a function whose caller checks the result."""
    prototype = ctypes.WINFUNCTYPE(result, *parameters, use_last_error=True)
    return prototype((name, ctypes.WinDLL(library)))


def declare_checked(library: str, name: str, result: Any, *parameters: Any) -> Any:
    """Return a function that raises `OSError` instead of returning FALSE or NULL."""
    function = declare(library, name, result, *parameters)
    function.errcheck = _raise_unless_true
    return function


def _raise_unless_true(result: Any, *_: object) -> Any:
    if not result:
        raise last_error()
    return result


def last_error(filename: str | None = None) -> OSError:
    """Return the error of this thread's last call."""
    code = ctypes.get_last_error()
    return OSError(0, ctypes.FormatError(code), filename, code)


close_handle: Final = declare_checked("kernel32", "CloseHandle", BOOL, HANDLE)
current_process: Final = declare("kernel32", "GetCurrentProcess", HANDLE)
wait_for_one: Final = declare("kernel32", "WaitForSingleObject", DWORD, HANDLE, DWORD)
_open_process: Final = declare_checked("kernel32", "OpenProcess", HANDLE, DWORD, BOOL, DWORD)


@contextmanager
def closing_handle(handle: int) -> Iterator[int]:
    try:
        yield handle
    finally:
        close_handle(handle)


def open_process(pid: int, access: int) -> int:
    """Return a handle, which keeps the pid from being reused. Raises `ProcessLookupError` or `OSError`."""
    try:
        return int(_open_process(access, False, pid))
    except OSError as error:
        if error.winerror == ERROR_INVALID_PARAMETER:
            raise ProcessLookupError(errno.ESRCH, f"there is no process {pid}") from None
        raise
