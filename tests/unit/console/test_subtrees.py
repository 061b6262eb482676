"""Tests the console's API for copying, moving, exporting and importing subtrees."""

from __future__ import annotations

import base64
import json
from collections.abc import Awaitable, Callable
from typing import Any

import httpx2
import pytest
import trio

import coord
from coord.console.copies import copy
from coord.console.deletions import Copy, Deletion
from coord.console.errors import ApiError
from coord.console.listings import list_subtrees
from coord.console.streaming import Progress
from coord.testing import EmbeddedServer
from coord.tools.server_queries import query_listings
from coord.tools.subtrees.export_format import FORMATS, Format, Writer
from tests.support.exports import READ_ONLY, export_with_one_child

MOVE: dict[str, Any] = {"path": "/a", "to": "/x", "move": True}


async def work(page: httpx2.AsyncClient, method: str, path: str, **options: Any) -> dict[str, Any]:
    """Run a long write, and return the last line of its response."""
    answer = await page.request(method, path, **options)
    found: dict[str, Any] = json.loads(answer.text.splitlines()[-1])
    return found


async def transfer(page: httpx2.AsyncClient, **fields: Any) -> dict[str, Any]:
    """Copy or move a subtree with the requests that the page sends, and return the last line."""
    last = await work(page, "POST", "api/copy", json=fields)
    if fields.get("move") and "end" in last:
        return await work(page, "DELETE", "api/originals", json=fields)
    return last


async def paths(zk: coord.Client, path: str) -> list[str]:
    found = [path]
    for name in sorted(await zk.children(path)):
        found += await paths(zk, f"{path}/{name}")
    return found


async def fill(zk: coord.Client) -> None:
    for path in ("/a/b/c", "/a/d"):
        await zk.create(path, path.encode(), make_parents=True)


async def test_copy_duplicates_a_subtree(page: httpx2.AsyncClient, zk: coord.Client) -> None:
    await fill(zk)
    assert await work(page, "POST", "api/copy", json={"path": "/a", "to": "/x"}) == {"end": []}
    assert await paths(zk, "/x") == ["/x", "/x/b", "/x/b/c", "/x/d"]
    assert (await zk.get("/x/b/c"))[0] == b"/a/b/c"
    again = await work(page, "POST", "api/copy", json={"path": "/a", "to": "/x"})
    assert again["error"]["kind"] == "target_exists"
    inside = await work(page, "POST", "api/copy", json={"path": "/a", "to": "/a/b/new"})
    assert inside["error"]["message"] == "to: expected a path outside /a"


async def test_move_deletes_the_original(page: httpx2.AsyncClient, zk: coord.Client) -> None:
    await fill(zk)
    assert await transfer(page, **MOVE) == {"end": []}
    assert await paths(zk, "/x") == ["/x", "/x/b", "/x/b/c", "/x/d"]
    assert await zk.exists("/a") is None


async def test_a_move_rejects_ephemeral_znodes(page: httpx2.AsyncClient, zk: coord.Client) -> None:
    await fill(zk)
    await zk.create("/a/d/worker", ephemeral=True)
    refused = await work(page, "POST", "api/copy", json={"path": "/a", "to": "/x", "move": True})
    assert "/a/d/worker: it is ephemeral" in refused["error"]["message"]
    assert await zk.exists("/x") is None
    assert (await work(page, "POST", "api/copy", json={"path": "/a", "to": "/x"}))["end"] == [
        "ephemeral znodes skipped: 1"
    ]


async def test_a_copy_locks_nobody_out(page: httpx2.AsyncClient, zk: coord.Client) -> None:
    """Servers hide the hashes of passwords from those who may only read."""
    await zk.add_auth("digest", "ann:secret")
    await zk.create("/a", acl=[*coord.CREATOR_ACL, *coord.READ_ACL])
    refused = await work(page, "POST", "api/copy", json={"path": "/a", "to": "/x"})
    assert refused["error"]["kind"] == "no_auth"
    assert await zk.exists("/x") is None


