"""A cache stays current when Apache ZooKeeper drops its watch."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

import coord
from recipes import Cache
from tests.support.servers import Flavour, ServerProcess
from tests.support.waiting import WAIT_SECONDS, time_limit


@pytest.mark.java
@pytest.mark.trio(run=trio.run)  # the server uses real time
async def test_another_watch_on_its_path_does_not_stop_the_cache(tmp_path: Path) -> None:
    """ZOOKEEPER-4466: the server forgets the cache's watch."""
    with ServerProcess(tmp_path / "zookeeper", flavour=Flavour.ZOOKEEPER) as server:
        async with coord.connect(server.hosts) as zk, coord.connect(server.hosts) as other:
            await zk.create("/services/a", make_parents=True)
            async with Cache(zk, "/services") as cache:
                async with zk.watch_data("/services") as states:
                    await states.receive()
                    await other.set("/services", b"changed")
                    await states.receive()
                await other.create("/services/b")
                with time_limit("the new znode is in the cache", WAIT_SECONDS):
                    await cache.until(lambda cache: "/services/b" in cache)
