"""A newcomer's mistakes get errors that name the remedy, and a `MultiLock` can have any size."""

from __future__ import annotations

import asyncio
import gc
import inspect
import sys
import warnings
from contextlib import AbstractAsyncContextManager, AbstractContextManager, nullcontext, suppress
from typing import Any
from unittest.mock import AsyncMock

import pytest

import coord
import recipes
from coord import aio, blocking
from tests.support.waiting import wait_until
from tests.unit.bridge.world import World

in_all_flavors = pytest.mark.parametrize("api", [recipes, aio, blocking], ids=["trio", "asyncio", "threads"])


def unused_client(api: Any) -> Any:
    return (coord if api is recipes else api).LazyClient("127.0.0.1:1")


@in_all_flavors
@pytest.mark.parametrize(("name", "remedy"), [("Election", r"lead\(\)"), ("ReadWriteLock", r"lock\.read")])
def test_a_recipe_that_is_no_context_manager_names_its_blocks(api: Any, name: str, remedy: str) -> None:
    recipe = getattr(api, name)(unused_client(api), "/a")

    async def enter() -> None:
        async with recipe:
            pass

    with pytest.raises(TypeError, match=remedy), recipe:
        pass
    with pytest.raises(TypeError, match=remedy):
        enter().send(None)
    assert not any(hasattr(recipe, f"__{method}__") for method in ("enter", "exit", "aenter", "aexit"))
    assert not isinstance(recipe, AbstractContextManager | AbstractAsyncContextManager)


@pytest.mark.parametrize("api", [aio, blocking])
@pytest.mark.parametrize(("args", "given"), [(["jobs"], "str"), ([None, "/a"], "NoneType, str"), ([], "")])
def test_a_missing_client_is_not_blamed_on_trio(api: Any, args: list[Any], given: str) -> None:
    with pytest.raises(TypeError, match=rf"as its first argument, got Lock\({given}\): write") as caught:
        api.Lock(*args)
    assert "trio" not in str(caught.value)


@in_all_flavors
def test_limiters_are_separate_arguments(api: Any) -> None:
    limiter = api.RateLimiter(unused_client(api), "/a", limit=1, period=1)
    with pytest.raises(TypeError, match=r"write MultiRateLimiter\(\*limiters\)"):
        api.MultiRateLimiter([limiter])
    assert isinstance(api.MultiRateLimiter(limiter), api.MultiRateLimiter)


@in_all_flavors
def test_the_id_of_a_missing_leader_is_exported(api: Any) -> None:
    assert api.NO_LEADER == -1
    assert "NO_LEADER" in api.__all__


def test_a_mixin_can_make_an_election_a_context_manager() -> None:
    class Mixin:
        def __enter__(self) -> str:
            return "entered"

        def __exit__(self, *_: object) -> None: ...

    class Custom(recipes.Election, Mixin): ...

    with Custom(unused_client(recipes), "/a") as value:
        assert value == "entered"


@in_all_flavors
def test_a_double_barrier_without_the_layout_of_another_library(api: Any) -> None:
    with pytest.raises(TypeError, match=r"CyclicBarrier.*layout=KAZOO"):
        api.DoubleBarrier(unused_client(api), "/a", 2)
    with pytest.raises(ValueError, match="KAZOO or CURATOR"):
        api.DoubleBarrier(unused_client(api), "/a", 2, layout=api.CURATOR_LATCH)


@in_all_flavors
@pytest.mark.parametrize(("options", "error"), [({}, TypeError), ({"holder": ""}, ValueError)])
def test_a_lease_without_a_holder(api: Any, options: dict[str, str], error: type[Exception]) -> None:
    """With the host's name as a default, all processes of a machine would get the lease."""
    advice = r"holder=socket\.gethostname\(\)"
    with pytest.raises(error, match=advice):
        api.Lease(unused_client(api), "/a", 60, **options)
    with pytest.raises(error, match=advice):
        api.MultiLease(unused_client(api), 2, "/a", 60, **options)


@in_all_flavors
def test_leaving_a_double_barrier_as_in_kazoo(api: Any) -> None:
    barrier = api.DoubleBarrier(unused_client(api), "/a", 1, layout=api.KAZOO)
    with pytest.raises(AttributeError, match=r"when its block ends.*release\(\)"):
        barrier.leave()


def test_the_hint_of_a_double_barrier_hides_nothing_of_a_subclass() -> None:
    class Defaults:
        def __getattr__(self, name: str) -> str:
            return name

    class WithMixin(recipes.DoubleBarrier, Defaults):
        pass

    class WithTypo(recipes.DoubleBarrier):
        size = property(lambda self: self.cuont)

    assert WithMixin(unused_client(recipes), "/a", 1, layout=recipes.KAZOO).leave == "leave"
    with pytest.raises(AttributeError, match="cuont"):
        _ = WithTypo(unused_client(recipes), "/a", 1, layout=recipes.KAZOO).size


@in_all_flavors
@pytest.mark.parametrize("name", ["Lock", "Barrier"])
def test_the_path_before_the_client(api: Any, name: str) -> None:
    with pytest.raises(TypeError, match="pass the client, and then a path"):
        getattr(api, name)("/a", unused_client(api))