async def test_export_and_import(page: httpx2.AsyncClient, zk: coord.Client) -> None:
    await fill(zk)
    *lines, missing = (await page.get("api/export?path=/a")).text.splitlines(keepends=True)
    assert json.loads(missing) == {"ephemerals": 0, "hidden": 0}
    file = "".join(lines).encode()
    assert await work(page, "POST", "api/import?path=/x&on_conflict=fail", content=file) == {"end": []}
    assert await paths(zk, "/x") == ["/x", "/x/b", "/x/b/c", "/x/d"]
    again = await work(page, "POST", "api/import?path=/x&on_conflict=fail", content=file)
    assert again["error"]["message"] == "/x exists; nothing was imported"
    assert await work(page, "POST", "api/import?path=/x&on_conflict=skip", content=file) == {"end": []}
    torn = await work(page, "POST", "api/import?path=/y&on_conflict=fail", content=file[:100])
    assert "not a valid export: line 2: not JSON (the file ends there)" in torn["error"]["message"]
    assert await zk.exists("/y") is None


async def preview(page: httpx2.AsyncClient, *roots: str) -> dict[str, Any]:
    found: dict[str, Any] = (await page.post("api/below", json={"paths": roots})).json()
    return found


def confirmation(shown: dict[str, Any]) -> dict[str, Any]:
    """Return the fields with which the page confirms a preview."""
    return {"zxid": shown["zxid"], "sessions": " ".join(shown["sessions"]["ids"])}


async def test_some_children_are_deleted(page: httpx2.AsyncClient, zk: coord.Client) -> None:
    for path in ("/a/1/x", "/a/2", "/a/3/y/old"):
        await zk.create(path, make_parents=True)
    shown = await preview(page, "/a/1", "/a/3", "/a/gone")
    await zk.delete("/a/3/y/old")
    await zk.create("/a/3/y/new")
    change = {"path": "/a", "names": ["1", "3", "gone"], "zxid": shown["zxid"]}
    refused = (await work(page, "DELETE", "api/children", json=change))["error"]
    assert "nothing was deleted, because another client has created /a/3/y/new" in refused["message"]
    assert refused["preview"]["below"] == shown["below"] == 3
    await zk.set("/a/1/x", b"new data is no obstacle")
    change["zxid"] = refused["preview"]["zxid"]
    assert await work(page, "DELETE", "api/children", json=change) == {"end": []}
    assert await paths(zk, "/a") == ["/a", "/a/2"]


async def test_a_deletion_warns_of_a_holder_beyond_its_preview(
    page: httpx2.AsyncClient, zk: coord.Client
) -> None:
    async with zk.transaction() as transaction:
        transaction.create("/a")
        for number in range(2100):
            transaction.create(f"/a/{number}")
        transaction.create("/a/999/holder", ephemeral=True)
    change = {"path": "/a", **confirmation(await preview(page, "/a"))}
    refused = await work(page, "DELETE", "api/znode", json=change)
    shown = refused["error"]["preview"]
    assert [session["path"] for session in shown["sessions"]["shown"]] == ["/a/999/holder"]
    assert await zk.count_descendants("/a") == 2101
    assert await work(page, "DELETE", "api/znode", json={**change, **confirmation(shown)}) == {"end": []}
    assert await zk.exists("/a") is None


async def test_an_acl_is_set_recursively(page: httpx2.AsyncClient, zk: coord.Client) -> None:
    await fill(zk)
    acl = [{"scheme": "world", "id": "anyone", "perms": "ra"}]
    change = {"path": "/a", "version": 0, "acl": acl, "below": True}
    assert await work(page, "PUT", "api/acl", json=change) == {"end": []}
    for path in ("/a", "/a/b/c", "/a/d"):
        assert (await zk.get_acl(path))[0][0].perms == coord.Perms.READ | coord.Perms.ADMIN


