"""Counts the bytes that a coord server exchanges with all its clients, in a test that runs in virtual time.

Synopsis::

    async with metered(hosts) as traffic:
        await topics.delete("orders")
    assert traffic.bytes < 30_000
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Final

import trio

from coord.wire.server_status import parse_mntr

BYTE_COUNTERS: Final = ("zk_bytes_received_count", "zk_response_bytes", "zk_watch_bytes")


@dataclass
class Traffic:
    bytes: int = 0
    """The size of the requests, replies and events. It is set when the block ends."""


@asynccontextmanager
async def metered(hosts: str) -> AsyncIterator[Traffic]:
    """Count the traffic of the block, and of the clients' immediate reactions to it."""
    traffic = Traffic()
    before = await _bytes_when_idle(hosts)
    yield traffic
    traffic.bytes = await _bytes_when_idle(hosts) - before


async def _bytes_when_idle(hosts: str) -> int:
    await trio.sleep(0.05)  # virtual time passes only when the server and all clients are idle
    host, _, port = hosts.rpartition(":")
    async with await trio.open_tcp_stream(host, int(port)) as stream:
        await stream.send_all(b"mntr")
        reply = b"".join([chunk async for chunk in stream]).decode()
    values = parse_mntr(reply)
    return sum(int(values[name]) for name in BYTE_COUNTERS)
