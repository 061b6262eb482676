"""Who has access to a server's files and directories, on Windows.

A new data directory gets an access control list for its user, and its files inherit that list. A file's mode
does not show the list, so nothing here reports or changes the permissions of existing files.
"""

from __future__ import annotations

import getpass
import os
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from coord.internal.system.windows import accounts, files

assert sys.platform == "win32"

FILE_MODE: Final = 0o600
DIRECTORY_MODE: Final = 0o700


def open_private(path: str, flags: int) -> int:
    return files.open_file(path, flags)


def revoke_other_access(directory: Path) -> Iterator[OSError]:
    """Do nothing, because no version of coord has granted other users access."""
    yield from ()


def inherit_owner(fd: int, path: Path) -> None:
    """Do nothing, because the inherited list grants access regardless of the owner."""


def make_owned_directory(path: Path, mode: int = DIRECTORY_MODE) -> None:
    with suppress(FileExistsError):
        if mode == DIRECTORY_MODE:
            accounts.create_private_directory(str(path))
        else:
            path.mkdir()


def is_public(path: Path) -> bool:
    return False


def is_protected(status: os.stat_result) -> bool:
    return False


def describe_wrong_owner(path: Path) -> str:
    """Return "", because the owner does not determine who has access."""
    return ""


def describe_denied_read(path: Path) -> str:
    """Return "", because the owner does not determine who has access."""
    return ""


def user_name() -> str:
    try:
        return getpass.getuser()
    except (ImportError, OSError):  # USERNAME is not set
        return accounts.user_of(os.getpid())
