"""Asks a ``local:`` server to end the client's session as soon as this process exits.

The request is an empty file in the data directory. It must be gone before another process can learn the
session's password, or the server could expire a session that the other process relies on.
docs/design/local_server.md describes both sides.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from threading import RLock

from coord.internal.guest.signal_safe import call_locked
from coord.internal.system.files import delete_file
from coord.internal.system.local_sockets import pid_namespace
from coord.wire.client_names import PROCESSES, ProcessFileName


class ProcessFile:
    """The process file of a client's current session. The session that the client was given, if any, has the
    `resumed_password` and gets no file. Sessions are identified by their passwords, because a new data
    directory reuses session ids."""

    def __init__(self, resumed_password: bytes) -> None:
        self.enabled = False
        self._decided = {bytes(resumed_password)}  # the sessions that have opted in or out
        self._path: Path | None = None
        self._locks: dict[int, RLock] = {}

    @property
    def _lock(self) -> RLock:
        """Excludes a thread that reads the password while the client opts in. Each process has its own lock,
        because a fork may copy one that is held."""
        return self._locks.setdefault(os.getpid(), RLock())

    def opt_in(self, session_id: int, password: bytes, directory: str | None) -> None:
        """Create the file if the session is new and has not opted out. `directory` is that of the ``local:``
        server, or None for another server. After a failure, the session keeps its timeout."""
        with suppress(OSError):
            call_locked(self._lock, self._create, session_id, password, directory)

    def _create(self, session_id: int, password: bytes, directory: str | None) -> None:
        if password in self._decided:
            return
        self._decided.add(password)
        self._path = None
        if self.enabled and directory is not None:
            name = ProcessFileName(pid_namespace(), os.getpid(), session_id)
            # Resolve symbolic links now, because they may lead elsewhere when the file must be deleted.
            path = Path(os.path.realpath(directory), "coord", PROCESSES, str(name))
            path.touch(0o600)
            self._path = path

    def opt_out(self, password: bytes) -> None:
        """Delete the file, and never create one for this session. Any thread may call this. Raises `OSError`
        if the file remains."""
        call_locked(self._lock, self._delete, bytes(password))

    def _delete(self, password: bytes) -> None:
        self._decided.add(password)
        if self._path is not None:
            delete_file(self._path, missing_ok=True)
            self._path = None

    def session_closed(self, password: bytes) -> None:
        with suppress(OSError):  # the server deletes the file later
            self.opt_out(password)
