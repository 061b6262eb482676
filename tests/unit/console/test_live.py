"""Tests the console's event stream: the changes that it reports, and that it stops working when no page is
open."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from typing import Any

import httpx2
import pytest
import trio
from starlette.applications import Starlette

import coord
from coord import Stat
from coord.console.clients import IDLE_SECONDS
from coord.console.live import PAUSE_SECONDS, Notify, watch_stat, watch_stat_with_one_shot_watches
from coord.console.members import INTERVAL_SECONDS, MemberMonitor
from coord.testing import EmbeddedServer

News = trio.MemoryReceiveChannel[dict[str, Any]]


@asynccontextmanager
async def events_of(app: Starlette) -> AsyncIterator[News]:
    """Yield the events that a page receives while the block runs."""
    heard, news = trio.open_memory_channel[dict[str, Any]](1000)

    async def send(message: dict[str, Any]) -> None:
        if body := message.get("body"):
            heard.send_nowait(json.loads(body.removeprefix(b"data: ")))

    headers = [(b"host", b"127.0.0.1")]
    scope = {"type": "http", "method": "GET", "path": "/api/live", "query_string": b"", "headers": headers}
    async with trio.open_nursery() as nursery:
        nursery.start_soon(app, scope, trio.sleep_forever, send)
        yield news
        nursery.cancel_scope.cancel()


async def next_of(news: News, kind: str) -> Any:
    async for message in news:
        if kind in message:
            return message[kind]
    raise AssertionError("the stream has ended")


async def test_a_page_receives_changes_to_visible_znodes(
    app: Starlette, page: httpx2.AsyncClient, zk: coord.Client
) -> None:
    await zk.create("/a", b"old")
    async with events_of(app) as news:
        shown = {"stream": await next_of(news, "stream"), "paths": ["/a", "/b"]}
        await page.post("api/live", json=shown)
        first = [await next_of(news, "znode") for _ in shown["paths"]]
        assert {znode["path"]: znode["stat"] and znode["stat"]["version"] for znode in first} == {
            "/a": 0,
            "/b": None,
        }
        await zk.set("/a", b"new")
        assert (await next_of(news, "znode"))["stat"]["version"] == 1
        await page.post("api/live", json={**shown, "paths": ["/b"]})
        await zk.set("/a", b"out of sight")
        await zk.create("/b")
        assert (await next_of(news, "znode"))["path"] == "/b"


async def test_a_page_receives_the_connection_state(server: EmbeddedServer, app: Starlette) -> None:
    async with events_of(app) as news:
        assert (await next_of(news, "state"))["text"] == "connecting"
        assert (await next_of(news, "state"))["kind"] == "good"
        await server.stop()
        assert (await next_of(news, "state"))["kind"] == "bad"
        await server.start()
        assert (await next_of(news, "state"))["kind"] == "good"


async def test_a_page_receives_the_reason_for_an_outage(server: EmbeddedServer, app: Starlette) -> None:
    await server.stop()
    async with events_of(app) as news:
        with trio.fail_after(60):
            (reason,) = await next_of(news, "reason")
            assert server.connect_string in reason
            await server.start()
            assert await next_of(news, "reason") == [""]


@pytest.mark.parametrize("follower", [watch_stat, watch_stat_with_one_shot_watches])
async def test_watching_reports_the_final_state(zk: coord.Client, follower: Any) -> None:
    """This also holds for the one-shot watches of servers before ZooKeeper 3.6."""
    await zk.create("/a")
    heard: list[Stat | None] = []

    async def tell(stat: Stat | None) -> None:
        heard.append(stat)

    tells: Notify = tell
    async with trio.open_nursery() as nursery:
        nursery.start_soon(follower, zk, "/a", tells)
        for change in (zk.set("/a", b"x"), zk.create("/a/b"), zk.delete("/a/b"), zk.delete("/a")):
            await trio.sleep(2 * PAUSE_SECONDS)
            await change
        await trio.sleep(2 * PAUSE_SECONDS)
        nursery.cancel_scope.cancel()
    assert [stat and (stat.version, stat.num_children) for stat in heard] == [
        (0, 0),
        (1, 0),
        (1, 1),
        (1, 0),
        None,
    ]


async def test_a_client_that_nobody_uses_is_closed(server: EmbeddedServer, page: httpx2.AsyncClient) -> None:
    await page.get("api/children?path=/")
    await page.get("api/children?path=/")
    assert len(server.sessions()) == 1
    await trio.sleep(IDLE_SECONDS + 1)
    assert server.sessions() == ()
    assert (await page.get("api/children?path=/")).status_code == 200


async def test_an_unreachable_server_gives_an_error_response(
    server: EmbeddedServer, page: httpx2.AsyncClient
) -> None:
    await server.stop()
    answer = await page.get("api/znode?path=/")
    assert (answer.status_code, answer.json()["error"]["kind"]) == (504, "no_answer")


async def test_members_are_sampled_while_a_page_is_open(app: Starlette, page: httpx2.AsyncClient) -> None:
    async with events_of(app) as news:
        await next_of(news, "members")
        sample = await next_of(news, "members")
    assert [status["mode"] for status in sample["servers"]] == ["standalone"]
    count = len((await page.get("api/members")).json()["samples"])
    await trio.sleep(5 * INTERVAL_SECONDS)
    assert len((await page.get("api/members")).json()["samples"]) <= count + 1


async def test_watches_are_counted_by_path(server: EmbeddedServer, zk: coord.Client) -> None:
    await zk.ensure_path("/app/busy")
    with zk.watch() as watch:
        for path in ("/app", "/app/busy", "/"):
            await zk.get(path, watch=watch)
        assert (await MemberMonitor(server.connect_string).watches())["total"] == 3
        inside = await MemberMonitor(f"{server.connect_string}/app").watches()
    assert inside == {"paths": [("/", 1), ("/busy", 1)], "total": 2, "untold": [], "unavailable": []}


async def test_a_subscriber_that_leaves_after_a_sample_leaves_no_generator_open(
    server: EmbeddedServer, nursery: trio.Nursery, recwarn: pytest.WarningsRecorder
) -> None:
    monitor = MemberMonitor(server.connect_string)
    nursery.start_soon(monitor.run)
    async with aclosing(monitor.samples()) as samples:
        await anext(samples)
    assert [str(warning.message) for warning in recwarn if "generator" in str(warning.message)] == []
