"""A process that accumulates lazy clients gets one warning."""

from __future__ import annotations

import pytest

from coord import LazyClient
from coord.client import lazy_client
from coord.testing import embedded_server


@pytest.fixture(autouse=True)
def low_threshold(monkeypatch):
    monkeypatch.setattr(lazy_client, "OPEN_CLIENTS_WARNING", 3)
    lazy_client._warn_once_of_open_clients.cache_clear()


async def test_open_clients_cause_one_warning_and_stay_open(caplog):
    async with embedded_server() as server:
        for _ in range(2):
            clients = [LazyClient(server.connect_string) for _ in range(4)]
            for zk in clients:
                await zk.create("/", ephemeral=True, sequential=True)
            assert len(server.sessions()) == 4
            for zk in clients:
                await zk.aclose()
    assert caplog.text.count("3 LazyClient objects are open") == 1


async def test_closed_and_unused_clients_do_not_count(caplog):
    async with embedded_server() as server:
        for _ in range(4):
            LazyClient(server.connect_string)
            async with LazyClient(server.connect_string) as zk:
                await zk.exists("/")
    assert "LazyClient" not in caplog.text
