"""`coord locks`, `coord unlock` and the console where the items of a queue are held."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest

from coord import Client
from coord.console.errors import ApiError
from coord.console.recipe_views import read_lock, release_lock
from coord.tools.locks.listing import locks
from coord.tools.locks.release import CannotUnlock, force_unlock, unlock
from recipes import CURATOR, KAZOO, Layout, Queue
from tests.integration.cli.recorder import Recorder
from tests.integration.cli.test_lock_search import GUID, listing
from tests.integration.cli.test_views import several

LOCK_PATHS = {KAZOO: "/app/q/taken", CURATOR: "/app/q-locks"}
each_layout = pytest.mark.parametrize("layout", LOCK_PATHS, ids=lambda layout: layout.name)


@asynccontextmanager
async def two_held_items(layout: Layout) -> AsyncIterator[Client]:
    """Yield an operator's client. The block fails with `ItemLost` if it costs the worker an item."""
    options: dict[str, Any] = {"lock_path": LOCK_PATHS[layout]} if layout == CURATOR else {}
    async with several(2) as (zk, worker):
        queue = Queue(worker, "/app/q", layout=layout, **options)
        await queue.put_all([b"a", b"b", b"c"])
        async with queue.take(), queue.take():
            yield zk


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("layout", "path", "command"),
    [
        *[(KAZOO, path, "/app/q") for path in ("/app/q", "/app/q/taken", "/app/q/entries", "/app", "/")],
        (CURATOR, "/app/q", "/app/q --layout curator --lock-path LOCK_PATH"),
        (CURATOR, "/app/q-locks", "QUEUE_PATH --layout curator --lock-path /app/q-locks"),
        (CURATOR, "/", "QUEUE_PATH --layout curator --lock-path /app/q-locks"),
    ],
)
async def test_the_text_points_to_the_queue_command(layout: Layout, path: str, command: str) -> None:
    out = Recorder()
    async with two_held_items(layout) as zk:
        await locks(zk, out, path)
    (text,) = map(str, out.lines)
    assert "nobody holds" not in text
    assert "waits" not in text
    assert f"`coord queue {command}`" in text


@each_layout
async def test_every_consumer_is_a_holder(layout: Layout) -> None:
    path = LOCK_PATHS[layout]
    async with two_held_items(layout) as zk:
        assert await locks(zk, Recorder(), path) == 0
        (found,) = (await listing(zk, "/"))["below"]
        for lock in (found, await listing(zk, path), await read_lock(zk, {"path": path})):
            assert lock["path"] == path
            assert [holder["kind"] for holder in lock["holders"]] == ["item", "item"]
            assert lock["waiting"] == []


@each_layout
@pytest.mark.parametrize("has_waiter", [False, True])
async def test_unlock_leaves_the_items_to_their_holder(layout: Layout, has_waiter: bool) -> None:
    path = LOCK_PATHS[layout]
    async with two_held_items(layout) as zk:
        name = min(await zk.children(path))
        if has_waiter:  # it makes the path look like a lock
            await zk.create(f"{path}/{GUID}__lock__", ephemeral=True, sequential=True)
        for command in (unlock, force_unlock):
            for target in (path, "/app/q"):
                with pytest.raises(CannotUnlock, match="coord queue"):
                    await command(zk, Recorder(), target)
        with pytest.raises(ApiError, match="coord queue"):
            await release_lock(zk, {"path": path, "holder": f"{path}/{name}"})


async def test_a_lock_at_the_path_of_a_queue_can_be_unlocked() -> None:
    async with two_held_items(KAZOO) as zk:
        znode = await zk.create(f"/app/q/{GUID}__lock__", ephemeral=True, sequential=True)
        await force_unlock(zk, Recorder(), "/app/q")
        assert await zk.exists(znode) is None
