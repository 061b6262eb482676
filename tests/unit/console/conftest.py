"""Fixtures for the console: an embedded server and a console application, in this process and in virtual
time."""

from __future__ import annotations

from collections.abc import AsyncIterator

import httpx2
import pytest
from starlette.applications import Starlette

import coord
from coord.console.app import open_console
from coord.testing import EmbeddedServer, embedded_server
from tests.support.virtual_time import pytest_itemcollected  # noqa: F401 (pytest calls it)
from tests.unit.console.http_client import browser


@pytest.fixture
async def server() -> AsyncIterator[EmbeddedServer]:
    async with embedded_server(tick_time=1.0) as server:
        yield server


@pytest.fixture
async def zk(server: EmbeddedServer) -> AsyncIterator[coord.Client]:
    async with coord.connect(server.connect_string, timeout=30) as zk:
        yield zk


@pytest.fixture
async def app(server: EmbeddedServer) -> AsyncIterator[Starlette]:
    async with open_console(server.connect_string, writable=True) as app:
        yield app


@pytest.fixture
async def page(app: Starlette) -> AsyncIterator[httpx2.AsyncClient]:
    """Sends requests as the console's page does."""
    async with browser(app) as page:
        yield page
