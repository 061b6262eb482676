"""`with_lock`, `with_semaphore` and `znode_name`."""

from __future__ import annotations

import asyncio
import inspect
from contextlib import contextmanager
from datetime import UTC, date, datetime
from enum import Enum, IntEnum, StrEnum
from functools import lru_cache, partial, wraps
from types import SimpleNamespace
from uuid import UUID

import pytest
import trio

import coord
import recipes
from coord import aio, blocking
from coord.client.protocol.requests import check_path
from coord.testing import embedded_server

UNUSED = "127.0.0.1:1"


@pytest.fixture
def zk(world):
    client = blocking.LazyClient(world.hosts)
    yield client
    client.close()


def held(zk):
    return [path.rpartition("/")[0] for path in zk.ephemerals()]


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("path", "value", "expected"),
    [
        ("/a/{value}/{kind}", 7, "/a/7/plain"),
        ("/a/{value}", "http://x/../y", "/a/http:%2F%2Fx%2F..%2Fy"),
        ("/a/{value:03d}", 7, "/a/007"),
        ("/a/{value:%Y/%m}", date(2026, 1, 2), "/a/2026%2F01"),
        ("/a/{value.id}", SimpleNamespace(id=UUID(int=1)), "/a/00000000-0000-0000-0000-000000000001"),
        ("/a/{value[id]}", {"id": "x"}, "/a/x"),
        (lambda value, kind: f"/{kind}/{value}", "b/c", "/plain/b/c"),
    ],
)
def test_the_path_depends_on_the_arguments_however_they_are_passed(zk, path, value, expected):
    @blocking.with_lock(zk, path)
    def work(value, kind="plain"):
        return held(zk)

    assert work(value) == work(kind="plain", value=value) == [expected]
    assert held(zk) == []


def disguised(kind):
    """Return a subclass whose text differs from that of an equal instance of `kind`."""
    methods = dict.fromkeys(["__str__", "__repr__", "__format__"], lambda *_: "disguised")
    return type("Disguised", (kind,), methods)


EQUAL_VALUES = [
    ("eu", [Enum("E", {"A": "eu"}, type=str).A, StrEnum("E", {"A": "eu"}).A, disguised(str)("eu")], ">5"),
    (1, [Enum("E", {"A": 1}, type=int).A, IntEnum("E", {"A": 1}).A, True, disguised(int)(1)], "03d"),
    (date(2026, 1, 2), [disguised(date)(2026, 1, 2)], "%Y"),
    (UUID(int=1), [disguised(UUID)(int=1)], ""),
]


@pytest.mark.slow
@pytest.mark.parametrize(("plain", "others", "spec"), EQUAL_VALUES, ids=["str", "int", "date", "UUID"])
def test_equal_arguments_take_the_same_lock(zk, plain, others, spec):
    for field in ["{value}", "{value!s}", "{value!r}", "{value!a}", f"{{value:{spec}}}"]:
        work = blocking.with_lock(zk, f"/a/{field}")(lambda value: (value, held(zk)))
        text = field.format(value=plain)
        expected = sorted({f"/a/{text}", f"/a/{recipes.znode_name(text)}"})
        for value in [plain, *others]:
            received, paths = work(value)
            assert received is value
            assert sorted(paths) == expected


def test_a_subclass_keeps_its_attributes_and_its_own_format_specs(zk):
    for path, value, expected in [
        ("/a/{value.name}", Enum("E", {"EU": "eu"}, type=str).EU, "/a/EU"),
        ("/a/{value:slug}", disguised(str)("eu"), "/a/disguised"),
        ("/a/{value:YYYY}", disguised(date)(2026, 1, 2), "/a/disguised"),
    ]:
        assert blocking.with_lock(zk, path)(lambda value: held(zk))(value) == [expected]


@pytest.mark.parametrize("value", [object(), {1}, 1.0, None, b"x", datetime(2026, 1, 2, tzinfo=UTC)])
@pytest.mark.parametrize("path", ["/a/{value}", "/a/{value!r}"])
def test_a_value_without_a_stable_text_is_rejected(path, value):
    work = blocking.with_lock(blocking.LazyClient(UNUSED), path)(lambda value: pytest.fail("it ran"))
    with pytest.raises(TypeError, match="must be a str, int, UUID or date"):
        work(value)


