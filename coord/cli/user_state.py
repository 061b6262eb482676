"""The files that the client commands keep for their user between runs."""

from __future__ import annotations

import os
import secrets
from contextlib import suppress
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Final

SECRET_BYTES: Final = 32


def state_directory() -> Path:
    """Return the directory of these files. Raises RuntimeError if the user has no home directory."""
    state = os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state"
    return Path(state) / "coord"


def import_secret() -> bytes | None:
    """Return the secret with which this user resumes imports, and create it on first use. Return None if it
    cannot be stored or is damaged."""
    try:
        file = state_directory() / "import_secret"
        if not file.exists():
            _create_secret(file)
        secret = file.read_bytes()
    except (OSError, RuntimeError):
        return None
    return secret if len(secret) == SECRET_BYTES else None


def _create_secret(file: Path) -> None:
    file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with NamedTemporaryFile(dir=file.parent, buffering=0) as temporary:  # only its owner can read it
        temporary.write(secrets.token_bytes(SECRET_BYTES))
        os.fsync(temporary.fileno())
        with suppress(FileExistsError):  # another import has just created it
            os.link(temporary.name, file)
