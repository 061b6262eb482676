"""A decorated call holds both the encoded and the plain path of its lock, in all three APIs."""

from __future__ import annotations

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import trio

import coord
import recipes
from coord import aio, blocking
from tests.support.waiting import WAIT_SECONDS, wait_until

ENCODED = "/users/R%26D"
PLAIN = "/users/R&D"


@pytest.fixture
def other(world):
    with blocking.connect(world.hosts) as zk:
        yield zk


@pytest.fixture(params=["threads", "asyncio", "trio"])
def start(request, world, other):
    """Starts a decorated call with a client of its own, and returns its future. `body` runs in a thread."""

    def call(body=lambda: "done", name="R&D", decorator="with_lock", **options):
        async def main(api, connect, in_thread):
            async def work(name):
                return await in_thread(body)

            async with connect(world.hosts) as zk:
                return await getattr(api, decorator)(zk, "/users/{name}", **options)(work)(name)

        if request.param == "asyncio":
            return asyncio.run(main(aio, aio.connect, asyncio.to_thread))
        if request.param == "trio":
            return world.portal.call(main, recipes, coord.connect, trio.to_thread.run_sync)
        with blocking.connect(world.hosts) as zk:
            return getattr(blocking, decorator)(zk, "/users/{name}", **options)(lambda name: body())(name)

    with ThreadPoolExecutor() as pool:
        yield lambda *args, **kwargs: pool.submit(call, *args, **kwargs)


def contenders(zk, path):
    return blocking.Lock(zk, path).contenders()


def wait_for_waiter(zk, path):
    wait_until(lambda: len(contenders(zk, path)) == 2)


def locked_paths(zk):
    return {f"/users/{name}" for name in zk.children("/users") if contenders(zk, f"/users/{name}")}


@pytest.mark.parametrize("decorator", ["with_lock", "with_lock_or_skip"])
def test_a_call_holds_both_paths_with_its_options(start, other, decorator):
    def read_data():
        return [contender.data for path in (ENCODED, PLAIN) for contender in contenders(other, path)]

    assert start(read_data, decorator=decorator, data="host7").result(WAIT_SECONDS) == [b"host7"] * 2
    assert locked_paths(other) == set()


@pytest.mark.parametrize("path", [ENCODED, PLAIN])
def test_a_block_on_either_path_excludes_the_call(start, other, path):
    with blocking.Lock(other, path):
        assert start(decorator="with_lock_or_skip").result(WAIT_SECONDS) is None
        for options in ({"wait": False}, {"timeout": 0}):
            assert isinstance(start(**options).exception(WAIT_SECONDS), trio.WouldBlock)
        assert locked_paths(other) == {path}
        call = start()
        wait_for_waiter(other, path)
    assert call.result(WAIT_SECONDS) == "done"


@pytest.mark.parametrize("name", ["José", "o'brien", "李", "#1", "李" * 150], ids=range(5))
def test_any_valid_name_is_also_locked_unchanged(other, name):
    work = blocking.with_lock(other, "/users/{name}")(lambda name: locked_paths(other))
    assert work(name) == {f"/users/{name}", f"/users/{recipes.znode_name(name)}"}


@pytest.mark.parametrize("name", ["ann", "R%26D", "R&D/1", "", "..", "é\n", "é😀", "a" * 151], ids=range(8))
def test_other_values_lock_only_the_encoded_path(other, name):
    work = blocking.with_lock(other, "/users/{name}")(lambda name: len(other.ephemerals()))
    assert work(name) == 1
    assert other.children("/users") == [recipes.znode_name(name)]


def test_one_value_that_must_be_encoded_rules_out_the_plain_path(other):
    work = blocking.with_lock(other, "/users/{team}:{name}")(lambda team, name: locked_paths(other))
    assert work("R&D", "ann") == {f"{ENCODED}:ann", f"{PLAIN}:ann"}
    assert work("R&D", "a/b") == {f"{ENCODED}:a%2Fb"}


