"""Ensures that only one client in a process is connected with a given session.

`connect(session=…)` resumes the session of another client. If that client is still open, the two would take
the session from each other at every reconnect, and the first to close would end it for both. The older client
therefore stays disconnected until the newer one has ended.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final
from weakref import WeakValueDictionary

import trio

from coord.internal.guest.fork_check import this_process
from coord.internal.guest.signal_safe import Scheduler, current_scheduler

_newest: Final[WeakValueDictionary[tuple[int, bytes], SessionHandoff]] = WeakValueDictionary()
"""Maps a session's id and password to the client that connected with it most recently."""


class SessionHandoff:
    """One client's claim on its session. The clients of a session may run in different threads.

    `disconnect` is called in this client's thread when a newer client takes over the session.
    """

    def __init__(self, disconnect: Callable[[], object]) -> None:
        self._disconnect = disconnect
        self._session = 0, b""
        self._process: object = None
        self._call_soon: Scheduler | None = None
        self._previous: SessionHandoff | None = None  # the client from which this one took the session
        self._returned: trio.Event | None = None  # exists during a takeover; set when that ends
        self._ended = False

    @property
    def is_taken_over(self) -> bool:
        return self._returned is not None

    def begin(self, session_id: int, password: bytes) -> bool:
        """Take the session from another client in this process, and return whether there was one."""
        self._process = this_process()
        self._call_soon = current_scheduler()
        previous = _newest.get((session_id, password))
        if previous is None or previous._process is not self._process:
            return False
        self._previous = previous
        previous._schedule(previous._yield_session)
        return True

    def connected(self, session_id: int, password: bytes) -> None:
        _newest.pop(self._session, None)
        self._session = session_id, password
        _newest[self._session] = self

    async def until_returned(self) -> None:
        """Wait while a newer client has the session. The connector calls this before it connects again."""
        if self._returned is not None:
            await self._returned.wait()
            self._returned = None

    def end(self) -> None:
        """Give the session back to the previous client. If a newer client has it now, `_resume` does that
        once the newer client has ended."""
        self._ended = True
        if not self.is_taken_over:
            self._hand_back()

    def _yield_session(self) -> None:
        if self._returned is None:
            self._returned = trio.Event()
            self._disconnect()

    def _hand_back(self) -> None:
        if self._previous is not None:
            self._previous._schedule(self._previous._resume)

    def _resume(self) -> None:
        if self._ended:
            self._hand_back()
        elif self._returned is not None:
            self._returned.set()

    def _schedule(self, fn: Callable[[], object]) -> None:
        """Call `fn` in this client's thread."""
        if self._call_soon is not None:
            self._call_soon(fn)
