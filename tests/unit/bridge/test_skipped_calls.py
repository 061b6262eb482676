"""`with_lock_or_skip` skips a call if its lock is busy, and hides nothing else, in all three APIs."""

from __future__ import annotations

import asyncio
import inspect
import logging
from concurrent.futures import ThreadPoolExecutor

import pytest
import trio

import coord
import recipes
from coord import aio, blocking
from tests.support.waiting import WAIT_SECONDS, wait_until

PATH = "/feeds/{feed}"


class Flavor:
    """Calls a decorated function of one API from the test's thread. Each call has its own client."""

    def __init__(self, world, name):
        self._world = world
        self._name = name

    def call(self, feed, body=lambda: None, before=lambda: None, path=PATH, **options):
        """`before` runs once the client is connected, and `body` inside the function, both in a thread."""

        def refresh(feed):
            body()
            return f"refreshed {feed}"

        async def main(api, connect, in_thread):
            async def refresh_async(feed):
                return await in_thread(refresh, feed)

            async with connect(self._world.hosts) as zk:
                await in_thread(before)
                return await api.with_lock_or_skip(zk, path, **options)(refresh_async)(feed)

        if self._name == "asyncio":
            return asyncio.run(main(aio, aio.connect, asyncio.to_thread))
        if self._name == "trio":
            return self._world.portal.call(main, recipes, coord.connect, trio.to_thread.run_sync)
        with blocking.connect(self._world.hosts) as zk:
            before()
            return blocking.with_lock_or_skip(zk, path, **options)(refresh)(feed)


@pytest.fixture(params=["threads", "asyncio", "trio"])
def flavor(request, world):
    return Flavor(world, request.param)


@pytest.fixture
def other(world):
    with blocking.connect(world.hosts) as zk:
        yield zk


def skips(caplog):
    return [record for record in caplog.records if "skipped" in record.getMessage()]


def would_block(*_):
    raise trio.WouldBlock("from the program")


def test_only_a_busy_lock_skips_the_call(flavor, other, caplog):
    caplog.set_level(logging.INFO)
    with blocking.Lock(other, "/feeds/R%26D"):
        version = other.exists("/feeds/R%26D").cversion
        assert flavor.call("R&D", body=pytest.fail) is None
        assert other.exists("/feeds/R%26D").cversion == version, "a skip writes nothing"
        assert flavor.call("sports") == "refreshed sports"
    assert flavor.call("R&D") == "refreshed R&D"
    (record,) = skips(caplog)
    assert record.levelno == logging.INFO
    assert "refresh" in record.getMessage()
    assert "/feeds/R%26D" in record.getMessage()


def test_the_function_runs_under_the_lock_with_its_options(flavor, other):
    seen = []
    flavor.call("news", lambda: seen.extend(blocking.Lock(other, "/feeds/news").contenders()), data="host7")
    assert [contender.data for contender in seen] == [b"host7"]


@pytest.mark.parametrize("source", ["body", "path"])
def test_the_programs_own_would_block_propagates(flavor, source, caplog):
    caplog.set_level(logging.INFO)
    with pytest.raises(trio.WouldBlock, match="from the program"):
        flavor.call("news", **{source: would_block})
    assert skips(caplog) == []


def test_a_lost_lock_raises(flavor, other):
    def expire():
        (name,) = other.children("/feeds/news")
        other.delete(f"/feeds/news/{name}")

    with pytest.raises(recipes.LockLost):
        flavor.call("news", expire)


def test_an_outage_raises(flavor, world, caplog):
    caplog.set_level(logging.INFO)
    has_begun = []

    def kill():
        world.portal.call(world.server.kill)
        has_begun.append(True)

    with ThreadPoolExecutor(1) as pool:
        call = pool.submit(flavor.call, "news", body=pytest.fail, before=kill)
        wait_until(lambda: has_begun or call.done())
        world.pass_time_until(call.done)
        assert isinstance(call.exception(WAIT_SECONDS), coord.ConnectionLost)
    assert skips(caplog) == []


@pytest.mark.parametrize("api", [blocking, aio, recipes])
@pytest.mark.parametrize("option", [{"wait": False}, {"timeout": 5}, {"timeout": None}, {"blocking": False}])
def test_a_wait_is_refused_at_import_time(api, option):
    zk = (coord if api is recipes else api).LazyClient("127.0.0.1:1")
    with pytest.raises(TypeError, match=f"never waits, but got `{next(iter(option))}`"):
        api.with_lock_or_skip(zk, PATH, **option)


@pytest.mark.parametrize(("reentrant", "expected"), [(False, [None]), (True, [[]])])
def test_a_nested_call_is_skipped_unless_the_lock_is_reentrant(other, reentrant, expected):
    @blocking.with_lock_or_skip(other, "/nested", reentrant=reentrant)
    def nest(depth):
        return [nest(depth - 1)] if depth else []

    assert nest(1) == expected
    assert list(inspect.signature(nest).parameters) == ["depth"]
