"""Likely first mistakes raise an error that says what to write instead, in every API flavor."""

from __future__ import annotations

import asyncio
import inspect
import warnings
from collections.abc import AsyncIterable, Iterable
from contextlib import AbstractAsyncContextManager, AbstractContextManager, AsyncExitStack, ExitStack
from unittest.mock import create_autospec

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


def test_a_mixin_cannot_let_a_block_run_without_its_lock(hosts):
    class Traced:
        def __enter__(self): ...

        def __exit__(self, *_): ...

    class TracedLock(aio.Lock, Traced): ...

    with pytest.raises(TypeError, match="requires `async with`"), TracedLock(aio.LazyClient(hosts), "/lock"):
        pytest.fail("the block has run")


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


# -- wrongly guessed names ----------------------------------------------------------------------------

RECIPES = {coord: recipes, aio: aio, blocking: blocking}


def check_wrong_name(instance, name, remedy):
    with pytest.raises(AttributeError, match=remedy) as raised:
        getattr(instance, name)
    assert raised.value.obj is None  # Python takes its suggestions from this object
    assert name not in dir(instance)
    assert not hasattr(create_autospec(type(instance)), name)


@pytest.mark.parametrize("api", [coord, aio, blocking])
def test_get_children_names_the_method(api, hosts):
    check_wrong_name(api.connect(hosts), "get_children", r"use `zk\.children\(path\)`")


@pytest.mark.parametrize("api", RECIPES)
def test_get_children_of_a_lazy_client_names_the_method(api, hosts):
    check_wrong_name(api.LazyClient(hosts), "get_children", r"^.LazyClient.*use `zk\.children\(path\)`")


@pytest.mark.parametrize("api", RECIPES)
def test_asking_an_election_for_its_leader_names_the_methods(api, hosts):
    election = RECIPES[api].Election(api.LazyClient(hosts), "/election")
    check_wrong_name(election, "leader", r"`election\.contenders\(\)`.*`election\.observe\(\)`")


@pytest.mark.parametrize(("base", "name"), [(coord.Client, "get_children"), (recipes.Election, "leader")])
def test_a_hint_does_not_hide_a_member_of_the_program(base, name):
    for members in ({name: "mine"}, {"__getattr__": lambda self, name: "mine"}):
        subclass = type("Subclass", (base, type("Mixin", (), members)), {})
        assert getattr(object.__new__(subclass), name) == "mine"
    broken = type("Broken", (base,), {name: property(lambda self: self.misspelled)})
    with pytest.raises(AttributeError, match="misspelled"):
        getattr(object.__new__(broken), name)


# -- blocks that were not entered ---------------------------------------------------------------------

REGISTRATIONS = {
    "BrokerRegistry": lambda recipes, zk: recipes.BrokerRegistry(zk).register(
        recipes.BrokerInfo(1, [("PLAINTEXT", "127.0.0.1", 9092)])
    ),
    "Discovery": lambda recipes, zk: recipes.Discovery(zk, "/services").register(
        recipes.ServiceInstance("web")
    ),
}


def test_a_loop_over_an_unentered_watch_asks_for_async_with(run_async):
    async def check(api, recipes, zk):
        for watch in (recipes.Topics(zk).watch(), recipes.BrokerRegistry(zk).watch()):
            assert not isinstance(watch, Iterable | AsyncIterable)
            with pytest.raises(TypeError, match="enter it with `async with … as result:`"):
                async for _ in watch:
                    pass
        async with watch as views:
            assert not (await anext(views)).brokers

    run_async(check)


@pytest.mark.parametrize("client", ["connect", "LazyClient"])
def test_a_loop_over_an_unentered_watch_asks_for_with(client, hosts):
    with getattr(blocking, client)(hosts) as zk:
        for watch in (blocking.BrokerRegistry(zk).watch(), blocking.Topics(zk).watch()):
            assert not isinstance(watch, Iterable | AsyncIterable)
            with pytest.raises(TypeError, match="enter it with `with … as result:`"):
                for _ in watch:
                    pass


@pytest.mark.parametrize("name", REGISTRATIONS)
def test_an_unentered_registration_warns_in_async_code(name, run_async):
    async def check(api, recipes, zk):
        with pytest.warns(RuntimeWarning, match=rf"{name}\.register\(\) was never entered") as warned:
            REGISTRATIONS[name](recipes, zk)
        assert [warning.filename for warning in warned] == [__file__]

    run_async(check)


@pytest.mark.parametrize("name", REGISTRATIONS)
@pytest.mark.parametrize("client", ["connect", "LazyClient"])
def test_only_an_unentered_registration_warns_in_threads(name, client, hosts):
    with (
        getattr(blocking, client)(hosts) as zk,
        warnings.catch_warnings(record=True, action="always") as warned,
    ):
        with ExitStack() as stack:
            stack.enter_context(REGISTRATIONS[name](blocking, zk))
        REGISTRATIONS[name](blocking, zk)
    (warning,) = warned
    assert warning.category is ResourceWarning
    assert str(warning.message) == f"{name}.register() was never entered, so nothing was held"


@pytest.mark.parametrize("name", REGISTRATIONS)
def test_a_registration_is_still_an_ordinary_context_manager(name, run_async):
    async def check(api, recipes, zk):
        block = REGISTRATIONS[name](recipes, zk)
        assert block
        async with AsyncExitStack() as stack:
            entering = stack.enter_async_context(block)
            await (asyncio.create_task(entering) if api is aio else entering)
        if api is coord:
            assert not inspect.isawaitable(block)
            decorated = REGISTRATIONS[name](recipes, zk)(trio.lowlevel.checkpoint)
            await decorated()
            await decorated()

    with warnings.catch_warnings(record=True, action="always") as caught:
        run_async(check)
    assert caught == []
