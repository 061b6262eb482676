"""Clients whose requests take a fixed time, for tests of throughput in virtual time."""

from __future__ import annotations

import math
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial

import trio

import coord
from coord.testing import embedded_server
from tests.support.forwarding import HOST, Direction, forward, listen


class _Delayed(Direction):
    """Forwards each piece of data `delay()` seconds after its arrival."""

    def __init__(self, source, delay):
        super().__init__(source)
        self._delay = delay
        self._arrivals, self._in_flight = trio.open_memory_channel(math.inf)

    async def collect(self):
        with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
            async for data in self.source:
                self._arrivals.send_nowait((trio.current_time() + self._delay(), data))
        self._arrivals.send_nowait((trio.current_time() + self._delay(), b""))

    async def receive(self):
        due, data = await self._in_flight.receive()
        await trio.sleep_until(due)
        return data


async def forward_with_delay(near, open_far, delay, reply_delay=None):
    """Connect `near` with the stream that `open_far` returns. Each direction takes `delay()` seconds, unless
    the one towards `near` has its own `reply_delay`."""
    async with trio.open_nursery() as collectors:
        outbound = _Delayed(near, delay)
        collectors.start_soon(outbound.collect)
        inbound = _Delayed(await open_far(), reply_delay or delay)
        collectors.start_soon(inbound.collect)
        await forward(outbound, inbound)
        collectors.cancel_scope.cancel()


@asynccontextmanager
async def distant_clients(count, round_trip):
    """Start a server, and yield `count` clients for which a request takes `round_trip` seconds."""

    async def serve(near):
        await forward_with_delay(
            near, partial(trio.open_tcp_stream, HOST, server.port), lambda: round_trip / 2
        )

    async with embedded_server() as server, trio.open_nursery() as nursery:
        hosts = f"{HOST}:{await listen(nursery, serve)}"
        async with AsyncExitStack() as stack:
            yield [await stack.enter_async_context(coord.connect(hosts, timeout=30)) for _ in range(count)]
        nursery.cancel_scope.cancel()