@pytest.mark.parametrize("move", [False, True])
async def test_a_copy_continues_the_sequence(page: httpx2.AsyncClient, zk: coord.Client, move: bool) -> None:
    await zk.create("/a")
    names = [await zk.create("/a/item-", sequential=True) for _ in range(4)]
    for name in names[:3]:
        await zk.delete(name)
    assert await transfer(page, path="/a", to="/x", move=move) == {"end": []}
    assert await zk.create("/x/item-", sequential=True) == "/x/item-0000000004"


async def test_only_the_same_user_resumes_an_import(page: httpx2.AsyncClient, zk: coord.Client) -> None:
    async def import_as(password: str, *, is_valid: bool) -> dict[str, Any]:
        await page.post("api/login", json={"user": "bob", "password": password})
        file = export_with_one_child(READ_ONLY, is_valid=is_valid)
        return await work(page, "POST", "api/import?path=/a&on_conflict=skip", content=file)

    assert (await import_as("right", is_valid=False))["error"]["kind"] == "invalid_acl"
    assert (await import_as("wrong", is_valid=True))["error"]["kind"] == "no_auth"
    assert await import_as("right", is_valid=True) == {"end": []}
    assert await zk.children("/a") == ["child"]
    assert (await zk.get_acl("/a"))[0] == list(coord.READ_ACL)


@pytest.mark.parametrize("read_only", ["/", "/a", "/a/b"])
async def test_a_move_without_delete_permission_changes_nothing(
    page: httpx2.AsyncClient, zk: coord.Client, read_only: str
) -> None:
    await fill(zk)
    await zk.create("/to")
    await zk.set_acl(read_only, coord.READ_ACL)
    refused = await work(page, "POST", "api/copy", json={"path": "/a", "to": "/to/x", "move": True})
    assert refused["error"]["kind"] == "no_auth"
    assert f"permission to delete the children of {read_only};" in refused["error"]["message"]
    assert await paths(zk, "/a") == ["/a", "/a/b", "/a/b/c", "/a/d"]
    assert await zk.children("/to") == []


async def test_the_owner_moves_a_private_subtree(page: httpx2.AsyncClient, zk: coord.Client) -> None:
    await zk.add_auth("digest", "ann:secret")
    for path in ("/a", "/a/b"):
        await zk.create(path, acl=coord.CREATOR_ACL)
    await page.post("api/login", json={"user": "ann", "password": "secret"})
    assert await transfer(page, **MOVE) == {"end": []}
    assert await paths(zk, "/x") == ["/x", "/x/b"]
    assert await zk.exists("/a") is None


async def recreate_leaf(zk: coord.Client) -> None:
    async with zk.transaction() as transaction:
        transaction.delete("/a/b/c")
        transaction.create("/a/b/c")


async def protect_leaf(zk: coord.Client) -> None:
    await zk.set_acl("/a/b", coord.READ_ACL)


Change = Callable[[coord.Client], Awaitable[object]]


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (recreate_leaf, "another client has changed /a/b/c"),
        (protect_leaf, "another client has changed /a/b"),
        (lambda zk: zk.set_acl("/a/b/c", coord.READ_ACL), "another client has changed /a/b/c"),
        (lambda zk: zk.set("/a/b/c", b"new"), "another client has changed /a/b/c"),
        (lambda zk: zk.create("/a/b/c/new"), "another client has created a child of /a/b/c"),
        (lambda zk: zk.set("/x/b/c", b"new"), "another client has changed /x/b/c"),
        (lambda zk: zk.delete("/x/b/c"), "another client has changed /x/b/c"),
    ],
)
async def test_a_move_says_why_it_has_kept_an_original(zk: coord.Client, change: Change, reason: str) -> None:
    await fill(zk)
    await copy(zk, MOVE, Progress(), secret=b"")
    originals = await list_subtrees(zk, ["/a"], "move")
    copies = {path: Copy(f"/x{path[2:]}", 0) for path in originals}
    await change(zk)
    with pytest.raises(ApiError, match=reason):
        await Deletion(zk, originals, copies).run(Progress())
    assert await zk.exists("/a/b/c") is not None


