"""The console's caches do not keep the clients that the pool has closed."""

from __future__ import annotations

import gc
import weakref

import pytest

import coord
from coord.console.znodes import ChildListCache
from coord.testing import EmbeddedServer


@pytest.mark.slow
async def test_a_closed_client_is_freed_with_its_lists(server: EmbeddedServer, zk: coord.Client) -> None:
    child_lists = ChildListCache()

    async def visit() -> weakref.ref[coord.Client]:
        async with coord.connect(server.connect_string) as visitor:
            await child_lists.get(visitor, "/")
        return weakref.ref(visitor)

    kept = await child_lists.get(zk, "/")
    closed_client = await visit()
    await zk.sync()
    gc.collect()
    assert closed_client() is None
    assert (await child_lists.get(zk, "/")).names is kept.names
    assert len(child_lists._lists) == 1
