"""Clients whose requests take a fixed time, for tests of throughput in virtual time."""

from __future__ import annotations

import math
from contextlib import AsyncExitStack, asynccontextmanager

import trio

import coord
from coord.testing import embedded_server
from tests.support.forwarding import HOST, Direction, forward, listen


class _Delayed(Direction):
    """Forwards each piece of data `seconds` after its arrival."""

    def __init__(self, source, seconds):
        super().__init__(source)
        self._seconds = seconds
        self._arrivals, self._in_flight = trio.open_memory_channel(math.inf)

    async def collect(self):
        async for data in self.source:
            self._arrivals.send_nowait((trio.current_time() + self._seconds, data))
        self._arrivals.send_nowait((trio.current_time() + self._seconds, b""))

    async def receive(self):
        due, data = await self._in_flight.receive()
        await trio.sleep_until(due)
        return data


@asynccontextmanager
async def distant_clients(count, round_trip):
    """Start a server, and yield `count` clients for which a request takes `round_trip` seconds."""

    async def serve(near):
        far = await trio.open_tcp_stream(HOST, server.port)
        directions = [_Delayed(stream, round_trip / 2) for stream in (near, far)]
        async with trio.open_nursery() as collectors:
            for direction in directions:
                collectors.start_soon(direction.collect)
            await forward(*directions)
            collectors.cancel_scope.cancel()

    async with embedded_server() as server, trio.open_nursery() as nursery:
        hosts = f"{HOST}:{await listen(nursery, serve)}"
        async with AsyncExitStack() as stack:
            yield [await stack.enter_async_context(coord.connect(hosts, timeout=30)) for _ in range(count)]
        nursery.cancel_scope.cancel()