async def test_a_repeated_move_completes_both_halves(page: httpx2.AsyncClient, zk: coord.Client) -> None:
    await fill(zk)
    await work(page, "POST", "api/copy", json=MOVE)
    await zk.delete("/a/d")
    await zk.delete("/x/b/c")
    refused = await work(page, "DELETE", "api/originals", json=MOVE)
    assert refused["error"]["message"] == "/a/b/c has no copy at /x/b/c"
    assert await transfer(page, **MOVE, resume=True) == {"end": []}
    assert await paths(zk, "/x") == ["/x", "/x/b", "/x/b/c", "/x/d"]
    assert await zk.exists("/a") is None


@pytest.mark.parametrize(
    ("change", "difference"), [(lambda zk: zk.set("/x/b", b"theirs"), "data"), (protect_leaf, "ACLs")]
)
@pytest.mark.parametrize(("method", "url"), [("POST", "api/copy"), ("DELETE", "api/originals")])
async def test_a_repeated_move_stops_at_a_difference(
    page: httpx2.AsyncClient, zk: coord.Client, change: Change, difference: str, method: str, url: str
) -> None:
    await fill(zk)
    await work(page, "POST", "api/copy", json=MOVE)
    await zk.delete("/x/d")
    await change(zk)
    before = await list_subtrees(zk, ["/a", "/x"], "ls")
    refused = await work(page, method, url, json={"path": "/a", "to": "/x", "resume": True})
    assert f"/a/b and /x/b have different {difference}" in refused["error"]["message"]
    assert await list_subtrees(zk, ["/a", "/x"], "ls") == before


async def test_a_move_is_not_resumed_at_an_ancestor(page: httpx2.AsyncClient, zk: coord.Client) -> None:
    await zk.create("/a/a/a", make_parents=True)
    refused = await transfer(page, path="/a/a", to="/a", move=True, resume=True)
    assert refused["error"]["kind"] == "node_exists"


async def test_a_copy_is_resumed_below_a_read_only_parent(page: httpx2.AsyncClient, zk: coord.Client) -> None:
    await work(page, "POST", "api/import?path=/a&on_conflict=fail", content=export_with_one_child(READ_ONLY))
    broken = export_with_one_child(READ_ONLY, is_valid=False)
    await work(page, "POST", "api/import?path=/x&on_conflict=fail", content=broken)  # as an interrupted copy
    assert await transfer(page, path="/a", to="/x", resume=True) == {"end": []}
    assert await zk.children("/x") == ["child"]
    assert (await zk.get_acl("/x"))[0] == list(coord.READ_ACL)


async def test_a_built_in_znode_is_not_deleted_or_moved(page: httpx2.AsyncClient, zk: coord.Client) -> None:
    await zk.create("/zookeeper/quota/kept")
    deletion = await work(page, "DELETE", "api/znode", json={"path": "/zookeeper", "zxid": 2**62})
    for refused in (deletion, await transfer(page, path="/zookeeper", to="/x", move=True)):
        assert refused["error"]["message"] == "the server's own znode cannot be deleted"
    assert await zk.children("/zookeeper/quota") == ["kept"]


@pytest.mark.parametrize("form", FORMATS)
async def test_the_header_has_the_exported_path(page: httpx2.AsyncClient, form: Format) -> None:
    start = base64.b64encode(Writer(form, "/db1:5432").header() + b"{").decode()
    assert (await page.post("api/header", json={"data": start})).json() == {"path": "/db1:5432"}


@pytest.mark.parametrize(("method", "url"), [("POST", "api/copy"), ("DELETE", "api/originals")])
async def test_an_ephemeral_znode_is_no_copy_of_a_persistent_one(
    page: httpx2.AsyncClient, zk: coord.Client, method: str, url: str
) -> None:
    await zk.create("/a/b", make_parents=True)
    await zk.create("/x/b", ephemeral=True, make_parents=True)
    refused = await work(page, method, url, json={**MOVE, "resume": True})
    assert "/a/b and /x/b have different kinds" in refused["error"]["message"]
    assert await zk.children("/a") == ["b"]


