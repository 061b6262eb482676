"""What the lines of locks and limiters in `coord status` cost, and where they find a limit."""

from __future__ import annotations

import uuid

import pytest
import trio

import coord
from coord.recipes.rates.layout import decode_log
from coord.testing import embedded_server
from coord.tools.locks.listing import locks
from coord.tools.status.command import show_status
from recipes import RateLimiter
from tests.integration.cli.recorder import Recorder
from tests.integration.cli.status_lines import line_with, only_line
from tests.integration.cli.test_status import requests_of
from tests.support.waiting import until


@pytest.fixture
async def hosts():
    async with embedded_server() as server:
        yield server.connect_string


@pytest.fixture
async def zk(hosts):
    async with coord.connect(hosts, timeout=30) as client:
        yield client


@pytest.mark.parametrize("queue", ["/x", "/x-__lock__"], ids=["lock", "semaphore"])
async def test_only_the_command_that_lists_the_waiters_asks_for_their_owners(zk, hosts, queue):
    await zk.create("/x", b"1")
    if queue != "/x":
        await zk.create(queue)
        await zk.create(f"/x/{uuid.uuid4().hex}", ephemeral=True)
    async with zk.transaction() as transaction:
        for _ in range(2000):
            transaction.create(f"{queue}/{uuid.uuid4().hex}__lock__", ephemeral=True, sequential=True)
    assert len(await requests_of(hosts, show_status, "/")) < 100
    (holder,) = (await only_line(zk)).details["holders"]
    assert holder["owner"]
    out = Recorder()
    await locks(zk, out, "/x")
    await locks(zk, out, "/")
    direct, search = [result.json() for result in out.results]
    for lock in (direct, *search["below"]):
        assert {waiter["owner"] for waiter in lock["waiting"]} == {holder["owner"]}


async def test_a_paused_limiter_without_grants_has_the_limit_of_its_waiters(zk):
    limiter = RateLimiter(zk, "/r", 10, 0.01)
    await limiter.acquire()

    async def pause_removes_the_grant():
        await limiter.pause(3600)
        _, entries = decode_log((await zk.get("/r/state"))[0])
        return all(entry.is_pause for entry in entries)

    await until(pause_removes_the_grant)
    assert (await only_line(zk)).details["limit"] is None
    async with trio.open_nursery() as nursery:
        nursery.start_soon(limiter.acquire)
        line = await line_with(zk, "paused until .*; 1 client waiting")
        assert "0 of 10 permits used" in line.summary
        assert line.details["limit"] == 10
        nursery.cancel_scope.cancel()
