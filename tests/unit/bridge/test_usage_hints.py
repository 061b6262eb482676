"""Likely first mistakes raise an error that says what to write instead, in every API flavor."""

from __future__ import annotations

import asyncio
from contextlib import AbstractAsyncContextManager, AbstractContextManager

import pytest
import trio

import coord
import recipes
from coord import aio, blocking
from tests.support.threaded_server import ThreadedServer

BLOCKS = {
    "connect": lambda api, recipes, zk: api.connect(zk.hosts),
    "LazyClient": lambda api, recipes, zk: api.LazyClient(zk.hosts),
    "transaction": lambda api, recipes, zk: zk.transaction(),
    "watch_data": lambda api, recipes, zk: zk.watch_data("/"),
    "add_watch": lambda api, recipes, zk: zk.add_watch("/"),
    "Lock": lambda api, recipes, zk: recipes.Lock(zk, "/lock"),
    "Party.watch": lambda api, recipes, zk: recipes.Party(zk, "/party").watch(),
    "Discovery.watch": lambda api, recipes, zk: recipes.Discovery(zk, "/services").watch("web"),
}
READS = ("get", "exists", "children", "children_with_stat", "children_pages")
WATCH_HINT = r"watch must be a Watch, got (function|bool): .*`with zk.watch\(\) as watch:`"


async def async_callback(event):
    """An asyncio program is likely to pass this."""


WATCHES = (lambda event: None, async_callback, True)


@pytest.fixture(scope="module")
def hosts():
    with ThreadedServer() as server:
        yield server.address


@pytest.fixture(params=["trio", "asyncio"])
def run_async(request, hosts):
    """Return a function that runs ``check(api, recipes, zk)`` in one of the async flavors."""

    async def with_client(check, api, recipes):
        async with api.connect(hosts) as zk:
            await check(api, recipes, zk)

    if request.param == "trio":
        return lambda check: trio.run(with_client, check, coord, recipes)
    return lambda check: asyncio.run(with_client(check, aio, aio))


@pytest.mark.parametrize("api", [coord, aio])
def test_connecting_in_synchronous_code_names_the_module_for_threads(api, hosts):
    with pytest.raises(TypeError, match=r"use `coord\.blocking`"), api.connect(hosts):
        pass


def test_with_in_async_code_asks_for_async_with(run_async):
    async def check(api, recipes, zk):
        for make in BLOCKS.values():
            with pytest.raises(TypeError, match="requires `async with`"), make(api, recipes, zk):
                pass

    run_async(check)


def test_async_with_in_the_module_for_threads_names_the_module_for_asyncio(hosts):
    async def enter(block):
        async with block:
            pass

    with blocking.connect(hosts) as zk:
        for make in BLOCKS.values():
            with pytest.raises(TypeError, match=r"requires a plain `with`.*`coord\.aio`"):
                asyncio.run(enter(make(blocking, blocking, zk)))


@pytest.mark.parametrize("api", [coord, aio, blocking])
def test_a_library_can_still_tell_the_kind_of_context_manager(api, hosts):
    zk, is_async = api.LazyClient(hosts), api is not blocking
    assert hasattr(zk, "__aenter__") == isinstance(zk, AbstractAsyncContextManager) == is_async
    assert hasattr(zk, "__enter__") == isinstance(zk, AbstractContextManager) == (not is_async)


def test_a_callback_as_watch_is_rejected_in_async_code(run_async):
    async def check(api, recipes, zk):
        for name in READS:
            for watch in WATCHES:
                with pytest.raises(TypeError, match=WATCH_HINT):
                    await getattr(zk, name)("/", watch=watch)

    run_async(check)


def test_a_callback_as_watch_is_rejected_in_threads(hosts):
    with blocking.connect(hosts) as zk:
        for name in READS:
            for watch in WATCHES:
                with pytest.raises(TypeError, match=WATCH_HINT):
                    getattr(zk, name)("/", watch=watch)


@pytest.mark.parametrize(
    ("module", "name", "remedy"),
    [
        (coord, "Lock", "`coord.blocking` for threads, `coord.aio` for asyncio or `coord.recipes` for trio"),
        (coord, "LockLost", "`coord.recipes` for trio"),
        (coord, "with_lock", "`coord.recipes` for trio"),
        (recipes, "connect", "`coord.blocking` for threads, `coord.aio` for asyncio or `coord` for trio"),
        (coord.recipes, "NoNode", "`coord` for trio"),
    ],
)
def test_a_name_from_the_wrong_module_says_where_it_is(module, name, remedy):
    with pytest.raises(ImportError, match=remedy):
        exec(f"from {module.__name__} import {name}", {})
    with pytest.raises(AttributeError, match=remedy):
        getattr(module, name)


@pytest.mark.parametrize("module", [coord, recipes, coord.recipes])
def test_an_unknown_name_gets_the_usual_error(module):
    with pytest.raises(ImportError, match="cannot import name 'Lokc'") as raised:
        exec(f"from {module.__name__} import Lokc", {})
    assert "for threads" not in str(raised.value)
