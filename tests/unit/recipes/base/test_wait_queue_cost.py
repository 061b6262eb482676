"""On a coord server, joining a wait queue and being granted cost the same at any length of the queue."""

from __future__ import annotations

from collections import Counter
from uuid import uuid4

import pytest
import trio

import coord
from coord.client.connection import session_guard
from coord.testing import embedded_server
from coord.wire.records import Op
from recipes import Election, LayoutConflict, Lock, ReadWriteLock, Semaphore
from tests.support.proxy import open_proxy
from tests.support.waiting import until
from tests.unit.recipes.contenders import until_waiting

PATH = "/queue"
WAITERS = 12
RECIPES = {
    "lock": (PATH, lambda zk: Lock(zk, PATH)),
    "election": (PATH, lambda zk: Election(zk, PATH).lead()),
    "write lock": (PATH, lambda zk: ReadWriteLock(zk, PATH).write),
    "semaphore": (f"{PATH}-__lock__", lambda zk: Semaphore(zk, PATH, 1)),
}


@pytest.fixture
async def hosts():
    async with embedded_server() as server:  # never Apache ZooKeeper, which lists all children
        yield server.connect_string


async def add_contenders(zk, parent, count):
    async with zk.transaction() as transaction:
        for _ in range(count):
            transaction.create(f"{parent}/{uuid4().hex}__lock__", ephemeral=True, sequential=True)


async def traffic(hosts, recipe, others):
    """Return the requests and the received bytes of `WAITERS` that join behind `others`, and are granted
    while as many wait behind them."""
    parent, make = RECIPES[recipe]
    last_request = Op.EXISTS if recipe == "semaphore" else Op.GET_DATA  # before a contender waits
    granted = []

    async def contend():
        async with make(waiters):
            granted.append(None)

    async with (
        open_proxy(hosts) as proxy,
        coord.connect(proxy.hosts, timeout=30) as waiters,
        coord.connect(hosts, timeout=30) as behind,
        trio.open_nursery() as nursery,
    ):
        async with coord.connect(hosts, timeout=30) as ahead:
            await ahead.ensure_path(parent)
            await add_contenders(ahead, parent, others)
            for number in range(WAITERS):
                nursery.start_soon(contend)
                await until(lambda number=number: proxy.requests.count(last_request) > number)
            await add_contenders(behind, parent, others)
        await until(lambda: len(granted) == WAITERS)
    return Counter(op for op in proxy.requests if op != Op.PING), proxy.reply_bytes


@pytest.mark.slow
@pytest.mark.parametrize("recipe", RECIPES)
async def test_requests_and_bytes_per_handover_do_not_grow_with_the_queue(hosts, recipe):
    short_requests, short_bytes = await traffic(hosts, recipe, 10)
    long_requests, long_bytes = await traffic(hosts, recipe, 500)
    assert long_requests.total() < 1.1 * short_requests.total()
    assert long_bytes < 1.1 * short_bytes
    if recipe != "semaphore":  # create the path, create, list, watch the predecessor, delete
        assert short_requests.total() <= 5 * WAITERS + 1


async def test_a_contender_of_another_layout_is_found_in_the_middle_of_a_long_queue(zk):
    async def contend():
        with pytest.raises(LayoutConflict):
            async with Lock(zk, PATH):
                pytest.fail("granted beside a contender of another layout")

    async with trio.open_nursery() as nursery, Lock(zk, PATH):
        nursery.start_soon(contend)
        await until_waiting(zk, PATH, 2)
        await add_contenders(zk, PATH, 20)
        await zk.create(f"{PATH}/_c_{uuid4()}-lock-", ephemeral=True, sequential=True)
        await add_contenders(zk, PATH, 20)


@pytest.mark.slow
async def test_a_waiter_reads_again_if_its_session_may_have_expired_since_the_event(hosts, zk, monkeypatch):
    granted = trio.Event()

    async def contend():
        async with Lock(waiter, PATH, policy=coord.Loss.EXPIRED):
            granted.set()

    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as waiter:
        async with trio.open_nursery() as nursery:
            async with Lock(zk, PATH, policy=coord.Loss.EXPIRED):
                nursery.start_soon(contend)
                await until(lambda: Op.EXISTS in proxy.requests)
                await waiter.sync()
                before, suspended = proxy.requests.count(Op.GET_CHILDREN2), session_guard.suspended_seconds()
                monkeypatch.setattr(session_guard, "suspended_seconds", lambda: suspended + 15)
            await granted.wait()
        assert proxy.requests.count(Op.GET_CHILDREN2) == before + 1
