"""The console deletes an ephemeral znode only if the user has confirmed its session."""

from __future__ import annotations

import os
from contextlib import AsyncExitStack
from typing import Any

import httpx2
import pytest
import trio

import coord
from coord.console.deletions import PREVIEWED_MAX, delete
from coord.console.errors import ApiError
from coord.console.listings import PATHS_SHOWN
from coord.console.streaming import Progress
from coord.recipes import CURATOR, KAZOO, Lock, Semaphore
from coord.testing import EmbeddedServer
from coord.wire.records import in_hex
from tests.support.subtrees import create_all
from tests.unit.console.test_subtrees import confirmation, preview, work

CHILDREN = [f"/a/orders/{number:04}" for number in range(PREVIEWED_MAX + 200)]


async def confirm(page: httpx2.AsyncClient, shown: dict[str, Any]) -> dict[str, Any]:
    return await work(page, "DELETE", "api/znode", json={"path": "/a", **confirmation(shown)})


def rows(shown: dict[str, Any]) -> list[tuple[str, str]]:
    return [(row["path"], row["role"]) for row in shown["sessions"]["shown"]]


async def contend(zk: coord.Client, lock: str, prefix: int = 0) -> str:
    path = f"{lock}/{prefix:032x}__lock__"
    return await zk.create(path, ephemeral=True, sequential=True, make_parents=True)


async def test_an_exited_session_does_not_confirm_another(
    server: EmbeddedServer, page: httpx2.AsyncClient, zk: coord.Client
) -> None:
    await create_all(zk, ["/a", "/a/orders", *CHILDREN])
    holder = await contend(zk, f"{CHILDREN[7]}/lock")
    async with coord.connect(server.connect_string) as leader:
        await leader.create("/a/leader", ephemeral=True)
        shown = await preview(page, "/a")
    refused = await confirm(page, shown)
    assert await zk.exists(holder) is not None
    assert shown["is_partial"]
    latest = refused["error"]["preview"]
    assert not latest["is_partial"]
    assert rows(latest) == [(holder, "holder")]
    assert await confirm(page, latest) == {"end": []}


async def test_holders_come_first_and_further_sessions_are_counted(
    server: EmbeddedServer, page: httpx2.AsyncClient, zk: coord.Client
) -> None:
    async with AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(coord.connect(server.connect_string)) for _ in range(12)]
        await zk.create("/a/lock/note-", sequential=True, make_parents=True)
        await zk.create("/a/member", ephemeral=True)
        queue = [await contend(client, "/a/lock", 99 - place) for place, client in enumerate(clients)]
        await contend(clients[-1], "/a/other")
        shown = await preview(page, "/a")
        roles = [role for _, role in rows(shown)]
        assert roles == ["holder", "holder", "other", *["waiter"] * (PATHS_SHOWN - 3)]
        first, second, *_ = shown["sessions"]["shown"]
        assert (first["path"], first["znodes"], second["znodes"]) == (queue[0], 1, 2)
        assert f":{os.getpid()}" in first["owner"]
        assert len(shown["sessions"]["ids"]) == 13
        await clients[3].delete(queue[3])
        assert await confirm(page, shown) == {"end": []}


async def test_a_selected_waiter_is_not_called_a_holder(page: httpx2.AsyncClient, zk: coord.Client) -> None:
    await contend(zk, "/a")
    waiter = await contend(zk, "/a")
    assert rows(await preview(page, waiter)) == [(waiter, "waiter")]


@pytest.mark.parametrize("layout", [KAZOO, CURATOR], ids=["kazoo", "curator"])
async def test_the_first_waiter_of_a_semaphore_is_not_called_a_holder(
    server: EmbeddedServer, page: httpx2.AsyncClient, zk: coord.Client, layout: Any
) -> None:
    async def wait() -> None:
        async with Semaphore(other, "/a/pool", 1, layout=layout):
            pass

    async with (
        coord.connect(server.connect_string) as other,
        trio.open_nursery() as nursery,
        Semaphore(zk, "/a/pool", 1, layout=layout),
    ):
        nursery.start_soon(wait)
        with trio.fail_after(10):
            while len(found := rows(await preview(page, "/a"))) < 2:
                await trio.lowlevel.checkpoint()
        holds = [(path in await zk.ephemerals(), role) for path, role in found]
    assert holds == [(True, "holder"), (False, "waiter")]


async def test_a_confirmed_session_may_take_another_lock(page: httpx2.AsyncClient, zk: coord.Client) -> None:
    await zk.create("/a")
    async with Lock(zk, "/a/keys/1"):
        shown = await preview(page, "/a")
    await contend(zk, "/a/more/keys/2")
    assert await confirm(page, shown) == {"end": []}
    assert await zk.exists("/a") is None


@pytest.mark.parametrize("news", ["data", "sibling", "session"])
async def test_a_confirmed_session_covers_only_its_own_znodes(
    server: EmbeddedServer, page: httpx2.AsyncClient, zk: coord.Client, news: str
) -> None:
    await contend(zk, "/a/1")
    shown = await preview(page, "/a")
    await contend(zk, "/a/2")
    async with coord.connect(server.connect_string) as other:
        if news == "data":
            await other.set("/a/2", b"precious")
        else:
            await other.create("/a/2/new", ephemeral=news == "session")
        before = await zk.count_descendants("/a")
        assert "stop them first" in (await confirm(page, shown))["error"]["message"]
        assert await zk.count_descendants("/a") == before


async def test_a_lock_that_is_taken_during_a_deletion_is_kept(zk: coord.Client) -> None:
    async def lock_after_first_batch(task_status: trio.TaskStatus[None]) -> None:
        with zk.watch() as watch:
            await zk.exists(CHILDREN[-1], watch=watch)
            task_status.started()
            await watch.wait()
        await zk.create(f"{CHILDREN[0]}/holder", ephemeral=True)

    await create_all(zk, ["/a", "/a/orders", *CHILDREN])
    async with trio.open_nursery() as nursery:
        await nursery.start(lock_after_first_batch)
        with pytest.raises(ApiError, match=rf"created a child of {CHILDREN[0]}\. .* stop them first"):
            await delete(zk, {"path": "/a", "zxid": 2**62}, Progress())
    assert await zk.exists(f"{CHILDREN[0]}/holder") is not None


async def test_a_confirmation_may_have_more_sessions_than_a_json_body_has_elements(
    page: httpx2.AsyncClient, zk: coord.Client
) -> None:
    await contend(zk, "/a")
    shown = await preview(page, "/a")
    shown["sessions"]["ids"] += [in_hex(2**60 + number) for number in range(60_000)]
    assert await confirm(page, shown) == {"end": []}