@pytest.mark.parametrize(
    ("decorator", "options"),
    [
        ("with_semaphore", {"limit": 1}),
        ("with_lock", {"reentrant": True}),
        ("with_lock_or_skip", {"reentrant": True}),
    ],
)
def test_a_reentrant_lock_and_a_semaphore_take_only_the_encoded_path(other, decorator, options):
    work = getattr(blocking, decorator)(other, "/users/{name}", **options)(lambda name: other.ephemerals())
    (znode,) = work("R&D")
    assert znode.startswith(f"{ENCODED}/")
    assert other.exists(PLAIN) is None


def test_both_waits_share_one_timeout(start, world, other):
    with blocking.Lock(other, PLAIN):
        with blocking.Lock(other, ENCODED):
            began = world.portal.call_sync(trio.current_time)
            call = start(timeout=3)
            wait_for_waiter(other, ENCODED)
            world.pass_time(2)
        wait_for_waiter(other, PLAIN)
        world.pass_time_until(lambda: world.portal.call_sync(trio.current_time) > began + 3)
        with pytest.raises(trio.TooSlowError, match=f"{PLAIN} was not granted within 3 s"):
            call.result(WAIT_SECONDS)
        assert locked_paths(other) == {PLAIN}


@pytest.mark.parametrize("on_loss", ["raise", "move_on"])
def test_a_call_that_loses_one_path_while_it_waits_for_the_other_queues_again(start, other, on_loss):
    with blocking.Lock(other, PLAIN):
        call = start(lambda: locked_paths(other), on_loss=on_loss)
        wait_for_waiter(other, PLAIN)
        (holder,) = contenders(other, ENCODED)
        other.delete(holder.path)
        wait_until(lambda: contenders(other, ENCODED))
    assert call.result(WAIT_SECONDS) == {ENCODED, PLAIN}


@pytest.mark.parametrize("path", [ENCODED, PLAIN])
@pytest.mark.parametrize("on_loss", ["raise", "move_on"])
def test_the_loss_of_either_path_ends_the_call(start, other, caplog, path, on_loss):
    calls = []

    def lose():
        calls.append(path)
        other.delete(contenders(other, path)[0].path)
        wait_until(lambda: f"lock {path} lost" in caplog.text)

    error = start(lose, on_loss=on_loss).exception(WAIT_SECONDS)
    assert isinstance(error, recipes.LockLost) if on_loss == "raise" else error is None
    assert calls == [path]
    assert locked_paths(other) == set()


def test_the_wait_for_the_second_path_does_not_count_as_holding(start, world, other):
    with blocking.Lock(other, PLAIN):
        call = start(lambda: contenders(other, ENCODED), hold_at_most=0.5)
        wait_for_waiter(other, PLAIN)
        holders = contenders(other, ENCODED)
        world.pass_time(3)
    assert call.result(WAIT_SECONDS) == holders


def test_a_hung_call_gives_up_both_paths_after_its_hold_limit(start, world, other):
    has_begun = threading.Event()
    may_return = threading.Event()

    def hang():
        has_begun.set()
        may_return.wait(WAIT_SECONDS)

    call = start(hang, hold_at_most=0.5)
    assert has_begun.wait(WAIT_SECONDS)
    world.pass_time(3)
    wait_until(lambda: not locked_paths(other))
    may_return.set()
    with pytest.raises(recipes.LockLost, match="maximum hold time"):
        call.result(WAIT_SECONDS)


def test_on_lost_is_called_for_the_plain_path(other):
    is_lost = threading.Event()

    @blocking.with_lock(other, "/users/{name}", on_lost=lambda grant: is_lost.set())
    def work(name):
        other.delete(contenders(other, PLAIN)[0].path)
        assert is_lost.wait(WAIT_SECONDS)

    with pytest.raises(recipes.LockLost):
        work("R&D")


def test_a_lazy_client_takes_both_paths(world, other):
    with blocking.LazyClient(world.hosts) as zk:
        work = blocking.with_lock(zk, "/users/{name}")(lambda name: locked_paths(other))
        assert work("R&D") == {ENCODED, PLAIN}
