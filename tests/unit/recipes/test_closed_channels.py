"""A closed watch or channel says why it cannot be used."""

import pytest
import trio

import coord
from coord.testing import embedded_server
from recipes import BrokerRegistry, Cache


@pytest.fixture
async def zk():
    async with embedded_server() as server, coord.connect(server.connect_string) as client:
        yield client


async def test_a_closed_watch_explains_its_error(zk):
    with zk.watch() as watch:
        pass
    with pytest.raises(trio.ClosedResourceError, match="the watch was closed, or its block has ended"):
        await watch.wait()


@pytest.mark.parametrize(
    "open_channel",
    [lambda zk: zk.add_watch("/a"), lambda zk: BrokerRegistry(zk).watch()],
    ids=["events", "states"],
)
async def test_a_closed_channel_explains_its_error(zk, open_channel):
    async with open_channel(zk) as channel:
        pass
    with pytest.raises(trio.ClosedResourceError, match="the watch was closed, or its block has ended"):
        await channel.receive()


async def test_a_closed_channel_of_a_cache_explains_its_error(zk):
    async with Cache(zk, "/a") as cache:
        events = cache.events()
        await events.aclose()
        with pytest.raises(trio.ClosedResourceError, match="this channel of the cache's events was closed"):
            await events.receive()
