"""The walk of `coord deleteall` needs no reply that is too large for a full server."""

import pytest

import coord
from coord.tools.subtrees.walk import Walk
from coord.wire.records import Op
from tests.support.full_servers import SHORT, fillable_server
from tests.support.proxy import open_proxy

COUNT = 11_000


@pytest.mark.parametrize("root", ["/app/wide", "/app"])
async def test_a_long_list_of_children_arrives_in_pages(root):
    async with fillable_server() as server, coord.connect(server.hosts, timeout=30) as zk:
        for name in "a", "wide", "z":
            await zk.ensure_path(f"/app/{name}")
        children = [f"/app/wide/{number:06}" for number in range(COUNT)]
        for first in range(0, COUNT, 1000):
            async with zk.transaction() as transaction:
                for path in children[first : first + 1000]:
                    transaction.create(path)
        server.use(SHORT)
        found = []
        async with open_proxy(server.hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as operator:
            walk = Walk(operator, root, "deleteall", in_pages=True)
            while paths := await walk.next():
                found += paths
    assert found[-COUNT:] == children
    before_leaves = proxy.requests[: proxy.requests.index(Op.MULTI_READ)]
    assert before_leaves.count(Op.GET_CHILDREN2) > len(found) - COUNT, "the wide znode needs several requests"
    assert len(proxy.requests) < 100, "its children share their requests"
