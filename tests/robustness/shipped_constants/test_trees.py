"""The comparison of two trees. ``make verify ONLY=shipped-constants`` runs the whole check."""

from __future__ import annotations

import coord
from tests.robustness.shipped_constants.trees import differences, read_tree
from tests.support.servers import ServerProcess


async def test_only_the_changes_of_persistent_znodes_are_differences(tmp_path):
    with ServerProcess(tmp_path) as server:
        async with coord.connect(server.hosts) as zk:
            for name in ("acl", "data", "deleted", "unchanged"):
                await zk.create(f"/a/b/{name}", make_parents=True)
            before = await read_tree(zk)
            await zk.set_acl("/a/b/acl", coord.READ_ACL)
            await zk.set("/a/b/data", b"new")
            await zk.delete("/a/b/deleted")
            await zk.create("/created")
            await zk.create("/ephemeral", ephemeral=True)
            assert differences(before, await read_tree(zk)) == [
                "/a/b/acl has a different ACL",
                "/a/b/data has different data",
                "/a/b/deleted is missing",
                "/created is unexpected",
            ]
