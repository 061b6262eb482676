"""Tests the console's API for copying, moving, exporting and importing subtrees."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable
from typing import Any

import httpx2
import pytest
import trio

import coord
from coord.console.errors import ApiError
from coord.console.streaming import Progress
from coord.console.subtrees import copy
from tests.support.exports import READ_ONLY, export_with_one_child


async def work(page: httpx2.AsyncClient, method: str, path: str, **options: Any) -> dict[str, Any]:
    """Run a long write, and return the last line of its response."""
    answer = await page.request(method, path, **options)
    found: dict[str, Any] = json.loads(answer.text.splitlines()[-1])
    return found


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
    assert again["error"]["kind"] == "node_exists"
    inside = await work(page, "POST", "api/copy", json={"path": "/a", "to": "/a/b/new"})
    assert inside["error"]["message"] == "to: expected a path outside /a"


async def test_move_deletes_the_original(page: httpx2.AsyncClient, zk: coord.Client) -> None:
    await fill(zk)
    assert await work(page, "POST", "api/copy", json={"path": "/a", "to": "/x", "move": True}) == {"end": []}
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


async def test_some_children_are_deleted(page: httpx2.AsyncClient, zk: coord.Client) -> None:
    for path in ("/a/1/x", "/a/2", "/a/3/y/z"):
        await zk.create(path, make_parents=True)
    change = {"path": "/a", "names": ["1", "3", "gone"], "below": 2}
    refused = await work(page, "DELETE", "api/children", json=change)
    assert refused["error"]["message"] == "the subtree has grown from 2 to 3 descendants"
    assert await work(page, "DELETE", "api/children", json={**change, "below": 3}) == {"end": []}
    assert await paths(zk, "/a") == ["/a", "/a/2"]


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
    assert await work(page, "POST", "api/copy", json={"path": "/a", "to": "/x", "move": move}) == {"end": []}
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
    assert await work(page, "POST", "api/copy", json={"path": "/a", "to": "/x", "move": True}) == {"end": []}
    assert await paths(zk, "/x") == ["/x", "/x/b"]
    assert await zk.exists("/a") is None


async def recreate_leaf(zk: coord.Client) -> None:
    async with zk.transaction() as transaction:
        transaction.delete("/a/b/c")
        transaction.create("/a/b/c")


async def protect_leaf(zk: coord.Client) -> None:
    await zk.set_acl("/a/b", coord.READ_ACL)


@pytest.mark.parametrize(("change", "reason"), [(recreate_leaf, "changed"), (protect_leaf, "permission")])
async def test_a_move_says_why_it_has_kept_an_original(
    zk: coord.Client, change: Callable[[coord.Client], Awaitable[None]], reason: str
) -> None:
    async def change_during_the_copy() -> None:
        while (await progress.next_report())["doing"] != "importing":
            pass
        await change(zk)

    await fill(zk)
    progress = Progress()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(change_during_the_copy)
        with pytest.raises(ApiError, match=f"the copy is complete, but .*{reason}"):
            await copy(zk, {"path": "/a", "to": "/x", "move": True}, progress)
    assert await zk.exists("/a/b/c") is not None