@pytest.mark.parametrize("root", ["/a", "/a/b", "/a/b/c"])
async def test_a_deletion_keeps_a_znode_that_was_recreated_after_its_listing(
    zk: coord.Client, root: str
) -> None:
    await fill(zk)
    listing = await list_subtrees(zk, [root], "delete")
    await recreate_leaf(zk)
    with pytest.raises(ApiError, match="another client has changed /a/b/c"):
        await Deletion(zk, listing).run(Progress())
    assert await zk.exists("/a/b/c") is not None


async def test_a_znode_that_is_recreated_during_an_earlier_batch_is_kept(zk: coord.Client) -> None:
    async def recreate_after_first_batch() -> None:
        with zk.watch() as watch:
            await zk.exists("/a/999", watch=watch)
            await watch.wait()
        transaction = zk.transaction()
        transaction.delete("/a/000")
        transaction.create("/a/000", b"new")
        await transaction.commit()

    async with zk.transaction() as transaction:
        transaction.create("/a")
        for number in range(1000):
            transaction.create(f"/a/{number:03}")
    listing = await list_subtrees(zk, ["/a"], "delete")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(recreate_after_first_batch)
        with pytest.raises(ApiError, match="another client has changed /a/000"):
            await Deletion(zk, listing).run(Progress())


async def test_a_deletion_tolerates_new_data_and_missing_znodes(zk: coord.Client) -> None:
    await fill(zk)
    listing = await list_subtrees(zk, ["/a"], "delete")
    await zk.set("/a/b", b"new")
    await zk.delete("/a/d")
    await Deletion(zk, listing).run(Progress())
    assert await zk.exists("/a") is None


async def test_the_requests_per_znode_are_bounded(
    server: EmbeddedServer, page: httpx2.AsyncClient, zk: coord.Client
) -> None:
    async def received() -> int:
        [text] = (await query_listings(server.connect_string, "srvr")).responses.values()
        return int(text.partition("Received: ")[2].split()[0])

    count = 1200
    async with zk.transaction() as transaction:
        transaction.create("/a")
        for number in range(count):
            transaction.create(f"/a/{number}")
    start = await received()
    assert await transfer(page, **MOVE) == {"end": []}
    moved = await received()
    assert await work(page, "DELETE", "api/znode", json={"path": "/x", "zxid": 2**62}) == {"end": []}
    assert await received() - moved < 2.1 * count
    assert moved - start < 4.5 * count


@pytest.mark.parametrize("lacks_child", [True, False])
async def test_a_move_names_the_acl_entry_from_before_a_restart(
    page: httpx2.AsyncClient, zk: coord.Client, lacks_child: bool
) -> None:
    protected = coord.ACL(coord.Perms.READ | coord.Perms.DELETE, coord.Id("world", "anyone"))
    leftover = coord.ACL(coord.Perms.ALL, coord.Id("digest", "coord-import:former"))
    await zk.create("/a/child", make_parents=True)
    await zk.create("/x" if lacks_child else "/x/child", make_parents=True)
    await zk.set_acl("/a", [protected])
    await zk.set_acl("/x", [protected, leftover])
    message = (await transfer(page, **MOVE, resume=True))["error"]["message"]
    assert "an ACL entry for the user coord-import on /x." in message
    assert "choose another path" in message
    assert await transfer(page, path="/a", to="/y", move=True) == {"end": []}


async def test_the_second_of_two_simultaneous_moves_finds_the_target(zk: coord.Client) -> None:
    class Overtaken(Progress):
        def progress(self, label: str, total: int | None = None) -> Any:
            if label == "reading":
                nursery.start_soon(zk.create, "/x")
            return super().progress(label, total)

    await fill(zk)
    async with trio.open_nursery() as nursery:
        with pytest.raises(ApiError, match=r"^/x already exists$"):
            await copy(zk, MOVE, Overtaken(), secret=b"")
