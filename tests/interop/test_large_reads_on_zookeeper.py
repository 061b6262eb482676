"""Apache ZooKeeper builds each reply in its heap, so one request reads the data of only a few znodes."""

from __future__ import annotations

from functools import partial

import pytest
import trio

import coord
from coord import GetChildren, GetData
from coord.client.compound_operations import read_many
from coord.wire.records import Op
from tests.support.forwarding import HOST, listen
from tests.support.latency import forward_with_delay
from tests.support.proxy import open_proxy
from tests.support.servers import Implementation, ServerProcess
from tests.support.subtrees import create_all

pytestmark = pytest.mark.java

PATHS = [f"/{number}" for number in range(960)]


@pytest.fixture(scope="module", params=Implementation)
def implementation(request):
    return request.param


@pytest.fixture(scope="module")
def server(implementation, tmp_path_factory):
    async def fill():
        async with coord.connect(server.hosts, timeout=30) as zk:
            await create_all(zk, PATHS)

    with ServerProcess(tmp_path_factory.mktemp("server"), implementation=implementation) as server:
        trio.run(fill)
        yield server


@pytest.mark.parametrize(
    ("reads", "on_zookeeper"),
    [
        ([*map(GetData, PATHS)], 240),
        ([GetChildren("/0"), *map(GetData, PATHS[1:])], 240),
        ([*map(GetChildren, PATHS)], 16),
    ],
    ids=["data", "both", "children"],
)
async def test_the_number_of_requests(implementation, server, reads, on_zookeeper):
    async with open_proxy(server.hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as zk:
        results = await read_many(zk, reads)
    assert [isinstance(result, tuple) for result in results] == [isinstance(read, GetData) for read in reads]
    expected = on_zookeeper if implementation is Implementation.ZOOKEEPER else 16
    assert proxy.requests.count(Op.MULTI_READ) == expected


async def test_all_requests_share_one_round_trip(server):
    async def serve(stream):
        await forward_with_delay(stream, partial(trio.open_tcp_stream, HOST, server.port), lambda: 0.5)

    async with trio.open_nursery() as nursery:
        async with coord.connect(f"{HOST}:{await listen(nursery, serve)}", timeout=30) as zk:
            await read_many(zk, [GetData("/0")])
            with trio.fail_after(8):  # With only 16 requests in flight, this would take 15 s.
                await read_many(zk, [*map(GetData, PATHS)])
        nursery.cancel_scope.cancel()
