"""Finds, checks and creates the directory of a ``local:`` server, on Windows."""

from __future__ import annotations

import ntpath
import os
import sys
from ctypes.wintypes import LPCWSTR, UINT
from pathlib import Path
from typing import Final

from coord.internal.local_directory import CannotServe
from coord.internal.system.windows import accounts, api

assert sys.platform == "win32"

SEPARATORS: Final = "/\\"
EXAMPLE_DIRECTORY: Final = "C:/directory"

_DRIVE_REMOTE: Final = 4
_VERBATIM_PREFIX: Final = "\\\\?\\"

_drive_type = api.declare("kernel32", "GetDriveTypeW", UINT, LPCWSTR)


def home_directory() -> str:
    try:
        return accounts.profile_directory()
    except OSError:  # as for some services
        return ""


def is_anchored(path: str) -> bool:
    drive, rest = ntpath.splitdrive(path)
    return bool(drive) or rest.startswith(tuple(SEPARATORS))


def why_unsuitable(directory: str) -> str:
    drive, rest = ntpath.splitdrive(directory)
    if _is_network_drive(drive):
        return "it is on a network drive, but only programs on one machine can share a server"
    if bool(drive) != rest.startswith(tuple(SEPARATORS)):
        return (
            "on Windows, it depends on the current drive or directory, so two programs could reach different "
            "servers"
        )
    return ""


def check_owner(data_dir: str) -> None:
    """The administrators own what an elevated program has created."""
    try:
        owner = accounts.owner_of(data_dir)
        user = accounts.user_of(os.getpid())
    except FileNotFoundError:
        return
    except OSError as error:
        raise CannotServe(f"{data_dir}: {error.strerror}") from None
    if owner not in (user, accounts.ADMINISTRATORS, accounts.SYSTEM, accounts.EVERYONE):
        raise CannotServe(
            f"{data_dir} belongs to the account {owner}, but this program runs as {user}: run it as that "
            "user, or use another directory"
        )


def make_private_directory(path: str) -> None:
    accounts.create_private_directory(path)


def network_file_system(directory: Path) -> str:
    return "a network drive" if _is_network_drive(directory.resolve().drive) else ""


def _is_network_drive(drive: str) -> bool:
    """`drive` is empty, a letter with a colon, or a UNC share, which is not contacted."""
    drive = drive.replace("/", "\\").removeprefix(_VERBATIM_PREFIX)
    if drive.upper().startswith(("\\\\", "UNC")):
        return True
    return drive.endswith(":") and _drive_type(f"{drive}\\") == _DRIVE_REMOTE
