"""Test doubles for the server's selector."""

from __future__ import annotations

import socket
from collections.abc import Callable

import trio

from coord.internal.system.readiness import READ
from coord.replica.iteration import Poll
from coord.server.network.selector import SocketSelector


class CountingIoLayer:
    """An I/O layer that counts iterations. `run_iteration` calls `then`."""

    replica = None
    may_linger = True

    def __init__(self, then: Callable[[], None] = lambda: None) -> None:
        self.begun = self.settled = 0
        self._then = then

    def begin_iteration(self) -> None:
        self.begun += 1

    def run_iteration(self, poll: Poll | None = None) -> None:
        self.settled += 1
        self._then()


class Listener:
    """Records the received data and its arrival time."""

    is_member = False

    def __init__(self, sockets: SocketSelector, sock: socket.socket) -> None:
        self._sockets = sockets
        self._socket = sock
        self.heard: list[tuple[float, bytes]] = []
        sockets.watch(sock, self, READ)

    def ready(self, mask: int) -> None:
        self.heard.append((trio.current_time(), self._sockets.receive(self._socket)))
