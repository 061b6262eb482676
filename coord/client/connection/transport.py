"""Sends and receives the bytes of one client connection, with as little overhead as possible.

- `send` never waits. Bytes that the connection does not accept immediately are buffered until the coroutine
  `drained` flushes them.
- `receive` and `drained` report a broken connection, and `send` never does.
- A plain socket is read and written directly. A trio stream has a checkpoint in each read and write, even if
  it does not have to wait, and each checkpoint costs an event loop iteration.
- After `allow_direct_io`, other threads can send small requests (*direct send*) and read the replies (*direct
  read*) without waking the trio thread.
"""

from __future__ import annotations

import socket
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from operator import call, getitem
from typing import Any, Final

import trio

from coord.client.connection.direct_read import ReadOwnership, create_read_ownership

RECEIVE_BYTES: Final = 128 * 1024
"""The maximum size of a read in one event loop iteration. Two reads can happen before a consumer of watch
events runs, so its buffer must hold the events in twice this many bytes (`watching.EVENTS_MAX`)."""


class Transport(ABC):
    __slots__ = ("_direct_send_permit", "_unsent", "has_shutdown_notice", "read_ownership")

    def __init__(self) -> None:
        self._unsent = b""
        self._direct_send_permit = [True]  # empty while direct sends are paused
        self.read_ownership: ReadOwnership | None = None  # exists if direct reads are enabled
        self.has_shutdown_notice = False
        """Whether the server has sent its shutdown notice, and so has applied no unanswered request. Other
        threads read this, because the session forgets the notice when it has connected again."""

    @property
    def has_unsent(self) -> bool:
        """Whether there are bytes that the connection has not accepted yet."""
        return bool(self._unsent)

    @property
    @abstractmethod
    def sends_immediately(self) -> bool:
        """Whether `send` sends immediately, rather than leaving it to `drained`."""

    @abstractmethod
    def send(self, data: bytes) -> None:
        """Send as much as the connection accepts without waiting."""

    def allow_direct_io(self, *, receiving: bool = False) -> bool:
        """Enable `send_from_thread` and, with `receiving`, direct reads. Return False if that is not
        possible: only plain sockets support it. Do not call this if trio runs in the main thread, where
        Ctrl-C could interrupt a send."""
        return False

    def send_from_thread(self, data: bytes, register: Callable[[], object]) -> bool:
        """From another thread, call `register` to mark a small request as in flight, and send it. Return
        False if neither was done. If `register` is a C function, Ctrl-C cannot come between the two."""
        return False

    def set_direct_sends_paused(self, is_paused: bool) -> None:
        """Make `send_from_thread` return False, or allow it again. Once this has paused the sends, every
        thread has either registered its request, or will not send it."""
        self._direct_send_permit[:] = [] if is_paused else [True]

    @abstractmethod
    async def drained(self) -> None:
        """Wait until everything is sent. Raises `OSError` or trio's resource errors."""

    @abstractmethod
    async def receive(self) -> bytes:
        """Return the next bytes, or b"" when the peer has closed the connection. Raises like `drained`."""

    @abstractmethod
    async def close(self) -> None:
        """Close the connection immediately."""


