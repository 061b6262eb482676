"""The threads in which the callbacks of `coord.blocking` run.

A thread normally ends with its call. `Queue.run` reuses its threads, because libraries keep a database
connection for each thread, which only the garbage collector would close. After a failure, a new thread takes
the place of the old one, and inherits only its Django Redis clients.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from contextlib import suppress
from queue import SimpleQueue

from coord.bridge.calls import current_call
from coord.bridge.django_state import RedisClients, close_database_connections


class CallbackThread(threading.Thread):
    """Runs one job at a time, until one of them returns False."""

    def __init__(self, name: str) -> None:
        super().__init__(name=name, daemon=True)
        self._jobs = SimpleQueue[Callable[[], bool]]()
        self.redis_clients = RedisClients()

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
        thread = self._idle.pop() if self._idle else CallbackThread(name)
        if thread.ident is None:
            thread.start()
        return thread

    def replace(self, thread: CallbackThread, name: str) -> None:
        """Close `thread`, whose job has ended, and keep a successor, which `take` starts."""
        successor = CallbackThread(name)
        successor.redis_clients = thread.redis_clients
        thread.close()
        self.put_back(successor)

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
