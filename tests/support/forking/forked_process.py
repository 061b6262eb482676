"""Starts coord's server without the cost of its imports, by asking a `fork_server` to fork it.

Synopsis::

    if can_fork():
        process = ForkedProcess(["-m", "coord", "serve", "zoo.cfg"], log)
        process.send_signal(signal.SIGTERM)
        assert process.wait() == 0

A fork inherits the hash seed, which determines the order of sets. Three fork servers therefore take turns, so
that the members of an ensemble differ in it, and so does a server after a restart.
"""

from __future__ import annotations

import atexit
import json
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Sequence
from functools import cache
from itertools import count, cycle
from pathlib import Path

import coord
from tests.support.forking import fork_server
from tests.support.waiting import WAIT_SECONDS, wait_until

FORK_SERVERS = 3
POLL_SECONDS = 0.005


def _inherited_state() -> tuple[dict[str, str], str]:
    variables = {name: value for name, value in os.environ.items() if name != "PYTEST_CURRENT_TEST"}
    return variables, os.getcwd()


_INITIAL_STATE = _inherited_state()
_turns = cycle(range(FORK_SERVERS))


def can_fork() -> bool:
    """Whether a fork is equivalent to a new process. It is not once a test has changed the environment or the
    working directory, and macOS's system libraries do not support it."""
    return sys.platform == "linux" and _inherited_state() == _INITIAL_STATE


class _ForkServer:
    def __init__(self) -> None:
        command = [sys.executable, "-P", fork_server.__file__, str(Path(coord.__file__).parents[1])]
        self._process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, start_new_session=True
        )
        self._lock = threading.Lock()
        self._numbers = count()
        atexit.register(self._process.communicate, "\n", WAIT_SECONDS)

    def request(self, kind: str, *arguments: object) -> int | None:
        with self._lock:
            number = next(self._numbers)
            print(json.dumps([number, kind, arguments]), file=self._process.stdin, flush=True)
            for line in self._process.stdout:
                answered, result = json.loads(line)
                if answered == number:  # a test that timed out may have left its reply unread
                    return result
        raise RuntimeError(f"the fork server has exited with status {self._process.wait()}")


@cache
def _fork_server(turn: int) -> _ForkServer:
    return _ForkServer()


class ForkedProcess:
    """Offers the part of `subprocess.Popen` that tests use. It is killed when the test process ends."""

    def __init__(self, arguments: Sequence[str], log: Path) -> None:
        """`arguments` are Python's: ``-m MODULE ...`` or ``-P SCRIPT ...``. Output is appended to `log`."""
        self.args = list(arguments)
        self.returncode: int | None = None
        self._lock = threading.Lock()
        self._parent = _fork_server(next(_turns))
        self.pid = self._parent.request("fork", self.args, str(log))

    def poll(self) -> int | None:
        with self._lock:
            if self.returncode is None:
                self.returncode = self._parent.request("poll", self.pid)
            return self.returncode

    def wait(self, timeout: float = WAIT_SECONDS) -> int:
        try:
            wait_until(lambda: self.poll() is not None, timeout=timeout, interval=POLL_SECONDS)
        except AssertionError:
            raise subprocess.TimeoutExpired(self.args, timeout) from None
        return self.returncode

    def send_signal(self, number: int) -> None:
        with self._lock:
            if self.returncode is None:
                os.kill(self.pid, number)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)