def test_options_reach_the_constructor_and_acquire(zk):
    @blocking.with_lock(zk, "/lock", reentrant=True, wait=False, data=b"host7")
    def work(depth):
        """Documented."""
        return work(depth - 1) if depth else blocking.Lock(zk, "/lock").contenders()

    assert [contender.data for contender in work(2)] == [b"host7"]
    assert (work.__doc__, str(inspect.signature(work))) == ("Documented.", "(depth)")
    with pytest.raises(TypeError, match="'str' and 'int'"):
        work("raises")
    with blocking.Lock(zk, "/lock"), pytest.raises(blocking.WouldBlock):
        asyncio.run(asyncio.to_thread(work, 0))


def test_a_lost_lock_raises_after_the_call(world):
    with blocking.connect(world.hosts) as zk, pytest.raises(blocking.LockLost):
        blocking.with_lock(zk, "/lock")(world.expire)(zk)


@pytest.mark.slow
@pytest.mark.parametrize(("name", "limit"), [("with_lock", ()), ("with_semaphore", (2,))])
async def test_trio_tasks_take_turns(autojump_clock, name, limit):
    async with embedded_server() as server, coord.LazyClient(server.connect_string) as zk:
        inside, counts = set(), []

        @getattr(recipes, name)(zk, "/x", *limit)
        async def work(number):
            inside.add(number)
            await trio.sleep(1)
            counts.append(len(inside))
            inside.remove(number)

        async with trio.open_nursery() as nursery:
            for number in range(5):
                nursery.start_soon(work, number)
    assert (len(counts), max(counts)) == (5, max(limit, default=1))


def test_a_semaphore_in_asyncio(world):
    zk = aio.LazyClient(world.hosts)

    @aio.with_semaphore(zk, "/pool/{name}", 3, permits=2)
    async def work(name):
        return len(await zk.ephemerals())

    assert asyncio.run(work("x")) == 2


def test_mistakes_raise_at_decoration():
    zk, aio_zk = blocking.LazyClient(UNUSED), aio.LazyClient(UNUSED)

    def plain(order): ...
    async def coroutine(): ...
    def generator():
        yield

    async def async_generator():
        yield

    for error, message, decorate in [
        (ValueError, "must name one of", lambda: blocking.with_lock(zk, "/{oder}")(plain)),
        (ValueError, "must name one of", lambda: blocking.with_lock(zk, "/{}")(plain)),
        (coord.BadArguments, "it must start with", lambda: blocking.with_lock(zk, "{order}")(plain)),
        (TypeError, "not a string", lambda: blocking.with_lock(zk, b"/x")(plain)),
        (TypeError, "timeuot", lambda: blocking.with_lock(zk, "/x", timeuot=1)),
        (ValueError, "timeout must be", lambda: blocking.with_lock(zk, "/x", timeout=-5)),
        (TypeError, "requires a client", lambda: recipes.with_lock(UNUSED, "/x")),
        (TypeError, "is asynchronous", lambda: blocking.with_lock(zk, "/x")(coroutine)),
        (TypeError, "async def", lambda: aio.with_lock(aio_zk, "/x")(plain)),
        (TypeError, "generator", lambda: blocking.with_lock(zk, "/x")(generator)),
        (TypeError, "generator", lambda: blocking.with_lock(zk, "/x")(contextmanager(generator))),
        (TypeError, "generator", lambda: aio.with_lock(aio_zk, "/x")(async_generator)),
    ]:
        with pytest.raises(error, match=message):
            decorate()


def generate():
    yield


async def generate_async():
    yield


@pytest.mark.parametrize("hidden", [generate, generate_async, lambda: asyncio.sleep(0)], ids=range(3))
def test_a_hidden_generator_or_coroutine_does_not_run_after_the_release(world, zk, hidden):
    """Another decorator that does not use `functools.wraps` hides the kind of a function."""

    def wrapper():
        return hidden()

    async def async_wrapper():
        return hidden()

    with pytest.raises(TypeError, match="would run after the release"):
        blocking.with_lock(zk, "/lock")(wrapper)()
    with pytest.raises(TypeError, match="would run after the release"):
        asyncio.run(aio.with_lock(aio.LazyClient(world.hosts), "/lock")(async_wrapper)())


@pytest.mark.parametrize("timeout", [-1, 0])
def test_timeout_means_the_same_as_in_the_constructor(world, timeout):
    @aio.with_lock(aio.LazyClient(world.hosts), "/x", timeout=timeout)
    async def work():
        return "done"

    assert asyncio.run(work()) == "done"


