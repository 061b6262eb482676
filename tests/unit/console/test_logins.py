"""Tests that requests and streams belong to one login, and end with it."""

from __future__ import annotations

import httpx2
import pytest
import trio
from starlette.applications import Starlette
from trio.testing import wait_all_tasks_blocked

import coord
from coord.console import endpoints, logins
from coord.console.logins import LOGIN_HEADER
from coord.testing import EmbeddedServer
from tests.support.waiting import until
from tests.unit.console.http_client import browser


async def log_in(page: httpx2.AsyncClient, user: str) -> str:
    response = await page.post("api/login", json={"user": user, "password": "secret"})
    return response.json()["login"]


@pytest.mark.parametrize(
    ("method", "url"),
    [("POST", "znode"), ("DELETE", "znode"), ("PUT", "acl"), ("POST", "import"), ("GET", "znode")],
)
async def test_a_window_that_shows_another_login_is_refused(
    page: httpx2.AsyncClient, method: str, url: str
) -> None:
    anonymous = (await page.get("api/console")).json()["login"]
    former = await log_in(page, "ann")
    await log_in(page, "bob")
    for shown in (anonymous, former):
        response = await page.request(method, f"api/{url}", json={}, headers={LOGIN_HEADER: shown})
        assert (response.status_code, response.json()["error"]["kind"]) == (409, "login_changed")


async def test_a_window_that_shows_the_current_login_writes(
    page: httpx2.AsyncClient, zk: coord.Client
) -> None:
    shown = await log_in(page, "ann")
    await page.post("api/znode", json={"path": "/a"}, headers={LOGIN_HEADER: shown})
    assert await zk.exists("/a")


async def expect_end_of_stream(page: httpx2.AsyncClient, url: str) -> None:
    with trio.fail_after(60):
        response = await page.get(f"api/{url}")
    assert response.status_code == 200
    assert "login_changed" in response.text.strip().splitlines()[-1]


@pytest.mark.parametrize("url", ["live", "export?path=/", "search?text=a", "locks"])
async def test_a_logout_ends_every_stream(server: EmbeddedServer, page: httpx2.AsyncClient, url: str) -> None:
    await log_in(page, "ann")
    await server.stop()  # keeps the stream from finishing
    async with trio.open_nursery() as nursery:
        nursery.start_soon(expect_end_of_stream, page, url)
        await wait_all_tasks_blocked()
        await page.post("api/logout", json={})


async def test_another_login_ends_the_streams(page: httpx2.AsyncClient) -> None:
    await log_in(page, "ann")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(expect_end_of_stream, page, "live")
        await wait_all_tasks_blocked()
        await log_in(page, "bob")


async def test_a_login_in_another_browser_ends_no_stream(app: Starlette, page: httpx2.AsyncClient) -> None:
    await log_in(page, "ann")
    async with browser(app) as other, trio.open_nursery() as nursery:
        nursery.start_soon(page.get, "api/live")
        await log_in(other, "ann")
        await other.post("api/logout", json={})
        await wait_all_tasks_blocked()
        assert nursery.child_tasks
        nursery.cancel_scope.cancel()


async def test_an_expiry_ends_the_streams(page: httpx2.AsyncClient, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(logins, "LOGIN_IDLE_SECONDS", 30)
    await log_in(page, "ann")
    await expect_end_of_stream(page, "live")
    assert (await page.get("api/console")).json()["user"] is None


async def test_only_a_sasl_login_needs_a_server(
    server: EmbeddedServer, page: httpx2.AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def names_the_outage() -> bool:
        return server.connect_string in (await page.get("api/znode?path=/")).text

    await page.get("api/znode?path=/")
    await server.stop()
    monkeypatch.setattr(endpoints, "REQUEST_TIMEOUT_SECONDS", 0.2)
    await until(names_the_outage)
    await log_in(page, "ann")
    refused = await page.post("api/login", json={"user": "bob", "password": "secret", "scheme": "sasl"})
    assert refused.json()["error"]["kind"] == "no_answer"
