"""The console's confirmation before a recursive change overwrites custom ACLs."""

from __future__ import annotations

import pytest

from coord import ACL, OPEN_ACL, Perms
from coord.wire.records import ANYONE
from tests.unit.console.test_subtrees import work

NEW = [ACL(Perms.ALL & ~Perms.WRITE, ANYONE)]
CUSTOM = [ACL(Perms.READ | Perms.ADMIN, ANYONE)]
ENTRIES = [{"scheme": "world", "id": "anyone", "perms": "cdra"}]


async def save(page, **fields):
    change = {"path": "/a", "version": 0, "acl": ENTRIES, "below": True, **fields}
    return await work(page, "PUT", "api/acl", json=change)


async def test_custom_acls_are_named_and_overwritten_after_a_confirmation(page, zk):
    await zk.create("/a")
    paths = [await zk.create(f"/a/{number}", acl=CUSTOM) for number in range(10)]
    error = (await save(page))["error"]
    assert error["kind"] == "custom_acls"
    assert error["znodes"] == {"paths": paths[:8], "total": 10}
    assert "--force" not in error["message"]
    assert (await zk.exists("/a")).aversion == 0
    await zk.delete(paths.pop())
    assert await save(page, overwrite=error["overwrite"]) == {"end": []}
    for path in ["/a", *paths]:
        assert (await zk.get_acl(path))[0] == NEW


@pytest.mark.parametrize("change", ["created", "restricted", "changed again", "recreated"])
async def test_a_confirmation_does_not_cover_a_later_acl(page, zk, change):
    await zk.create("/a")
    await zk.create("/a/shown", acl=CUSTOM)
    if change != "created":
        await zk.create("/a/later", acl=OPEN_ACL if change == "restricted" else CUSTOM)
    error = (await save(page))["error"]
    if change == "recreated":
        await zk.delete("/a/later")
    if change in ("created", "recreated"):
        await zk.create("/a/later", acl=CUSTOM)
    else:
        await zk.set_acl("/a/later", CUSTOM)
    note = "1 znode was not changed, because it got a custom ACL in the meantime: /a/later"
    assert await save(page, overwrite=error["overwrite"]) == {"end": [note]}
    assert (await zk.get_acl("/a/later"))[0] == CUSTOM
    assert (await zk.get_acl("/a/shown"))[0] == NEW


async def test_a_change_whose_reply_was_lost_can_be_repeated(page, zk):
    await zk.create("/a/b", make_parents=True)
    assert await save(page) == {"end": []}
    assert await save(page) == {"end": []}
    await zk.set_acl("/a", CUSTOM)
    assert (await save(page))["error"]["kind"] == "bad_version"