def test_a_barrier_for_trio_with_an_asyncio_client(world: World) -> None:
    async def main() -> None:
        async with aio.connect(world.hosts) as zk:
            await zk.create("/a")
            barrier = recipes.Barrier(zk, "/a")
            for method in (barrier.wait, barrier.close, barrier.open):
                with pytest.raises(TypeError, match=r"import both from `coord\.aio`"):
                    await method()

    asyncio.run(main())


def test_a_patched_client_is_not_entered(monkeypatch: pytest.MonkeyPatch, world: World) -> None:
    enter = AsyncMock(return_value="fake")
    monkeypatch.setattr(aio.Client, "__aenter__", enter)

    async def main() -> None:
        assert await aio.connect(world.hosts).__aenter__() == "fake"
        enter.assert_awaited_once_with()

    asyncio.run(main())


def test_awaiting_connect(world: World) -> None:
    async def main() -> None:
        client: Any = aio.connect(world.hosts)
        with pytest.raises(TypeError, match="async with connect"):
            await client
        assert not inspect.isawaitable(client)
        async with client as zk:
            assert type(zk) is aio.Client
            assert not inspect.isawaitable(zk)
        assert not inspect.isawaitable(unused_client(aio))

    asyncio.run(main())


# -- blocks that are never entered --------------------------------------------------------------------


async def drop_blocks(api: Any, zk: Any) -> None:
    for name, call in {
        "Lock.acquire": api.Lock(zk, "/a").acquire,
        "Election.lead": api.Election(zk, "/b").lead,
        "Queue.take": api.Queue(zk, "/c").take,
        "DoubleBarrier.enter": api.DoubleBarrier(zk, "/d", 2, layout=api.KAZOO).enter,
        "CyclicBarrier.enter": api.CyclicBarrier(zk, "/e", 2).enter,
    }.items():
        with pytest.warns(RuntimeWarning, match=rf"{name}\(\) was never entered"):
            call()


def test_a_dropped_block_warns_in_trio(world: World) -> None:
    world.portal.call(drop_blocks, recipes, unused_client(recipes))


def test_a_dropped_block_warns_in_asyncio(world: World) -> None:
    async def main() -> None:
        async with aio.connect(world.hosts) as zk:
            await drop_blocks(aio, zk)

    asyncio.run(main())


@pytest.mark.parametrize("interrupted", [None, "wrap"], ids=["dropped", "Ctrl-C before the proxy exists"])
def test_a_thread_gets_only_a_hidden_warning(world: World, interrupted: str | None) -> None:
    def interrupt(frame: Any, event: str, _: object) -> None:
        if event == "call" and frame.f_code.co_name == interrupted:
            raise KeyboardInterrupt

    with blocking.connect(world.hosts) as zk, warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        queue = blocking.Queue(zk, "/a")
        with pytest.raises(KeyboardInterrupt) if interrupted else nullcontext():
            sys.setprofile(interrupt)
            try:
                queue.take()
            finally:
                sys.setprofile(None)
        zk.exists("/")  # the trio thread then has no reference to the block either
        wait_until(lambda: caught)
    assert [warning.category for warning in caught] == [ResourceWarning]


@pytest.mark.slow
def test_no_warning_follows_an_error_or_a_cancellation(world: World) -> None:
    async def main() -> None:
        async with aio.connect(world.hosts) as zk:
            lock: Any = aio.Lock(zk, "/a")
            with suppress(TypeError), lock.acquire():
                pass
            with suppress(TimeoutError):
                async with asyncio.timeout(0), lock.acquire():
                    await asyncio.Event().wait()
        with suppress(coord.ClientClosed):
            async with lock.acquire():
                pass

    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        asyncio.run(main())
        with blocking.connect(world.hosts) as zk, blocking.move_on_after(0), blocking.Queue(zk, "/b").take():
            pass
        gc.collect()
    assert [warning for warning in caught if "never entered" in str(warning.message)] == []


# -- MultiLock ----------------------------------------------------------------------------------------


async def hold_all(multi_lock: Any) -> int:
    async with multi_lock as grants:
        return len(grants)


def test_an_empty_multi_lock(world: World) -> None:
    assert world.portal.call(hold_all, recipes.MultiLock()) == 0
    assert asyncio.run(hold_all(aio.MultiLock())) == 0
    empty = blocking.MultiLock()
    with empty as first, empty.acquire() as second:
        assert first == second == ()
    assert empty.acquire(timeout=1)
    empty.release()
    empty.acquire().release()


@in_all_flavors
def test_the_arguments_of_a_multi_lock_must_be_locks(api: Any) -> None:
    for argument in ("/a", [api.Lock(unused_client(api), "/a")], []):
        with pytest.raises(TypeError, match="each argument of MultiLock must be a lock"):
            api.MultiLock(argument)
    if api is not recipes:
        with pytest.raises(TypeError, match="only works with trio; import its class"):
            api.MultiLock(recipes.Lock(unused_client(recipes), "/a"))


@pytest.mark.slow
def test_a_multi_lock_can_exceed_the_recursion_limit(world: World) -> None:
    size = sys.getrecursionlimit() + 10
    with blocking.connect(world.hosts) as zk:
        with blocking.MultiLock(*(blocking.Lock(zk, f"/{number}") for number in range(size))) as grants:
            assert len(grants) == size
        assert not blocking.Lock(zk, "/0").locked()
