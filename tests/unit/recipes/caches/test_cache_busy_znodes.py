"""A load or a reconnect ends although znodes keep changing, but not before it has read what it missed."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
import trio

import coord
from coord import Client
from coord.wire.records import Op
from recipes import Cache
from tests.support.proxy import Proxy, open_proxy
from tests.support.waiting import time_limit

REPLACEMENTS_MAX = 30


@asynccontextmanager
async def replacing_before_each_read(proxy: Proxy, zk: Client) -> AsyncIterator[None]:
    """Replace /app/current and its child before each read that passes through the proxy."""

    async def replace() -> None:
        for _ in range(REPLACEMENTS_MAX):
            await proxy.hold(Op.MULTI_READ).wait()
            async with zk.transaction() as transaction:
                transaction.delete("/app/current/value")
                transaction.delete("/app/current")
                transaction.create("/app/current")
                transaction.create("/app/current/value")
            proxy.let_pass()
        pytest.fail(f"the cache is still stale after {REPLACEMENTS_MAX} reads")

    with time_limit("the cache is current"):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(replace)
            yield
            nursery.cancel_scope.cancel()


async def test_a_load_ends_although_a_znode_is_replaced_before_each_read(hosts: str, zk: Client) -> None:
    await zk.create("/app/current/value", make_parents=True)
    await zk.create("/app/a/b/c/d", b"old", make_parents=True)
    async with (
        open_proxy(hosts) as proxy,
        coord.connect(proxy.hosts, timeout=30) as reader,
        replacing_before_each_read(proxy, zk),
        Cache(reader, "/app") as cache,
    ):
        assert cache["/app/a/b/c/d"].data == b"old"


async def test_a_reconnect_ends_although_a_znode_is_replaced_before_each_read(hosts: str, zk: Client) -> None:
    await zk.create("/app")
    async with (
        open_proxy(hosts) as proxy,
        coord.connect(proxy.hosts, timeout=30) as reader,
        Cache(reader, "/app") as cache,
    ):
        proxy.close()
        with time_limit("the cache is stale"):
            await cache.until(lambda cache: cache.stale)
        await zk.create("/app/current/value", make_parents=True)
        await zk.create("/app/a/b/c/d", b"missed", make_parents=True)
        async with replacing_before_each_read(proxy, zk):
            proxy.reopen()
            await cache.until(lambda cache: not cache.stale)
            assert cache["/app/a/b/c/d"].data == b"missed"


@pytest.mark.slow
async def test_a_pending_listing_does_not_replace_the_read_of_a_missed_znode(hosts: str, zk: Client) -> None:
    """One round reads all the new znodes, but two rounds list them. The connection breaks in the first."""
    directories = [f"/app/all/{number:03}" for number in range(300)]
    await zk.create("/app/all", make_parents=True)
    async with (
        open_proxy(hosts) as proxy,
        coord.connect(proxy.hosts, timeout=30) as reader,
        Cache(reader, "/app") as cache,
    ):
        async with zk.transaction() as transaction:
            for directory in directories:
                transaction.create(directory)
                transaction.create(f"{directory}/child")
        with time_limit("the cache is current again"):
            await cache.until(lambda cache: f"{directories[-1]}/child" in cache)
            proxy.close()
            await cache.until(lambda cache: cache.stale)
            await zk.set(directories[-1], b"missed")
            proxy.reopen()
            await cache.until(lambda cache: not cache.stale)
        assert cache[directories[-1]].data == b"missed"
