"""The pollers of POSIX systems. An epoll or kqueue object is itself a file descriptor, which is readable when
any of its sockets is ready, so trio can wait for it."""

from __future__ import annotations

import select
import selectors
from collections.abc import Sequence
from functools import partial
from typing import Final

import trio

from coord.internal.system.readiness import READ, WRITE, Poller


class EpollPoller:
    """Uses epoll directly, because `selectors` builds two objects per event, which is slower than the system
    call. Errors have their own bits, and can be reported without `READ` or `WRITE`."""

    def __init__(self) -> None:
        self._epoll = select.epoll()
        self.wait = partial(trio.lowlevel.wait_readable, self._epoll.fileno())
        self.close = self._epoll.close
        self.ready = self._epoll.poll

    def watch(self, fileno: int, interest: int, before: int) -> None:
        if not interest:
            self._epoll.unregister(fileno)
        elif before:
            self._epoll.modify(fileno, interest)
        else:
            self._epoll.register(fileno, interest)


_EVENTS: Final = {
    READ: selectors.EVENT_READ,
    WRITE: selectors.EVENT_WRITE,
    READ | WRITE: selectors.EVENT_READ | selectors.EVENT_WRITE,
}
_INTERESTS: Final = {events: interest for interest, events in _EVENTS.items()}


class SelectorsPoller:
    """The fallback for systems with kqueue."""

    def __init__(self) -> None:
        self._selector = selectors.DefaultSelector()
        self.close = self._selector.close
        self.wait = partial(trio.lowlevel.wait_readable, self._selector.fileno())

    def watch(self, fileno: int, interest: int, before: int) -> None:
        if before:
            self._selector.unregister(fileno)
        if interest:
            self._selector.register(fileno, _EVENTS[interest])

    def ready(self, seconds: float) -> Sequence[tuple[int, int]]:
        return [(key.fd, _INTERESTS[events]) for key, events in self._selector.select(seconds)]


def new_poller() -> Poller:
    return EpollPoller() if hasattr(select, "epoll") else SelectorsPoller()
