"""A server for the recipes' tests: coord in this process, or Apache ZooKeeper (with COORD_TEST_ZOOKEEPER=1).

With coord, the tests run in virtual time.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from uuid import uuid4

import pytest

import coord
from coord.testing import embedded_server
from tests.support.servers import Implementation, ServerProcess, chosen_implementation
from tests.support.virtual_time import pytest_itemcollected  # noqa: F401 (pytest calls it)


@pytest.fixture(scope="session")
def zookeeper(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str | None]:
    """The address of Apache ZooKeeper; None if the tests run against coord."""
    if chosen_implementation() is Implementation.COORD:
        yield None
        return
    config = {"tickTime": "100", "minSessionTimeout": "400", "maxSessionTimeout": "60000"}
    with ServerProcess(tmp_path_factory.mktemp("zookeeper"), config) as server:
        yield server.hosts


@pytest.fixture
def tick_time() -> float:
    """In seconds. An idle server wakes ten times per tick, so tests that span hours override this fixture."""
    return 1.0


@pytest.fixture
async def hosts(zookeeper: str | None, tick_time: float) -> AsyncIterator[str]:
    """A connection string for a server or chroot that only this test uses."""
    if zookeeper is None:
        async with embedded_server(tick_time=tick_time) as server:
            yield server.connect_string
        return
    chroot = f"/t{uuid4().hex}"
    async with coord.connect(zookeeper) as zk:
        await zk.create(chroot)
    yield zookeeper + chroot


@pytest.fixture
async def zk(hosts: str) -> AsyncIterator[coord.Client]:
    """A client whose session timeout no test reaches."""
    async with coord.connect(hosts, timeout=30) as client:
        yield client
