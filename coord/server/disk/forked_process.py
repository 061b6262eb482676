"""Streams bytes from a low-priority fork of the server, which sees the state as of that moment.

The child has none of the server's threads, and immediately closes the inherited sockets, directory locks and
standard streams. Fork only if the process runs nothing but the server. An application that embeds the server
may hold resources that coord does not know about. Callers must also check `CAN_FORK`.
"""

from __future__ import annotations

import gc
import os
import signal
import warnings
from collections.abc import Callable, Iterable
from functools import partial
from typing import Final

import trio

from coord.internal.system.posix.processes import close_descriptors_except, volunteer_for_oom_kill
from coord.server.disk.background_process import ProcessFailed, require_spare_descriptors
from coord.server.threads import in_thread, start_in_thread

NICENESS: Final = 10
"""Below the server's priority, but not the lowest, because a client is waiting for the stream."""

PIPE_BYTES: Final = 64 * 1024
"""The capacity of a pipe."""


class ForkedStream:
    """A stream of bytes that a fork of the server produces. The child blocks until they are read."""

    def __init__(self, parts: Callable[[], Iterable[bytes]]) -> None:
        """The child calls `parts` to produce the bytes. Raises `ProcessFailed` if the fork fails."""
        self.pid, reading = _fork(partial(_send_stream, parts))
        self._stream = trio.lowlevel.FdStream(reading)
        self._status: int | None = None

    async def receive(self) -> bytes:
        """Return the next bytes, or b"" at the end. Raises `ProcessFailed` if the child has failed."""
        data = await self._stream.receive_some(PIPE_BYTES)
        if not data:
            if self._status is None:
                with trio.CancelScope(shield=True):  # the child has closed the pipe, so it is exiting
                    _, self._status = await in_thread(os.waitpid, self.pid, 0)
            if self._status:
                raise ProcessFailed("the child process failed or was killed")
        return data

    async def aclose(self) -> None:
        """Kill the child if it is still running."""
        try:
            await self._stream.aclose()
        finally:
            if self._status is None:
                self._status = -1
                _kill(self.pid)


def _fork(run: Callable[[int], None]) -> tuple[int, int]:
    """Fork a child that calls `run` with a pipe's write end and exits. Return its pid and the read end."""
    require_spare_descriptors()
    server = os.getpid()
    try:
        reading, writing = os.pipe()
    except OSError as error:
        raise ProcessFailed(f"the child process cannot be started: {error.strerror}") from error
    try:
        with warnings.catch_warnings():
            # Python warns that locks held by other threads stay locked in the child, which uses none of them.
            warnings.simplefilter("ignore", DeprecationWarning)
            pid = os.fork()
        if pid == 0:
            run(writing)
            os._exit(0)
    except Exception as error:  # A debugger's wrapper of `os.fork` can raise anything, in either process.
        os.close(reading)
        reason = getattr(error, "strerror", None) or error
        raise ProcessFailed(f"the child process cannot be started: {reason}") from error
    finally:
        if os.getpid() != server:  # The child must never continue as a second server.
            os._exit(1)
        os.close(writing)
    return pid, reading


def _kill(pid: int) -> None:
    os.kill(pid, signal.SIGKILL)  # harmless if it has already exited
    start_in_thread(os.waitpid, pid, 0)


def _send_stream(parts: Callable[[], Iterable[bytes]], writing: int) -> None:
    """The body of a `ForkedStream`."""
    _detach_child(writing)
    with open(writing, "wb", PIPE_BYTES, closefd=False) as pipe:
        pipe.writelines(parts())


def _detach_child(writing: int) -> None:
    """Reset the signal handlers, close all descriptors but `writing`, and lower the priority."""
    volunteer_for_oom_kill()
    signal.set_wakeup_fd(-1)
    for signal_number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        if signal.getsignal(signal_number) is not signal.SIG_IGN:
            signal.signal(signal_number, signal.SIG_DFL)
    close_descriptors_except(writing)
    for stream in range(3):
        if os.open(os.devnull, os.O_RDWR) != stream:
            raise AssertionError("standard streams are not free")
    gc.disable()
    os.nice(NICENESS)
