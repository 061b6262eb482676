"""The threads in which the callbacks of `coord.blocking` run.

A thread normally ends with its call. `Queue.run` reuses its threads, because libraries keep a database
connection for each thread, which only the garbage collector would close.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from contextlib import suppress
from queue import SimpleQueue

from coord.bridge.calls import current_call
from coord.bridge.django_state import close_database_connections


class CallbackThread(threading.Thread):
    """Runs one job at a time, until one of them returns False."""

    def __init__(self, name: str) -> None:
        super().__init__(name=name, daemon=True)
        self._jobs = SimpleQueue[Callable[[], bool]]()

    def submit(self, job: Callable[[], bool]) -> None:
        self._jobs.put(job)

    def close(self) -> None:
        """Let the thread close its Django connections and end, after its current job. This does not wait."""
        self._jobs.put(_close_connections)

    def run(self) -> None:
        with suppress(BaseException):  # a job catches its errors, but a second Ctrl-C can arrive after it
            while self._jobs.get()():
                pass


def _close_connections() -> bool:
    close_database_connections()
    return False


class ThreadPool:
    """The idle threads of one user's function. Only the trio thread may use it."""

    def __init__(self) -> None:
        self._idle: list[CallbackThread] = []
        self._has_end = False

    def take(self, name: str) -> CallbackThread:
        if self._idle:
            return self._idle.pop()
        thread = CallbackThread(name)
        thread.start()
        return thread

    def put_back(self, thread: CallbackThread) -> None:
        """Keep `thread` until the current call of the bridge, such as `Queue.run`, has ended."""
        self._idle.append(thread)
        if not self._has_end:
            self._has_end = True
            call = current_call.get()
            assert call is not None
            call.add_done_callback(self._close_idle)

    def _close_idle(self, _call: object) -> None:
        self._has_end = False
        while self._idle:
            self._idle.pop().close()
