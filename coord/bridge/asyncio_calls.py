"""How an asyncio task waits for the trio thread, which runs the client in the background (the `Portal`).

The trio thread wakes an event loop through that loop's `Mailbox`. `run_fast_call` and `receive_event`
implement the fast path for calls that need no trio task: one request and its reply, or the next watch event.
They avoid the general `asyncio_side.wait_until_done`, whose lock and callbacks would cost too much here.

A cancelled task continues only after the trio thread has cancelled its call. A waiting task belongs to its
event loop. This module holds only weak references to loops and waiting futures, so the task can be collected
once its loop is closed or unreachable.
"""

from __future__ import annotations

import asyncio
import math
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from contextvars import Context
from typing import Any
from weakref import WeakKeyDictionary, ref

import trio

from coord.bridge import fast_path
from coord.bridge.fast_path import DirectReader, FastCall, FastOperation, NextEvent
from coord.bridge.portal import Portal


class Mailbox:
    """A queue of functions that other threads schedule in an event loop. One wakeup runs all of them.

    The mailbox also owns the loop's `DirectReader`, through which the loop reads a reply from the socket
    itself instead of waiting for the trio thread.

    The futures that tasks wait for are in a set that only a callback in the loop refers to strongly. If the
    mailbox owned the set, `_mailboxes` would keep its own keys alive. An attribute of the loop would outlast
    `loop.close()`, which discards callbacks.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = ref(loop)
        self._calls: deque[Callable[[], object]] = deque()
        self._woken = False
        waiters: set[asyncio.Future[None]] = set()
        self._waiters = ref(waiters)
        self.reader: DirectReader | None = None
        if fast_path.DIRECT_READ:
            with suppress(NotImplementedError, OSError):  # without add_reader or a free descriptor
                reader = DirectReader()
                loop.add_reader(reader.epoll.fileno(), self._receive, reader, waiters)
                self.reader = reader
        if self.reader is None:
            loop.call_later(math.inf, lambda: waiters, context=Context())  # this timer only owns the set

    def retain(self, waiter: asyncio.Future[None]) -> None:
        """Let the loop keep `waiter` alive, and with it the task that awaits it, until `discard`."""
        if (waiters := self._waiters()) is not None:
            waiters.add(waiter)

    def discard(self, waiter: asyncio.Future[None]) -> None:
        if (waiters := self._waiters()) is not None:
            waiters.discard(waiter)

    def _receive(self, reader: DirectReader, _waiters: object) -> None:
        self._woken = True  # the loop is already running, so `put` need not wake it
        try:
            reader.receive()
        finally:
            self._drain()

    def put(self, fn: Callable[[], object]) -> bool:
        """Schedule `fn` in the loop. Thread-safe. Returns False if the loop is closed."""
        loop = self._loop()
        if loop is None or loop.is_closed():
            return False
        self._calls.append(fn)
        if not self._woken:
            self._woken = True
            try:
                loop.call_soon_threadsafe(self._drain)
            except RuntimeError:  # the loop has just been closed
                return False
        return True

    def _drain(self) -> None:
        self._woken = False
        while self._calls:
            self._calls.popleft()()


_mailboxes: WeakKeyDictionary[asyncio.AbstractEventLoop, Mailbox] = WeakKeyDictionary()


def mailbox_of(loop: asyncio.AbstractEventLoop) -> Mailbox:
    mailbox = _mailboxes.get(loop)
    if mailbox is None:
        mailbox = _mailboxes[loop] = Mailbox(loop)
    return mailbox


class _AsyncioFastCall(FastCall):
    __slots__ = ("mailbox", "waiter")
    _portal: Portal
    mailbox: Mailbox
    waiter: ref[asyncio.Future[None]]

    def _wake(self) -> None:
        self.mailbox.put(self._wake_in_loop)

    def _wake_in_loop(self) -> None:
        waiter = self.waiter()
        if waiter is not None and not waiter.done():
            waiter.set_result(None)

    def cancel(self) -> None:
        """Ask the trio thread to cancel the call, without waiting for it."""
        if not self.is_done:
            if self.reader is not None:
                self.reader.return_socket()  # so that only the trio thread decides the call's outcome
            self._portal.post(self.cancel_in_trio)


async def run_fast_call(portal: Portal, operation: FastOperation, call_name: str) -> Any:
    """Run `operation` on the fast path and return its result. `call_name` is used in error messages."""
    portal.check_may_block(call_name)
    loop = asyncio.get_running_loop()
    mailbox = mailbox_of(loop)
    call = _AsyncioFastCall(portal, operation, mailbox.reader)
    call.mailbox = mailbox
    cancelled = None
    waiter = loop.create_future()
    call.waiter = ref(waiter)
    portal.start_fast_call(call)
    while not call.is_done:
        mailbox.retain(waiter)
        try:
            await waiter
        except asyncio.CancelledError as error:
            cancelled = error
            call.cancel()
        except GeneratorExit:
            call.cancel()
            raise
        finally:
            mailbox.discard(waiter)
        if cancelled is not None:
            waiter = loop.create_future()
            call.waiter = ref(waiter)
    if cancelled is not None:
        raise cancelled
    if call.error is not None:
        raise call.error
    return operation.result()


async def receive_event(portal: Portal, event: NextEvent, call_name: str) -> Any:
    """Return the next event of a watch.

    If an event is already queued, the task first yields to the event loop. Otherwise a loop over a busy queue
    would starve other tasks and could not be cancelled.
    """
    portal.check_may_block(call_name)
    if event.is_decided():  # an event or an error is ready
        await asyncio.sleep(0)
    while True:
        try:
            return event.result() if event.is_decided() else await run_fast_call(portal, event, call_name)
        except trio.WouldBlock:  # another consumer took the event first
            pass
