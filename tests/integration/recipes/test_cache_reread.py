"""A cache and a configuration stay current when Apache ZooKeeper drops their watches."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

import coord
from recipes import Cache, watch_config
from tests.support.servers import Implementation, ServerProcess
from tests.support.waiting import WAIT_SECONDS, time_limit


@pytest.mark.java
@pytest.mark.trio(run=trio.run)  # the server uses real time
async def test_another_watch_on_its_path_does_not_stop_the_cache(tmp_path: Path) -> None:
    """ZOOKEEPER-4466: the server forgets the cache's watch."""
    with ServerProcess(tmp_path / "zookeeper", implementation=Implementation.ZOOKEEPER) as server:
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


@pytest.mark.java
@pytest.mark.trio(run=trio.run)
async def test_a_configuration_beside_a_cache_survives_a_withheld_event(tmp_path: Path) -> None:
    unreadable = [coord.ACL(coord.Perms.ALL & ~coord.Perms.READ, coord.Id("world", "anyone"))]
    with ServerProcess(tmp_path / "zookeeper", implementation=Implementation.ZOOKEEPER) as server:
        async with coord.connect(server.hosts) as zk:
            await zk.create("/shop", b"1")
            async with Cache(zk, "/shop") as cache, watch_config(zk, "/shop", int) as config:
                await zk.set_acl("/shop", unreadable)
                await zk.set("/shop", b"2")
                await zk.set_acl("/shop", coord.OPEN_ACL)
                await zk.set("/shop", b"3")
                with time_limit("the value after the repair", WAIT_SECONDS):
                    await config.wait_value(lambda value: value == 3)
                    await cache.until(lambda cache: cache["/shop"].data == b"3")
