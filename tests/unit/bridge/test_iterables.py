"""A program's iterables are read in the caller's thread."""

import asyncio
import inspect
import io
import itertools
import re
import threading
from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass

import pytest
import trio

import coord
from coord import aio, blocking
from coord.bridge.iterables import ITERABLE_PARAMETERS, NESTED_PARAMETERS
from coord.bridge.proxied_classes import PROXIED_CLASSES, PUBLIC_NAMES, RECIPES
from coord.proxy_markers import internal_members_of


def in_caller(item):
    assert threading.current_thread() is threading.main_thread(), "it was read in another thread"
    return item


class Lazy:
    def __init__(self, *items):
        self._items = items

    def __iter__(self):
        return map(in_caller, self._items)


class Indexed:
    def __init__(self, *items):
        self.items = items

    def __getitem__(self, index):
        return in_caller(self.items[index])


class Query:
    """Fetches its rows once, when it is iterated, measured, tested or printed, as a Django QuerySet does."""

    def __init__(self, *items):
        self.source, self.rows = Lazy(*items), None

    def __iter__(self):
        self.rows = self.rows or list(self.source)
        return iter(self.rows)

    def __len__(self):
        return sum(1 for _ in self)

    def __repr__(self):
        return repr(list(self))


class LazyMapping(Mapping):
    def __getitem__(self, key):
        return in_caller([1])

    def __iter__(self):
        return iter([0])

    def __len__(self):
        return 1


@dataclass
class Model:
    name: str = "shop"

    def __iter__(self):
        yield "name", self.name


class Recipe:
    def __init__(self, zk, items=()):
        self.items = list(items)

    async def read(self, items):
        await trio.lowlevel.checkpoint()
        return list(items)

    def echo(self, value):
        return [value]

    def first(self, iterator):
        return next(iterator)


def chain(*items):
    return itertools.chain(Lazy(*items))


def islice(*items):
    return itertools.islice(Lazy(*items), None)


@pytest.fixture(params=["connect", "LazyClient"])
def zk(request, world):
    with getattr(blocking, request.param)(world.hosts) as zk:
        yield zk


@pytest.mark.parametrize("kind", [Lazy, Indexed, Query, chain, islice])
def test_methods_and_constructors_in_threads(zk, kind):
    partitioner = blocking.Partitioner(zk, "/parts", kind("a"))
    assert list(partitioner.items) == ["a"]
    partitioner.set_items(items=kind("b", "c"))
    assert sorted(partitioner.items) == ["b", "c"]
    assert len(blocking.Queue(zk, "/queue", acl=kind(*coord.OPEN_ACL)).put_all(kind("x", "y"))) == 2


def test_asyncio(world):
    async def main():
        async with aio.connect(Lazy(world.hosts), auth=Query(("digest", "me:secret"))) as zk:
            assert list(aio.Partitioner(zk, "/parts", Query("a")).items) == ["a"]
            assert len(await aio.Queue(zk, "/queue").put_all(Query("x", "y"))) == 2
            assert await aio.wrap_recipe(Recipe)(zk).read(Query(1)) == [1]

    asyncio.run(main())


@pytest.mark.parametrize("assignment", [LazyMapping(), {0: Lazy(1)}], ids=["mapping", "values"])
def test_mappings(zk, assignment):
    blocking.Topics(zk).create("orders", assignment=assignment)
    assert b'"0":[1]' in zk.get("/brokers/topics/orders")[0]


@pytest.mark.parametrize("kind", [Lazy, Query, chain, islice])
def test_a_wrapped_recipe(zk, kind):
    recipe = blocking.wrap_recipe(Recipe)(zk, kind(1, 2))
    assert recipe.items == recipe.read(kind(1, 2)) == [1, 2]


def test_arguments_with_other_uses_are_not_replaced(zk):
    recipe = blocking.wrap_recipe(Recipe)(zk)
    for value in (Model(), io.StringIO("text"), deque([1]), {"a": 1}, itertools.count(), Query(1)):
        assert recipe.echo(value)[0] is value
    assert recipe.first(iter([7])) == 7
    with blocking.watch_config(zk, "/missing", default=(default := Lazy(1))) as config:
        assert config.value is default


def test_text_is_not_taken_for_a_collection(zk):
    with pytest.raises(TypeError):
        blocking.Queue(zk, "/queue").put_all("text")


def test_the_result_of_a_callback_is_not_read(zk):
    query = Query(1)
    assert blocking.Election(zk, "/election").run(lambda _: query) is query
    assert blocking.Once(zk, "/once").run(lambda _: query, "turn") is query
    assert query.rows is None


def test_every_parameter_that_takes_an_iterable_is_listed():
    functions = [PUBLIC_NAMES["connect"], PUBLIC_NAMES["watch_config"], *(cls.__init__ for cls in RECIPES)]
    for cls in PROXIED_CLASSES:
        methods = inspect.getmembers(cls, inspect.isfunction)
        functions += [fn for name, fn in methods if name[0] != "_" and name not in internal_members_of(cls)]
    for function in functions:
        for name, parameter in inspect.signature(function).parameters.items():
            kinds = re.findall(r"Iterable|Sequence|Collection|Mapping|Hosts", str(parameter.annotation))
            assert not kinds or name in ITERABLE_PARAMETERS, f"{function.__qualname__}({name})"
            assert kinds[:2] != ["Mapping", "Sequence"] or name in NESTED_PARAMETERS
