"""The listener and the pump that the TCP proxies share. Each proxy adds its faults to `Direction`.

Synopsis::

    async def serve(near):
        await forward(Direction(near), Direction(await trio.open_tcp_stream(HOST, target)))


    port = await listen(nursery, serve)
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress

import trio

from coord.wire.jute import INT

HOST = "127.0.0.1"


class Direction:
    """The data that one end of a connection sends. This class forwards it unchanged and at once."""

    def __init__(self, source: trio.SocketStream) -> None:
        self.source = source
        self._buffer = b""

    async def receive(self) -> bytes:
        """Return the next bytes to forward, or b"" to close the connection."""
        data, self._buffer = self._buffer, b""
        return data or await self.source.receive_some()

    async def until_open(self) -> None:
        """Wait until the direction is not cut. A cut holds back both data and the end of the connection."""

    async def deliver(self, data: bytes, sink: trio.SocketStream) -> None:
        await self.until_open()
        await sink.send_all(data)

    async def peek_frame(self) -> bytes:
        """Return the next frame with its length prefix, or b"" if the stream ends first. It stays unread."""
        while len(self._buffer) < self._frame_size():
            data = await self.source.receive_some()
            if not data:
                return b""
            self._buffer += data
        return self._buffer[: self._frame_size()]

    async def receive_frame(self) -> bytes:
        """Like `peek_frame`, but consume the frame."""
        frame = await self.peek_frame()
        self._buffer = self._buffer[len(frame) :]
        return frame

    def _frame_size(self) -> int:
        if len(self._buffer) < INT.size:
            return INT.size
        return INT.size + INT.unpack_from(self._buffer)[0]


async def listen(nursery: trio.Nursery, serve: Callable[[trio.SocketStream], Awaitable[None]]) -> int:
    """Listen on a free port, and return it. A connection is closed when `serve` returns or a socket fails."""

    async def serve_connection(near: trio.SocketStream) -> None:
        try:
            await serve(near)
        except* (OSError, trio.BrokenResourceError, trio.ClosedResourceError):
            pass

    (listener,) = await trio.open_tcp_listeners(0, host=HOST)
    nursery.start_soon(trio.serve_listeners, serve_connection, [listener])
    return listener.socket.getsockname()[1]


async def forward(one: Direction, other: Direction) -> None:
    """Forward each end's data to the other end until either direction ends. Then close both streams."""
    async with one.source, other.source, trio.open_nursery() as nursery:
        nursery.start_soon(_pump, one, other.source, nursery.cancel_scope)
        nursery.start_soon(_pump, other, one.source, nursery.cancel_scope)


async def _pump(direction: Direction, sink: trio.SocketStream, scope: trio.CancelScope) -> None:
    with suppress(trio.BrokenResourceError):
        while data := await direction.receive():
            await direction.deliver(data, sink)
    await direction.until_open()
    scope.cancel()