def test_a_constant_path_allows_another_decorator_to_supply_arguments(zk):
    def work(database):
        return database, held(zk)

    with_database = wraps(work)(lambda: work("main"))
    assert blocking.with_lock(zk, "/lock")(with_database)() == ("main", ["/lock"])


def test_a_subclass_of_a_client_keeps_its_flavor(world):
    class ApplicationClient(blocking.LazyClient):
        pass

    zk = ApplicationClient(world.hosts)
    assert blocking.with_lock(zk, "/lock")(held)(zk) == ["/lock"]


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("aZ09_.-~ :+,=@()", "aZ09_.-~ :+,=@()"),
        ("/%#\0é\ud800", "%2F%25%23%00%C3%A9%ED%A0%80"),
        ("a" * 150, "a" * 150),
        ("", "#e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"),
        (".", "#cdb4ee2aea69cc6a83331bbe96dc2caa9a299d21329efb0336fc02a82e1839a8"),
        ("..", "#5ec1f7e700f37c3d0b2981d04855fc34b94aaa15457b05ca571817442d228f81"),
        ("a" * 151, "#5416d58d0995ead40b1732bff8dee597da5996baae2e2373ce716987b677ee72"),
    ],
    ids=range(7),
)
def test_znode_names_never_change(text, name):
    """The names are stored, and processes of different versions must agree on them."""
    assert recipes.znode_name(text) == name
    check_path(f"/{name}", "create")


def test_znode_name_requires_a_string():
    with pytest.raises(TypeError, match="requires a string, got 7"):
        blocking.znode_name(7)


def with_session(fn):
    return wraps(fn)(lambda *args, **kwargs: fn("session", *args, **kwargs))


def transparent(fn):
    return wraps(fn)(lambda *args, **kwargs: fn(*args, **kwargs))


@pytest.mark.parametrize("path", ["/o/{order}", lambda order, **_: f"/o/{order}"], ids=["text", "function"])
def test_a_function_never_runs_under_the_path_of_a_shifted_argument(zk, path):
    @blocking.with_lock(zk, path)
    @with_session
    def pay(session, order=0, note=""):
        return order, held(zk)

    assert pay(order=13, note="gift") == (13, ["/o/13"])
    for args in [(13,), (13, "gift")]:
        with pytest.raises(TypeError, match="pass the arguments by keyword"):
            pay(*args)


def test_shifted_arguments_in_asyncio(world):
    @aio.with_lock(aio.LazyClient(world.hosts), "/o/{order}")
    @with_session
    async def pay(session, order, note=""):
        return order

    assert asyncio.run(pay(order=13)) == 13
    for args in [(13,), (13, "gift")]:
        with pytest.raises(TypeError, match="pass the arguments by keyword"):
            asyncio.run(pay(*args))


def test_other_wrappers_that_change_the_arguments(zk):
    def pay(session, order, note=""):
        return order, held(zk)

    def pay_all(session, order, *notes):
        pytest.fail("it ran")

    def refund(order, note=""):
        pytest.fail("it ran")

    locked = blocking.with_lock(zk, "/o/{order}")
    explicit = wraps(pay)(lambda order, note="": pay("session", order, note))
    assert locked(explicit)(13, "gift") == (13, ["/o/13"])
    for wrapper in (wraps(pay)(lambda *args: pay("session", *args)), with_session(pay_all)):
        with pytest.raises(TypeError, match="keyword"):
            locked(wrapper)(13, "gift", *(["card"] if wrapper.__wrapped__ is pay_all else []))
    drops_one = wraps(refund)(lambda request, *args, **kwargs: refund(*args, **kwargs))
    with pytest.raises(TypeError, match="pass the arguments by keyword"):
        locked(drops_one)("request", 13)


@pytest.mark.parametrize("decorator", [transparent, lru_cache(0), contextmanager(generate)()], ids=range(3))
def test_a_decorator_that_passes_its_arguments_on_accepts_every_call(zk, decorator):
    class Shop:
        @blocking.with_lock(zk, "/o/{order}")
        @decorator
        def pay(self, user, order, note=""):
            return user, order, held(zk)

        @blocking.with_lock(zk, "/o/{order}")
        @decorator
        def ship(self, order, *items):
            return items, held(zk)

    shop = Shop()
    calls = shop.pay("me", 13), shop.pay("me", 13, "gift"), shop.pay("me", order=13)
    assert calls == (("me", 13, ["/o/13"]),) * 3
    assert shop.ship(13, "a", "b") == (("a", "b"), ["/o/13"])


