"""Reads a file with settings, a secret or a key, or explains why it cannot be read."""

from __future__ import annotations

from pathlib import Path

from coord.errors import ConfigError
from coord.internal.system.permissions import describe_denied_read
from coord.internal.user_files.whole_files import read_whole
from coord.limits import CONFIG_FILE_BYTES_MAX


def read_config_file(path: Path, error_type: type[ConfigError] = ConfigError) -> bytes:
    """Return the file's content. Raises `error_type` if the file cannot be read or is too large."""
    try:
        return read_whole(path, CONFIG_FILE_BYTES_MAX)
    except OSError as error:
        raise error_type(describe_unreadable(path, error)) from None


def describe_unreadable(path: Path, error: OSError) -> str:
    """Return the message for an `error` from reading `path`. If the permission was denied, the message names
    the owner and the remedy."""
    message = f"{path}: cannot be read: {error.strerror or error}"
    if isinstance(error, PermissionError) and (cause := describe_denied_read(path)):
        return f"{message}; {cause}"
    return message
