"""An embedded server that a test tells how much of its memory is in use."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Final

import coord
from coord.replica.clients.memory_guard import MemoryUse
from coord.testing import EmbeddedServer, embedded_server
from tests.support.memory_limits import MIB

LIMIT: Final = 64 * MIB
"""Under this limit, every state is large."""
AVAILABLE: Final = 0.5
FULL: Final = 0.8
SHORT: Final = 0.86
"""At this share, watches and fenced transactions are limited, too."""
EXHAUSTED: Final = 0.95


class FillableServer:
    def __init__(self, embedded: EmbeddedServer) -> None:
        self.hosts = embedded.connect_string
        self.replica = embedded.server.replica

    def use(self, share: float) -> None:
        self.replica.clients.memory_measured(MemoryUse(LIMIT, int(share * LIMIT)))

    def refill(self) -> None:
        """Become full at the present size of the state, as if a producer had used all room."""
        self.use(AVAILABLE)
        self.use(FULL)


@asynccontextmanager
async def fillable_server() -> AsyncIterator[FillableServer]:
    async with embedded_server(tick_time=1) as embedded:
        yield FillableServer(embedded)


async def leak_watches(zk: coord.Client, watch: coord.Watch) -> None:
    """Set watches until the server refuses even one with a short path."""
    for length in 4000, 1:
        with suppress(coord.QuotaExceeded):
            for number in range(10_000):
                await zk.exists(f"/{number:0{length}}", watch=watch)
            raise AssertionError("the server refuses no watch")
