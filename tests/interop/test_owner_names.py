"""`owner_names` with kazoo's clients, and with Apache ZooKeeper, neither of which knows client names."""

from __future__ import annotations

from pathlib import Path

import pytest
from kazoo.client import KazooClient

import coord
from coord.client.compound_operations import owner_names
from tests.support.kazoo_client import kazoo_client
from tests.support.servers import Implementation, ServerProcess


class Disconnects(coord.Observer):
    def __init__(self) -> None:
        self.reasons: list[str] = []

    def disconnected(self, server: str, why: str) -> None:
        self.reasons.append(why)


def address_of(kazoo: KazooClient) -> str:
    host, port = kazoo._connection._socket.getsockname()
    return f"{host}:{port}"


async def test_a_kazoo_client_is_named_by_its_address(tmp_path: Path) -> None:
    with (
        ServerProcess(tmp_path, implementation=Implementation.COORD) as server,
        kazoo_client(server.hosts) as kazoo,
    ):
        lock = kazoo.Lock("/lock")
        async with coord.connect(server.hosts) as zk:
            with lock:
                assert await owner_names(zk, [f"/lock/{lock.node}"]) == [address_of(kazoo)]


@pytest.mark.java
async def test_zookeeper_ignores_the_name_and_the_query(tmp_path: Path) -> None:
    with ServerProcess(tmp_path, implementation=Implementation.ZOOKEEPER) as server:
        observer = Disconnects()
        async with coord.connect(server.hosts, timeout=30, observer=observer) as zk:
            await zk.create("/lock", ephemeral=True)
            assert await owner_names(zk, ["/lock", "/missing", "/"]) == ["", "", ""]
            assert (await zk.exists("/lock")).ephemeral_owner == zk.session.id
            assert observer.reasons == []
