"""Reads and compares the persistent znodes of two servers, without the code of `coord export`."""

from __future__ import annotations

from contextlib import suppress
from typing import Final, NamedTuple

import coord
from coord.client.retry import idempotent
from coord.internal.tasks import gather
from coord.tools.subtrees.walk import batches

READS_IN_FLIGHT: Final = 500


class Znode(NamedTuple):
    data: bytes
    acl: list[coord.ACL]


Tree = dict[str, Znode]


async def read_tree(zk: coord.Client) -> Tree:
    """Return all znodes by path, except for the ephemeral ones and the server's own /zookeeper."""
    tree: Tree = {}

    @idempotent()
    async def read(path: str) -> list[str]:
        with suppress(coord.NoNode):  # A restored session may expire at any time.
            data, stat = await zk.get(path)
            if not stat.ephemeral_owner:
                acl, _ = await zk.get_acl(path)
                tree[path] = Znode(data, acl)
                names = await zk.children(path) if stat.num_children else []
                return [f"{path.rstrip('/')}/{name}" for name in names]
        return []

    level = ["/"]
    while level:
        children: list[str] = []
        for batch in batches(level, size=len, count=READS_IN_FLIGHT):
            for paths in await gather(read, batch):
                children += paths
        level = [path for path in children if path != "/zookeeper"]
    return tree


def differences(expected: Tree, found: Tree) -> list[str]:
    """Describe each difference in one line."""
    lines = [f"{path} is missing" for path in expected.keys() - found.keys()]
    lines += [f"{path} is unexpected" for path in found.keys() - expected.keys()]
    for path in expected.keys() & found.keys():
        if found[path].data != expected[path].data:
            lines.append(f"{path} has different data")
        if found[path].acl != expected[path].acl:
            lines.append(f"{path} has a different ACL")
    return sorted(lines)
