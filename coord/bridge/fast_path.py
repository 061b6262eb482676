"""The fast path from threads and asyncio into the background trio thread, for calls that need no trio task.

Such a call is either one request and its reply, or a wait for the next watch event. Most calls are of this
kind, so `FastCall` is kept cheap. Its subclasses in `thread_side` and `asyncio_calls` define how callers
wait.

If a caller waits for the only outstanding reply, it can also do a *direct read*. The client then lends it the
socket, and the caller reads the reply through a `DirectReader` without waking the trio thread.
"""

from __future__ import annotations

import os
import select
import sys
import weakref
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable
from concurrent.futures import CancelledError
from contextvars import copy_context
from typing import Any, Final, Protocol

from coord.internal.api.callbacks import signature_of


def is_tested_interpreter(implementation: str, version: tuple[int, int], abiflags: str) -> bool:
    """Return whether the atomic operations that the direct read relies on are tested on this interpreter."""
    # T: free-threaded.
    return implementation == "cpython" and (3, 11) <= version <= (3, 15) and "t" not in abiflags


DIRECT_READ: Final = sys.platform == "linux" and is_tested_interpreter(
    sys.implementation.name, sys.version_info[:2], sys.abiflags
)
"""Whether callers may read their own replies. Otherwise the trio thread reads all of them."""


class DirectReader:
    """Lets an event loop read one reply at a time from a borrowed socket."""

    def __init__(self) -> None:
        self.epoll: Final = select.epoll()
        """Contains the borrowed socket, and becomes readable when data has arrived."""
        self._end_direct_read: Callable[[bool], object] | None = None

    def begin(self, finish: Callable[[bool], object], /) -> None:
        """Start a direct read. ``finish(True)`` reads the reply, and ``finish(False)`` leaves it to the trio
        thread. Both give the socket back to the trio thread."""
        self.return_socket()
        self._end_direct_read = finish

    def receive(self) -> None:
        self._end(take=True)

    def return_socket(self) -> None:
        """Leave the reply to the trio thread. Call this before cancelling a request."""
        self._end(take=False)

    def _end(self, *, take: bool) -> None:
        end, self._end_direct_read = self._end_direct_read, None
        if end is not None:
            end(take)


class ThreadDirectReader(DirectReader):
    """A `DirectReader` for a thread, which blocks in `epoll`. Other threads wake it through an eventfd."""

    def __init__(self) -> None:
        super().__init__()
        self._wakeup_fd = os.eventfd(0)
        weakref.finalize(self, os.close, self._wakeup_fd).atexit = False  # clients run during exit
        self.epoll.register(self._wakeup_fd, select.EPOLLIN | select.EPOLLET)  # edge-triggered: never read

    def wait(self, seconds: float) -> None:
        """If a direct read is in progress, wait for the reply and read it. If it has not arrived after
        `seconds` or at `stop_waiting`, it is left to the trio thread."""
        if self._end_direct_read is not None:
            self.epoll.poll(seconds, 2)
            self.receive()

    def stop_waiting(self) -> None:
        """End `wait` from any thread, because the trio thread has reclaimed the socket and read the reply."""
        if self._end_direct_read is not None:
            os.eventfd_write(self._wakeup_fd, 1)


class FastOperation(Protocol):
    """A client operation that consists of one request and one reply."""

    def begin(self, wake: Callable[[], object], reader: DirectReader | None, /) -> None:
        """Send the request from the trio thread, which calls `wake` when the operation is done."""

    def begin_from_thread(self, wake: Callable[[], object], reader: DirectReader | None, /) -> bool:
        """Try to send the request from the caller's thread, and return whether that was possible. If the
        caller reads the reply through `reader`, `wake` is called in the caller's thread."""

    def abandon(self) -> None:
        """Drop the request. Called in the trio thread."""

    def result(self) -> Any:
        """Return the result or raise the error, once the operation is done."""


class NextEvent(FastOperation, Protocol):
    """A wait for the next event in a queue. `result` raises `trio.WouldBlock` while the queue is empty."""

    def is_decided(self) -> bool:
        """Return whether `result` would return or raise something other than `WouldBlock`. Thread-safe."""


def keyword_checker(make_operation: Callable[..., FastOperation] | None) -> Callable[[Iterable[str]], bool]:
    """Return a predicate for whether `make_operation` accepts some keywords. A call with another keyword,
    such as `linearizable`, needs several requests and cannot take the fast path."""
    return frozenset(signature_of(make_operation).parameters if make_operation else ()).issuperset


class FastCallHost(Protocol):
    """The part of `Portal` that a fast call uses."""

    is_exiting: bool

    @property
    def fast_calls(self) -> dict[FastCall, None]: ...


class FastCall(ABC):
    """A `FastOperation` in flight.

    The call becomes done exactly once: when the operation completes, when it fails, or when it is cancelled.
    If `error` is then None, `operation.result()` gives the outcome.
    """

    __slots__ = ("_context", "_portal", "error", "is_done", "operation", "reader")

    def __init__(self, portal: FastCallHost, operation: FastOperation, reader: DirectReader | None) -> None:
        self._portal = portal
        self._context = copy_context()  # so that an `Observer` sees the caller's context
        self.operation = operation
        self.reader = reader
        self.is_done = False
        self.error: BaseException | None = None

    @abstractmethod
    def _wake(self) -> None:
        """Wake the caller, because the call is done. May be called in any thread."""

    def finish(self) -> None:
        """Mark the call as done, in any thread. If the process is exiting, the caller is not woken, so that
        waiting threads end silently with it."""
        portal = self._portal
        portal.fast_calls.pop(self, None)
        if not (self.is_done or portal.is_exiting):
            self.is_done = True
            self._wake()

    # -- in the trio thread ---------------------------------------------------------------------------

    def begin(self) -> None:
        try:
            self._context.run(self.operation.begin, self.finish, self.reader)
        except BaseException as error:
            self.fail(error)

    def fail(self, error: BaseException) -> None:
        if not self.is_done:
            self.error = error
        self.finish()

    def cancel_in_trio(self) -> None:
        """Stop the call, because its result is no longer needed."""
        if not self.is_done:
            self.operation.abandon()
            self.error = CancelledError()
            self.is_done = True
            self._wake()
        self._portal.fast_calls.pop(self, None)
