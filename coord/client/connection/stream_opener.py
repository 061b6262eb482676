"""Opens a client's connections, and tells test servers which connections belong to that client."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

import trio

from coord.client.connection.hosts import Address, OpenStream
from coord.security.tls_stream import TlsStream

Ports = tuple[int, int]
"""The client's port and the server's port of a TCP connection."""


class StreamOpener:
    """An `OpenStream` that can be observed from any thread."""

    def __init__(self, open_stream: OpenStream) -> None:
        self._open_stream = open_stream
        self._observers: list[Callable[[Ports], None]] = []
        self.session_ports: Ports | None = None
        """The ports of the session's connection, which are not those of a probe."""

    async def __call__(self, address: Address, *, is_for_session: bool = False) -> trio.abc.Stream:
        stream = await self._open_stream(address)
        if (ports := _ports_of(stream, address)) is not None:
            if is_for_session:
                self.session_ports = ports  # first, so that `observe` in another thread cannot miss them
            for observer in list(self._observers):
                observer(ports)
        return stream

    def observe(self, observer: Callable[[Ports], None]) -> None:
        """Call `observer` for the session's connection, and for each new connection before it is used."""
        self._observers.append(observer)
        if (ports := self.session_ports) is not None:
            observer(ports)

    def stop_observing(self, observer: Callable[[Ports], None]) -> None:
        self._observers.remove(observer)


def _ports_of(stream: trio.abc.Stream, address: Address) -> Ports | None:
    plain = stream.transport if isinstance(stream, TlsStream) else stream
    with suppress(OSError):  # the connection has been reset
        if isinstance(plain, trio.SocketStream) and isinstance(name := plain.socket.getsockname(), tuple):
            return name[1], address.host.port
    return None
