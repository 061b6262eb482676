"""Locking and cross-thread scheduling that stay correct if a signal handler raises an exception.

On Python 3.14, a signal handler can raise after ``with lock:`` has acquired the lock and before the block has
begun (CPython issue 148874). The lock is then never released. Code that may run in the main thread therefore
uses `call_locked` instead of ``with lock:``, and an `Inbox` instead of `TrioToken.run_sync_soon`, which takes
a lock in that way.
"""

from __future__ import annotations

import socket
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from threading import RLock
from typing import Final, TypeVar

import trio

from coord.internal.guest.safe_logger import SafeLogger

T = TypeVar("T")

logger = SafeLogger("coord.client")

Scheduler = Callable[[Callable[[], object]], bool]
"""Schedules a function in a trio run, from any thread. Returns False if the run has ended."""


def call_locked(lock: RLock, fn: Callable[..., T], *args: object) -> T:
    """Return ``fn(*args)``, called with `lock` held.

    The lock must be an `RLock`, which refuses to be released by a thread that does not hold it."""
    try:
        lock.acquire()
        return fn(*args)
    finally:
        try:  # not `suppress`: a signal handler could raise in it before the release
            lock.release()
        except RuntimeError:  # the wait for the lock was interrupted
            pass


def call_isolated(fn: Callable[..., object], *args: object) -> None:
    """Call ``fn(*args)``, and log its error, which would otherwise end every client of the trio run."""
    try:
        fn(*args)
    except Exception:
        logger.exception("unexpected error in coord's background thread")


class _SelfClosingSocket(socket.socket):
    """Closes with its last reference, without a ResourceWarning, even while the interpreter shuts down."""

    def __del__(self) -> None:
        self.close()


class _Wakeup:
    """A socket pair that stays open while any thread refers to it. An explicit `close` would need a lock,
    because another thread could be about to write to a descriptor number that has been reused."""

    def __init__(self) -> None:
        self.reader, self.writer = (_SelfClosingSocket(fileno=end.detach()) for end in socket.socketpair())
        self.reader.setblocking(False)
        self.writer.setblocking(False)
        with suppress(OSError):  # only on Windows is the pair a TCP connection
            self.writer.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)


class Inbox:
    """A lock-free queue of functions that other threads post, and that the trio thread calls in order.

    The inbox stays usable wherever `post` is interrupted. A signal handler or a finalizer may call `post` at
    any moment.
    """

    def __init__(self) -> None:
        self.pending: Final[deque[Callable[[], object]]] = deque()
        self._wakeup: _Wakeup | None = None
        self._wakeups = 0  # how often the trio thread has woken up to call the pending functions
        self._signalled_at = -1
        """The value of `_wakeups` before the last write. While the two are equal, a wakeup is pending."""

    @contextmanager
    def serving(self) -> Iterator[None]:
        """Serve the inbox during the block, even if trio cancels the whole run: its tasks may need a message
        from another thread in order to end."""
        self._wakeup = _Wakeup()
        _inbox.set(self)
        scope = trio.CancelScope(shield=True)
        trio.lowlevel.spawn_system_task(self._serve, self._wakeup, scope)
        try:
            yield
        finally:
            scope.cancel()

    def close(self) -> None:
        """Refuse further functions, and call the pending ones. Only for the trio thread."""
        self._wakeup = None
        self._call_pending()

    def post(self, fn: Callable[[], object]) -> bool:
        """Schedule `fn`, from any thread. Returns False if the inbox is closed."""
        self.pending.append(fn)
        wakeup, wakeups = self._wakeup, self._wakeups
        if wakeup is None:
            return False
        if self._signalled_at != wakeups:
            try:
                wakeup.writer.send(b"\0")
            except BlockingIOError:  # the socket is full, so the trio thread will wake up
                pass
            self._signalled_at = wakeups  # after the write, so that the next call repeats an interrupted one
        return True

    async def _serve(self, wakeup: _Wakeup, scope: trio.CancelScope) -> None:
        with closing(self), scope:
            while True:
                await trio.lowlevel.wait_readable(wakeup.reader)
                try:
                    wakeup.reader.recv(4096)
                except BlockingIOError:
                    continue
                self._wakeups += 1
                self._call_pending()

    def _call_pending(self) -> None:
        while self.pending:
            try:
                call_isolated(self.pending[0])
            finally:
                self.pending.popleft()  # last, so that other threads see pending work and do not overtake it


_inbox: Final = trio.lowlevel.RunVar[Inbox | None]("inbox", None)


def current_scheduler() -> Scheduler:
    """Return the scheduler of the current trio run: its `Inbox` if it has one, or else its `TrioToken`."""
    inbox = _inbox.get()
    return partial(_run_sync_soon, trio.lowlevel.current_trio_token()) if inbox is None else inbox.post


@trio.lowlevel.enable_ki_protection
def _run_sync_soon(token: trio.lowlevel.TrioToken, fn: Callable[[], object]) -> bool:
    try:
        token.run_sync_soon(fn)
    except trio.RunFinishedError:
        return False
    return True