class _SocketTransport(Transport):
    """A TCP or Unix socket without TLS."""

    __slots__ = ("_send_lock", "_socket")
    sends_immediately = True

    def __init__(self, sock: socket.socket) -> None:
        super().__init__()
        self._socket = sock
        self._send_lock: threading.Lock | None = None
        """Exists if direct sends are enabled. It is held during a send, and while there are unsent bytes."""

    def send(self, data: bytes) -> None:
        if self.read_ownership is not None:
            self.read_ownership.reclaim()  # the trio thread must be able to read the reply
        if self._unsent:
            self._unsent += data
            return
        if self._send_lock is not None:
            self._send_lock.acquire()
        try:
            sent = self._socket.send(data)
        except OSError:  # the socket is full, or broken: `drained` will find out
            sent = 0
        self._set_unsent(data[sent:])

    def _set_unsent(self, unsent: bytes) -> None:
        self._unsent = unsent
        if self._send_lock is not None and not unsent:
            self._send_lock.release()

    def allow_direct_io(self, *, receiving: bool = False) -> bool:
        if self._send_lock is None and not self._unsent:
            self._send_lock = threading.Lock()
        if receiving and self.read_ownership is None:
            self.read_ownership = create_read_ownership(self._socket)
        return self._send_lock is not None

    def set_direct_sends_paused(self, is_paused: bool) -> None:
        super().set_direct_sends_paused(is_paused)
        if self._send_lock is not None and not self._unsent:  # otherwise this thread holds the lock
            with self._send_lock:
                pass  # a thread that has seen the permit has finished its send

    def send_from_thread(self, data: bytes, register: Callable[[], object]) -> bool:
        if self._send_lock is None or self._send_lock.locked():
            return False
        # The trio thread may wait for this lock, and a signal handler may wait for the trio thread. No
        # handler may therefore run while the lock is held. Handlers run between Python instructions, and
        # `list.extend` runs all of these C functions within one.
        steps: tuple[Callable[[], Any], ...] = (
            self._send_lock.acquire,
            partial(getitem, self._direct_send_permit, 0),
            register,
            partial(self._socket.send, data),
            self._send_lock.release,
        )
        done: list[Any] = []
        try:
            done.extend(map(call, steps))
        except IndexError:
            if len(done) != 1:  # the permit is the second step; otherwise a signal handler raised
                raise
            self._send_lock.release()
            return False
        except OSError:
            if len(done) != 3:  # the send is the fourth step; otherwise a signal handler raised
                raise
            self._send_lock.release()
            done.append(0)  # no bytes were sent
        if done[3] < len(data):  # a small send on an idle connection falls short only if it is broken
            with suppress(OSError):
                self._socket.shutdown(socket.SHUT_RDWR)
        return True

    async def drained(self) -> None:
        while self._unsent:
            await trio.lowlevel.wait_writable(self._socket)
            try:
                self._set_unsent(self._unsent[self._socket.send(self._unsent) :])
            except BlockingIOError:
                pass

    async def receive(self) -> bytes:
        while True:
            if self.read_ownership is None:
                await trio.lowlevel.wait_readable(self._socket)
            else:
                await self.read_ownership.wait_readable()
            try:
                return self._socket.recv(RECEIVE_BYTES)
            except BlockingIOError:
                pass

    async def close(self) -> None:
        if self._socket.fileno() >= 0:  # otherwise trio raises an error on Windows
            trio.lowlevel.notify_closing(self._socket)
        if self._send_lock is not None and not self._unsent:
            self._send_lock.acquire()  # or another thread might write to a reused descriptor
        if self.read_ownership is None:
            self._socket.close()
        else:
            self.read_ownership.close()
        self._set_unsent(b"")


class _StreamTransport(Transport):
    """Any other stream: TLS, or a stream in memory."""

    __slots__ = ("_stream",)
    sends_immediately = False

    def __init__(self, stream: trio.abc.Stream) -> None:
        super().__init__()
        self._stream = stream

    def send(self, data: bytes) -> None:
        self._unsent += data

    async def drained(self) -> None:
        while self._unsent:
            data, self._unsent = self._unsent, b""
            await self._stream.send_all(data)

    async def receive(self) -> bytes:
        return bytes(await self._stream.receive_some(RECEIVE_BYTES))

    async def close(self) -> None:
        await trio.aclose_forcefully(self._stream)


def transport_of(stream: trio.abc.Stream) -> Transport:
    """Return a transport that takes ownership of `stream`."""
    if isinstance(stream, trio.SocketStream):
        sock = socket.socket(fileno=stream.socket.detach())
        sock.setblocking(False)
        return _SocketTransport(sock)
    return _StreamTransport(stream)
