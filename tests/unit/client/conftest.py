"""The server for the client's live tests: coord's own, in this process, or Apache ZooKeeper.

``COORD_TEST_ZOOKEEPER=1`` chooses Apache ZooKeeper. `live_server.DIFFERENCES` lists its known differences.
With coord's own server, the tests run in virtual time.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack
from typing import Final

import pytest

import coord
from coord.testing import embedded_server
from tests.support.servers import Implementation, ServerProcess, chosen_implementation
from tests.support.virtual_time import pytest_itemcollected  # noqa: F401 (pytest calls it)
from tests.unit.client.live_server import LiveServer

TICK_SECONDS: Final = 1.0


@pytest.fixture(scope="session")
def zookeeper(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess | None]:
    """Apache ZooKeeper, one for all tests since it takes long to start; None if they run against coord."""
    if chosen_implementation() is Implementation.COORD:
        yield None
        return
    config = {"tickTime": "100", "minSessionTimeout": "200", "maxSessionTimeout": "60000"}
    properties = {"extendedTypesEnabled": "true"}
    with ServerProcess(tmp_path_factory.mktemp("zookeeper"), config, properties=properties) as process:
        yield process


@pytest.fixture
async def server(zookeeper: ServerProcess | None) -> AsyncIterator[LiveServer]:
    """A running server."""
    async with AsyncExitStack() as stack:
        if zookeeper is None:
            embedded = embedded_server(tick_time=TICK_SECONDS)
            server = LiveServer(await stack.enter_async_context(embedded))
        else:
            server = LiveServer(zookeeper)
            await server.start()
        async with coord.connect(server.connect_string) as zk:
            await zk.ensure_chroot()
        yield server


@pytest.fixture
async def zk(server: LiveServer) -> AsyncIterator[coord.Client]:
    """A client whose session timeout no test reaches."""
    async with coord.connect(server.connect_string, timeout=30) as client:
        yield client
