"""Both ends of a TCP connection, for tests of transports and direct reads."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import trio
import trio.testing

from coord.bridge.fast_path import DirectReader
from coord.client.connection.direct_read import ReadOwnership
from coord.client.connection.transport import Transport, transport_of


@asynccontextmanager
async def plain() -> AsyncIterator[tuple[Transport, trio.abc.Stream]]:
    """Open a TCP connection, and yield both ends."""
    listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    port = listeners[0].socket.getsockname()[1]
    near = await trio.open_tcp_stream("127.0.0.1", port)
    far = await listeners[0].accept()
    await listeners[0].aclose()
    transport = transport_of(near)
    try:
        yield transport, far
    finally:
        await transport.close()
        await trio.aclose_forcefully(far)


@asynccontextmanager
async def shared() -> AsyncIterator[tuple[ReadOwnership, Transport, trio.abc.Stream, list[bytes]]]:
    """Yield the socket's ownership, both ends of a connection, and the data that the trio thread reads."""
    async with plain() as (transport, far), trio.open_nursery() as nursery:
        received: list[bytes] = []

        async def receive() -> None:
            with suppress(trio.ClosedResourceError):
                while True:
                    received.append(await transport.receive())

        assert transport.allow_direct_io(receiving=True)
        assert transport.read_ownership is not None
        assert not transport.read_ownership.transfer_to("a", DirectReader())  # the trio thread is busy
        nursery.start_soon(receive)
        await trio.testing.wait_all_tasks_blocked()
        yield transport.read_ownership, transport, far, received
        await transport.close()
