"""Asks a ``local:`` server to end the client's session as soon as this process exits.

The request is an empty file in the data directory. It must be gone before another process can learn the
session's password, or the server could expire a session that the other process relies on.
docs/design/client.md describes both sides.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from threading import RLock

from coord.local_directory import PROCESSES, ProcessFileName, pid_namespace
from coord.signal_safe import call_locked


class ProcessFile:
    """The process file of a client's current session. `resumed_id` is the session that the client was given,
    or 0. That session gets no file, because its password is known elsewhere."""

    def __init__(self, resumed_id: int) -> None:
        self.enabled = False
        self._decided = {resumed_id}  # the sessions that have opted in or out
        self._path: Path | None = None
        self._locks: dict[int, RLock] = {}

    @property
    def _lock(self) -> RLock:
        """Excludes a thread that reads the password while the client opts in. Each process has its own lock,
        because a fork may copy one that is held."""
        return self._locks.setdefault(os.getpid(), RLock())

    def opt_in(self, session_id: int, directory: str | None) -> None:
        """Create the file if the session is new and has not opted out. `directory` is that of the ``local:``
        server, or None for another server. After a failure, the session keeps its timeout."""
        with suppress(OSError):
            call_locked(self._lock, self._create, session_id, directory)

    def _create(self, session_id: int, directory: str | None) -> None:
        if session_id in self._decided:
            return
        self._decided.add(session_id)
        self._path = None
        if self.enabled and directory is not None:
            name = ProcessFileName(pid_namespace(), os.getpid(), session_id)
            # Resolve symbolic links now, because they may lead elsewhere when the file must be deleted.
            path = Path(os.path.realpath(directory), "coord", PROCESSES, str(name))
            path.touch(0o600)
            self._path = path

    def opt_out(self, session_id: int) -> None:
        """Delete the file, and never create one for this session. Any thread may call this. Raises `OSError`
        if the file remains."""
        call_locked(self._lock, self._delete, session_id)

    def _delete(self, session_id: int) -> None:
        self._decided.add(session_id)
        if self._path is not None:
            self._path.unlink(missing_ok=True)
            self._path = None

    def session_closed(self, session_id: int) -> None:
        with suppress(OSError):  # the server deletes the file later
            self.opt_out(session_id)
