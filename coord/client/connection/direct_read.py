"""Direct read: a caller outside the trio thread reads its own reply from the client's socket.

The caller is a thread or an asyncio event loop. Normally the trio thread wakes up, reads the reply and wakes
the caller, and a direct read saves these two thread switches. `ReadOwnership` tracks which thread may read.
`coord.bridge` enables direct reads only on Linux, with the tested versions of CPython that have a GIL.

- Each thread waits on its own epoll object, and the socket is registered only in the owner's. The trio thread
  therefore sleeps while a caller owns the socket.
- A transfer of ownership runs in a single call into C, so a signal handler cannot interrupt it. Other threads
  see no owner until it is complete. It allocates no object that the garbage collector tracks, because
  Python 3.11 might then collect, and run a signal handler inside a finalizer.
- The trio thread may reclaim the socket at any moment. `finish_read` then returns False, and the caller must
  discard the bytes from `peek`.

Synopsis::

    await ownership.wait_readable()  # in the trio thread, before each `recv`
    if ownership.transfer_to(owner, reader):  # in the caller's thread; `owner` identifies the request
        reply = ownership.peek()  # once reader.epoll is readable
        ownership.finish_read(owner, len(reply))
"""

from __future__ import annotations

import select
import socket
import threading
from collections.abc import Callable, Hashable
from contextlib import suppress
from functools import partial
from operator import call
from typing import Any, Final, Protocol
from weakref import WeakSet

import trio

from coord.internal.guest.fork_check import this_process

PEEK_BYTES: Final = 64 * 1024
"""Longer replies are always read by the trio thread."""

_PEEK: Final = int(socket.MSG_PEEK | getattr(socket, "MSG_DONTWAIT", 0))  # Windows has no such flag

DIRECT_READ_CONNECTIONS_MAX: Final = 16
"""The limit per process. Each connection with direct reads needs a second file descriptor."""

TRIO: Final = None  # stands for the trio thread as the owner


class DirectReader(Protocol):
    """A caller outside the trio thread that waits for a reply by polling `epoll`."""

    @property
    def epoll(self) -> select.epoll: ...

    def begin(self, finish: Callable[[bool], object], /) -> None:
        """Start to wait for a reply. ``finish(True)`` reads it; ``finish(False)`` leaves it to trio."""


class ReadOwnership:
    """The right to read from `sock`, which initially belongs to the trio thread."""

    __slots__ = ("__weakref__", "_epoll", "_fd", "_lock", "_owner", "_process", "_socket", "_trio_is_reading")

    def __init__(self, sock: socket.socket) -> None:
        self._socket = sock
        self._fd = sock.fileno()
        """Given the socket itself, epoll would allocate a bound method to call `fileno`."""
        self._process = this_process()
        self._epoll = select.epoll()
        self._epoll.register(sock, select.EPOLLIN)
        self._owner: dict[Hashable, select.epoll] = {}
        """Maps the one owner to its epoll object. It is empty while the trio thread reads and during a
        transfer, so popping the entry works like acquiring a lock."""
        self._trio_is_reading = True
        self._lock = threading.Lock()
        """Held during a transfer, so that the socket is not closed and its descriptor reused meanwhile."""

    async def wait_readable(self) -> None:
        """Wait until the trio thread has data to read. It then keeps the socket until it calls this again."""
        if self._trio_is_reading:
            self._trio_is_reading = False
            self._owner[TRIO] = self._epoll
        while not self._trio_is_reading:
            await trio.lowlevel.wait_readable(self._epoll)
            self._trio_is_reading = self._owner.pop(TRIO, None) is not None

    def transfer_to(self, owner: Hashable, reader: DirectReader) -> bool:
        """Give the socket to `owner`. Return False if it is in use or broken, or in a forked child."""
        return self._transfer(TRIO, owner, reader.epoll)

    def peek(self) -> bytes:
        """Return the received data without consuming it."""
        try:
            return self._socket.recv(PEEK_BYTES, _PEEK)
        except OSError as error:
            # A deeper frame means that a signal handler raised it, not `recv`.
            if error.__traceback__ and error.__traceback__.tb_next:
                raise
            return b""

    def finish_read(self, owner: Hashable, length: int, *updates: Callable[[], object]) -> bool:
        """Consume `length` bytes, and return the socket to the trio thread. `updates` are C functions that
        record, atomically with the read, that the reply was consumed. Return False if the socket is broken,
        or if the trio thread has reclaimed it, in which case nothing is done."""
        return self._transfer(owner, TRIO, self._epoll, partial(self._socket.recv, length), *updates)

    def reclaim(self) -> None:
        """Return the socket to the trio thread. Any thread may call this."""
        for owner in list(self._owner):  # `list` copies atomically even without the GIL; `tuple` does not
            if owner is not TRIO:
                self.finish_read(owner, 0)

    def _transfer(
        self, old_owner: Hashable, new_owner: Hashable, epoll: select.epoll, *steps: Callable[[], object]
    ) -> bool:
        """Move the socket from `old_owner` to `new_owner`, and run `steps` in between. Return whether that
        worked. All steps are C functions that one `list.extend` runs, so no signal handler can interrupt
        them. After an error, the length of the list shows which step failed."""
        old_epoll = self._owner.get(old_owner)
        if old_epoll is None or self._process is not this_process():  # a forked child has the same epolls
            return False
        all_steps: tuple[Callable[[], Any], ...] = (
            partial(self._owner.pop, old_owner),
            self._lock.acquire,
            partial(old_epoll.unregister, self._fd),  # fails if the socket is closed, even if `_fd` is reused
            *steps,
            partial(epoll.register, self._fd, select.EPOLLIN),  # after `steps` have drained the socket
            self._lock.release,
            partial(self._owner.__setitem__, new_owner, epoll),
        )
        done: list[Any] = []
        calls = map(call, all_steps)  # outside the `try`, because a signal handler may raise after any call
        try:
            done.extend(calls)
        except (KeyError, OSError, ValueError):
            if len(done) == len(all_steps):  # raised by a signal handler, afterwards
                raise
            if not done:  # another thread was faster
                return False
            # The socket is closed or broken, which the trio thread will notice.
            with suppress(OSError, ValueError):
                epoll.register(self._socket, select.EPOLLIN)
            self._lock.release()
            self._owner[new_owner] = epoll
            return False
        return True

    def close(self) -> None:
        if self._epoll.closed:
            return
        trio.lowlevel.notify_closing(self._epoll)
        _instances.discard(self)
        self.reclaim()
        with self._lock:
            self._owner.clear()
            self._epoll.close()
            self._socket.close()


_instances: Final[WeakSet[ReadOwnership]] = WeakSet()


def create_read_ownership(sock: socket.socket) -> ReadOwnership | None:
    """Enable direct reads on `sock`. Return None if the limit is reached or no file descriptor is free."""
    if len(_instances) >= DIRECT_READ_CONNECTIONS_MAX:
        return None
    try:
        ownership = ReadOwnership(sock)
    except OSError:
        return None
    _instances.add(ownership)
    return ownership
