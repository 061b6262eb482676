"""Explains why a file with settings, a secret or a key cannot be read."""

from __future__ import annotations

from pathlib import Path

from coord.internal.system.permissions import describe_denied_read


def describe_unreadable(path: Path, error: OSError) -> str:
    """Return the message for an `error` from reading `path`. If the permission was denied, the message names
    the owner and the remedy."""
    message = f"{path}: cannot be read: {error.strerror or error}"
    if isinstance(error, PermissionError) and (cause := describe_denied_read(path)):
        return f"{message}; {cause}"
    return message
