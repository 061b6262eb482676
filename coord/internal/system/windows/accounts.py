"""Identifies the user of a process and the owner of a file, and creates a directory for one user.

An account is named by the text of its security identifier (SID), such as ``S-1-5-18``. All functions raise
`OSError`.
"""

from __future__ import annotations

import ctypes
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from ctypes import byref, c_int, c_uint64, c_void_p
from ctypes.wintypes import BOOL, DWORD, HANDLE, LPCWSTR, LPWSTR
from typing import Final

from coord.internal.system.windows import api

assert sys.platform == "win32"

EVERYONE: Final = "S-1-1-0"
SYSTEM: Final = "S-1-5-18"
ADMINISTRATORS: Final = "S-1-5-32-544"

_PROCESS_QUERY_LIMITED_INFORMATION: Final = 0x1000
_TOKEN_QUERY: Final = 8
_TOKEN_USER: Final = 1
_TOKEN_USER_BYTES: Final = 128  # a pointer, its attributes, and a SID of at most 68 bytes
_SE_FILE_OBJECT: Final = 1
_OWNER_SECURITY_INFORMATION: Final = 1
_SDDL_REVISION: Final = 1
_PATH_CHARACTERS_MAX: Final = 32768

_open_token = api.declare_checked("advapi32", "OpenProcessToken", BOOL, HANDLE, DWORD, c_void_p)
_read_token = api.declare_checked(
    "advapi32", "GetTokenInformation", BOOL, HANDLE, c_int, c_void_p, DWORD, c_void_p
)
_sid_to_text = api.declare_checked("advapi32", "ConvertSidToStringSidW", BOOL, c_void_p, c_void_p)
_parse_descriptor = api.declare_checked(
    "advapi32", "ConvertStringSecurityDescriptorToSecurityDescriptorW", BOOL, LPCWSTR, DWORD, *[c_void_p] * 2
)
_read_security = api.declare(
    "advapi32", "GetNamedSecurityInfoW", DWORD, LPCWSTR, c_int, DWORD, *[c_void_p] * 5
)
_read_profile = api.declare_checked("userenv", "GetUserProfileDirectoryW", BOOL, HANDLE, LPWSTR, c_void_p)
_read_times = api.declare_checked("kernel32", "GetProcessTimes", BOOL, HANDLE, *[c_void_p] * 4)
_create_directory = api.declare("kernel32", "CreateDirectoryW", BOOL, LPCWSTR, c_void_p)
_free = api.declare("kernel32", "LocalFree", c_void_p, c_void_p)


class _SecurityAttributes(ctypes.Structure):
    _fields_ = (("length", DWORD), ("descriptor", c_void_p), ("is_inherited", BOOL))


def user_of(pid: int) -> str:
    """Return the account that runs the process."""
    user = ctypes.create_string_buffer(_TOKEN_USER_BYTES)
    with hold_process(pid) as process, _token_of(process) as token:
        _read_token(token, _TOKEN_USER, user, len(user), byref(DWORD()))
    return _text_of(c_void_p.from_buffer(user))


def started_at(pid: int) -> int:
    """Return when the process was created, as a FILETIME."""
    created, *others = (c_uint64() for _ in range(4))
    with hold_process(pid) as process:
        _read_times(process, byref(created), *map(byref, others))
    return created.value


def profile_directory() -> str:
    """Return the directory of this user's profile, whatever USERPROFILE says."""
    path = ctypes.create_unicode_buffer(_PATH_CHARACTERS_MAX)
    with _token_of(api.current_process()) as token:
        _read_profile(token, path, byref(DWORD(len(path))))
    return str(path.value)


def owner_of(path: str) -> str:
    """Return the account that owns the file, which is `EVERYONE` on a file system without owners."""
    owner = c_void_p()
    with _allocated_by_windows() as descriptor:
        unneeded = (None, None, None)  # the group and the two access control lists
        code = _read_security(
            path, _SE_FILE_OBJECT, _OWNER_SECURITY_INFORMATION, byref(owner), *unneeded, byref(descriptor)
        )
        if code:
            raise OSError(0, ctypes.FormatError(code), path, code)
        return _text_of(owner) if owner else EVERYONE


def create_private_directory(path: str) -> None:
    """Create a directory that only this user, the administrators and the system can use. Its files inherit
    that, and it inherits nothing from its parent."""
    accounts = (user_of(os.getpid()), ADMINISTRATORS, SYSTEM)
    access_list = "D:P" + "".join(f"(A;OICI;FA;;;{account})" for account in accounts)
    with _allocated_by_windows() as descriptor:
        _parse_descriptor(access_list, _SDDL_REVISION, byref(descriptor), None)
        attributes = _SecurityAttributes(ctypes.sizeof(_SecurityAttributes), descriptor, False)
        if not _create_directory(path, byref(attributes)):
            raise api.last_error(path)


@contextmanager
def hold_process(pid: int) -> Iterator[int]:
    """Yield a handle of the process, whose pid cannot be reused during the block."""
    with api.closing_handle(api.open_process(pid, _PROCESS_QUERY_LIMITED_INFORMATION)) as process:
        yield process


@contextmanager
def _token_of(process: int) -> Iterator[int]:
    token = HANDLE()
    _open_token(process, _TOKEN_QUERY, byref(token))
    with api.closing_handle(token.value or 0) as handle:
        yield handle


def _text_of(sid: c_void_p) -> str:
    with _allocated_by_windows() as text:
        _sid_to_text(sid, byref(text))
        return ctypes.wstring_at(text)


@contextmanager
def _allocated_by_windows() -> Iterator[c_void_p]:
    """Yield a null pointer for a call to fill in, and free its memory afterwards."""
    pointer = c_void_p()
    try:
        yield pointer
    finally:
        _free(pointer)