@pytest.mark.parametrize(
    "path",
    [lambda order, user: f"/o/{order}", lambda order, **_: f"/o/{order}", lambda who, what: f"/o/{what}"],
    ids=["other order", "some names", "other names"],
)
def test_a_path_function_gets_the_arguments_that_it_names(zk, path):
    @blocking.with_lock(zk, path)
    def pay(user, order):
        return held(zk)

    assert pay("me", 13) == pay(order=13, user="me") == ["/o/13"]


def logged(fn):
    @wraps(fn)
    def wrapper(*args, **kwargs):
        return args[-1], fn(*args, **kwargs)

    return wrapper


def positional_only(fn):
    return wraps(fn)(lambda *args: (args[-1], fn(*args)))


def with_other_names(fn):
    return wraps(fn)(lambda who, what: (what, fn(who, what)))


def with_last_argument(fn):
    return wraps(fn)(lambda *args, **kwargs: (args[-1], fn(*args, "appended", **kwargs)))


def indirect(fn, *inserted):
    """Return a wrapper whose source does not show how it calls `fn`."""
    return wraps(fn)(lambda *args, **kwargs: (args[-1], partial(fn, *inserted)(*args, **kwargs)))


@pytest.mark.sampled
@pytest.mark.parametrize("decorator", [logged, positional_only, with_other_names, with_last_argument])
@pytest.mark.parametrize(
    "path", ["/o/{order}", lambda user, order, note: f"/o/{order}"], ids=["text", "function"]
)
def test_a_decorator_that_keeps_the_positions_gets_the_call_unchanged(zk, decorator, path, caplog):
    @blocking.with_lock(zk, path)
    @decorator
    @transparent
    def pay(user, order, note=""):
        return held(zk)

    assert pay("me", 13) == (13, ["/o/13"])
    assert not caplog.records


def without_source(decorator):
    namespace = {"wraps": wraps}
    exec(compile(inspect.getsource(decorator), "missing.py", "exec"), namespace)
    return namespace[decorator.__name__]


@pytest.mark.sampled
@pytest.mark.parametrize(
    "decorator",
    [*map(without_source, [logged, positional_only, with_other_names, with_last_argument]), indirect],
)
@pytest.mark.parametrize(
    "path", ["/o/{order}", lambda user, order, note: f"/o/{order}"], ids=["text", "function"]
)
def test_a_call_is_unchanged_even_if_no_source_shows_that_it_is_passed_on(zk, decorator, path):
    @blocking.with_lock(zk, path)
    @decorator
    def pay(user, order, note=""):
        return held(zk)

    assert pay("me", 13) == (13, ["/o/13"])


def test_a_path_of_the_first_parameter_causes_no_warning(zk, caplog):
    @blocking.with_lock(zk, "/o/{order}")
    @indirect
    def pay(order, note=""):
        return held(zk)

    assert pay(13) == (13, ["/o/13"])
    assert not caplog.records


@pytest.mark.parametrize("path", ["/o/{order}", "/o/{session}"])
def test_a_shifted_call_is_refused_before_it_locks(zk, path):
    @blocking.with_lock(zk, path)
    @logged
    @with_session
    def pay(session, order, note=""):
        pytest.fail("it ran")

    with pytest.raises(TypeError, match="pass the arguments by keyword"):
        pay(13, "gift")
    assert zk.exists("/o") is None


def test_the_arguments_before_an_inserted_one_can_form_the_path(zk):
    def pay(user, order, session, note=""):
        return held(zk)

    wrapper = wraps(pay)(lambda user, order, *args: pay(user, order, "session", *args))
    assert blocking.with_lock(zk, "/{user}/{order}")(wrapper)("me", 13, "gift") == ["/me/13"]


def test_a_shift_that_no_source_shows_causes_one_warning(zk, caplog):
    def pay(session, order, note=""): ...

    @wraps(pay)
    def reassigns(*args, **kwargs):
        args = ("session", *args)
        return pay(*args, **kwargs)

    for wrapper in (indirect(pay, "session"), reassigns, without_source(with_session)(pay)):
        caplog.clear()
        locked = blocking.with_lock(zk, "/o/{order}")(wrapper)
        locked(13, "gift")
        locked(14, "gift")
        [warning] = caplog.messages
        assert pay.__qualname__ in warning
        assert "pass the arguments by keyword" in warning
