"""Reads a user's file into memory, up to a limit, so that a wrong file name cannot exhaust the memory.

A regular file above the limit is refused before it is read. A pipe or a device is read until it exceeds
the limit.
"""

from __future__ import annotations

import errno
import io
import os
import stat
from pathlib import Path
from typing import Final

_CHUNK_BYTES: Final = 64 * 1024


class FileTooLarge(OSError):
    """A file exceeds its limit. `strerror` states the limit, so callers can report it like any `OSError`."""


def read_whole(path: Path, bytes_max: int) -> bytes:
    """Return the file's content. Raises `FileTooLarge` or another `OSError`."""
    with path.open("rb", buffering=0) as file:
        return read_to_end(file.fileno(), bytes_max)


def read_to_end(descriptor: int, bytes_max: int) -> bytes:
    """Return the rest of an open file. Raises `FileTooLarge` or another `OSError`."""
    status = os.fstat(descriptor)
    if stat.S_ISREG(status.st_mode) and status.st_size > bytes_max:
        position = os.lseek(descriptor, 0, os.SEEK_CUR)
        _check_size(status.st_size - position, bytes_max)
    content = io.BytesIO()
    while chunk := os.read(descriptor, _CHUNK_BYTES):
        _check_size(content.tell() + len(chunk), bytes_max)
        content.write(chunk)
    return content.getvalue()


def _check_size(size: int, bytes_max: int) -> None:
    if size > bytes_max:
        reason = f"the file is too large (the limit is {bytes_max / 2**20:g} MiB); check the file name"
        raise FileTooLarge(errno.EFBIG, reason)
