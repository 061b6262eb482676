"""Scenarios for the web console, which gets its requests through ASGI."""

from __future__ import annotations

import gc
import json

import trio

from coord.console.app import open_console
from coord.console.clients import IDLE_SECONDS
from tests.robustness.aging.scenario import FEW_WARM_UP_CYCLES, scenario
from tests.unit.console.http_client import browser

VIEWS = ("children", "table", "znode", "export", "locks", "timetables", "clusters", "status")


async def request(page, method, endpoint, **options):
    response = await page.request(method, f"api/{endpoint}", **options)
    assert response.is_success, f"{method} {endpoint} returned {response.status_code}: {response.text}"


async def pause(seconds):
    """The console drops a closed client's listings once that client is freed, which must not be left to
    the timing of the garbage collector."""
    await trio.sleep(seconds)
    gc.collect()


@scenario(warm_up=FEW_WARM_UP_CYCLES)
async def visits_after_pauses(site, zk):
    """The console closes its client during each pause."""
    await zk.create("/parent/child", make_parents=True)
    app = await site.keep(open_console(site.hosts))
    page = await site.keep(browser(app))

    async def cycle(key):
        for view in VIEWS:
            await request(page, "GET", view, params={"path": "/parent", "order": "name"})
        await pause(IDLE_SECONDS + 1)

    yield cycle


@scenario(warm_up=FEW_WARM_UP_CYCLES)
async def users_who_never_log_out(site, zk):
    app = await site.keep(open_console(site.hosts, writable=True))

    async def cycle(key):
        async with browser(app) as page:
            await request(page, "POST", "login", json={"user": f"user{key}", "password": "secret"})
            await request(page, "POST", "znode", json={"path": f"/{key}", "data": ""})
            await request(page, "GET", "children", params={"path": f"/{key}"})
        await zk.delete(f"/{key}")
        await pause(IDLE_SECONDS / 2)

    yield cycle


@scenario(warm_up=FEW_WARM_UP_CYCLES)
async def live_updates(site, zk):
    """Each cycle opens a page that watches a new path. One other page stays open, and changes its paths."""
    app = await site.keep(open_console(site.hosts))
    page = await site.keep(browser(app))

    async def open_stream(start_soon):
        """Request a stream of events, and return its id."""
        send_id, receive_id = trio.open_memory_channel(1)

        async def send(message):
            event = json.loads(message.get("body", b"{}").removeprefix(b"data: "))
            if "stream" in event:
                send_id.send_nowait(event["stream"])

        scope = {"type": "http", "method": "GET", "path": "/api/live", "query_string": b""}
        start_soon(app, {**scope, "headers": [(b"host", b"127.0.0.1")]}, trio.sleep_forever, send)
        return await receive_id.receive()

    lasting_stream = await open_stream(site.start_soon)

    async def cycle(key):
        async with trio.open_nursery() as nursery:
            for stream in (lasting_stream, await open_stream(nursery.start_soon)):
                await request(page, "POST", "live", json={"stream": stream, "paths": [f"/{key}"]})
            await zk.create(f"/{key}")
            await trio.sleep(3)
            await zk.delete(f"/{key}")
            nursery.cancel_scope.cancel()

    yield cycle
