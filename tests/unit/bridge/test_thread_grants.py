"""Tests `acquire()` and `release()` in threads, without a `with` block."""

from __future__ import annotations

import inspect
import logging
import queue
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from functools import partial
from typing import Any

import pytest
import trio

from coord import blocking
from coord.blocking import Client, Grant, Lock, LockLost, connect
from coord.testing import server_in_thread
from tests.support.waiting import WAIT_SECONDS, wait_until
from tests.unit.bridge.world import World, join

InThread = Callable[[Callable[[], object]], threading.Thread]


@pytest.fixture
def zk(world: World) -> Any:
    with connect(world.hosts) as zk:
        yield zk


# -- acquiring ----------------------------------------------------------------------------------------


@pytest.mark.parametrize("mistake", ["false", 5])
@pytest.mark.parametrize("other", [{}, {"blocking": True, "wait": True}, {"blocking": False, "wait": False}])
@pytest.mark.parametrize("name", ["blocking", "wait"])
def test_a_mistaken_flag_is_refused(zk, name, other, mistake):
    limiter = blocking.RateLimiter(zk, "/b", 1, 1)
    for recipe in (Lock(zk, "/a"), limiter, blocking.MultiRateLimiter(limiter)):
        with pytest.raises(TypeError, match=f"{name} must be True or False"):
            recipe.acquire(**other | {name: mistake})


HELD: dict[str, tuple[Callable[[Client], Any], str]] = {
    "lock": (lambda zk: Lock(zk, "/a"), "acquire"),
    "reader": (lambda zk: blocking.ReadWriteLock(zk, "/a").read, "acquire"),
    "writer": (lambda zk: blocking.ReadWriteLock(zk, "/a").write, "acquire"),
    "semaphore": (lambda zk: blocking.Semaphore(zk, "/a", 1), "acquire"),
    "election": (lambda zk: blocking.Election(zk, "/a"), "lead"),
    "double barrier": (lambda zk: blocking.DoubleBarrier(zk, "/a", 1, layout=blocking.KAZOO), "enter"),
    "cyclic barrier": (lambda zk: blocking.CyclicBarrier(zk, "/a", 1), "enter"),
}


@pytest.mark.sampled
@pytest.mark.parametrize("name", HELD)
def test_a_grant_is_held_until_it_is_released(world: World, zk: Client, name: str) -> None:
    make, acquire = HELD[name]
    recipe = make(zk)
    for release in (recipe.release, None):
        grant = getattr(recipe, acquire)()
        assert grant
        grant.ensure()
        assert zk.exists(grant.path)
        (release or grant.release)()
        assert zk.exists(grant.path) is None
        with pytest.raises(blocking.GrantLost, match="its block has ended"):
            grant.ensure()
    with getattr(recipe, acquire)() as grant:
        assert isinstance(grant, blocking.BarrierMember if name == "cyclic barrier" else Grant)
        assert zk.exists(grant.path)
    assert zk.exists(grant.path) is None


def test_the_sides_of_a_read_write_lock_are_released_separately(world: World, zk: Client) -> None:
    both = blocking.ReadWriteLock(zk, "/a")
    writing = both.write.acquire()
    reading = both.downgrade(writing)
    assert [contender.path for contender in both.contenders()] == [reading.path]
    both.release()
    both.write.release()
    assert both.contenders() == []


def test_several_locks_are_held_and_released_together(world: World, zk: Client) -> None:
    several, heard = blocking.MultiLock(Lock(zk, "/b"), Lock(zk, "/a")), queue.SimpleQueue[Grant]()
    for release in (several.release, None):
        grants = several.acquire(timeout=0)
        assert [zk.exists(grant.path) is not None for grant in grants] == [True, True]
        (release or grants.release)()
        assert [zk.exists(grant.path) for grant in grants] == [None, None]
    with Lock(zk, "/b"):
        assert not blocking.MultiLock(Lock(zk, "/b"), Lock(zk, "/a")).acquire(wait=False)
        assert zk.children("/a") == []
    with pytest.raises(LockLost), several.acquire(on_lost=heard.put) as grants:  # noqa: PT012  # a block
        zk.delete(grants[1].path)
        assert heard.get(timeout=WAIT_SECONDS) == grants[1]
    assert heard.empty()


@pytest.mark.parametrize(
    ("default", "options", "error"),
    [
        (None, {}, trio.WouldBlock),
        (0, {}, trio.WouldBlock),
        (5, {}, trio.WouldBlock),
        (None, {"timeout": 5}, trio.WouldBlock),
        (None, {"timeout": 0}, blocking.TooSlowError),
    ],
)
def test_a_call_that_must_not_wait_returns_a_falsy_value(zk, default, options, error):
    lock = Lock(zk, "/a", timeout=default)
    with Lock(zk, "/a"):
        for keyword in ("wait", "blocking"):
            nothing = lock.acquire(**options, **{keyword: False})
            assert not nothing
            for use in (nothing.__enter__, lambda nothing=nothing: nothing.token):
                with pytest.raises(error, match="/a is not free"):
                    use()
        with pytest.raises(RuntimeError, match="this thread does not hold it"):
            lock.release()
    assert zk.children("/a") == []


def error_of(world: World, call: Callable[[], object]) -> BaseException | None:
    """Advance the time until `call` has ended in another thread, and return its exception."""
    with ThreadPoolExecutor(1) as pool:
        future = pool.submit(call)
        world.pass_time_until(future.done)
        return future.exception()


WAITING: dict[str, Callable[[Client], Callable[..., object]]] = {
    "lock": lambda zk: Lock(zk, "/a").acquire,
    "reader": lambda zk: blocking.ReadWriteLock(zk, "/a").read.acquire,
    "writer": lambda zk: blocking.ReadWriteLock(zk, "/a").write.acquire,
    "several": lambda zk: blocking.MultiLock(Lock(zk, "/a"), Lock(zk, "/0")).acquire,
    "contender queue": lambda zk: blocking.ContenderQueue(zk, "/a").acquire,
    "semaphore": lambda zk: blocking.Semaphore(zk, "/permits", 1).acquire,
    "election": lambda zk: blocking.Election(zk, "/a").lead,
    "double barrier": lambda zk: blocking.DoubleBarrier(zk, "/b", 2, layout=blocking.KAZOO).enter,
    "cyclic barrier": lambda zk: blocking.CyclicBarrier(zk, "/b", 2).enter,
}


@pytest.mark.parametrize("timeout", [0, 0.2])
@pytest.mark.parametrize("name", WAITING)
def test_a_timeout_raises(world, zk, name, timeout):
    with Lock(zk, "/a"), blocking.Semaphore(zk, "/permits", 1):
        held = set(zk.ephemerals())
        error = error_of(world, partial(WAITING[name](zk), timeout=timeout))
        assert isinstance(error, blocking.TooSlowError)
        assert set(zk.ephemerals()) == held


@pytest.mark.parametrize(
    ("default", "args", "error", "message"),
    [
        (0, (), trio.WouldBlock, "/a is not free"),
        (0.2, (), blocking.TooSlowError, "/a was not granted within 0.2 s: held by session 0x"),
        (None, (True, 0), blocking.TooSlowError, "/a is not free"),
        (None, (True, 0.2), blocking.TooSlowError, "/a was not granted within 0.2 s: held by session 0x"),
    ],
)
def test_a_default_or_positional_timeout_raises(world, zk, default, args, error, message):
    with Lock(zk, "/a"):
        raised = error_of(world, partial(Lock(zk, "/a", timeout=default).acquire, *args))
    assert isinstance(raised, error)
    assert message in str(raised)


def test_a_timeout_in_an_outage_raises_even_if_the_call_must_not_wait(world, zk):
    world.portal.call(world.server.kill)
    error = error_of(world, partial(Lock(zk, "/a").acquire, wait=False, timeout=0.2))
    assert isinstance(error, blocking.TooSlowError)


def test_a_condition_does_not_continue_without_its_lock(world, zk):
    condition = threading.Condition(Lock(zk, "/a", timeout=0))

    def take_over() -> Grant:
        grant = Lock(zk, "/a").acquire()
        condition.notify()
        return grant

    assert condition.acquire()
    assert not condition.wait(0)
    with ThreadPoolExecutor(1) as pool:
        rival = pool.submit(take_over)
        with pytest.raises(trio.WouldBlock):
            condition.wait(WAIT_SECONDS)
        rival.result(WAIT_SECONDS).release()


def test_a_timeout_of_zero_acquires_a_free_lock(world: World, zk: Client) -> None:
    lock = Lock(zk, "/a")
    assert lock.acquire(timeout=0)
    lock.release()


def test_a_result_that_is_never_tested_causes_a_warning(world: World, zk: Client) -> None:
    with (
        Lock(zk, "/a"),
        pytest.warns(RuntimeWarning, match="did not acquire anything") as warned,
    ):
        Lock(zk, "/a").acquire(wait=False)
    assert [warning.filename for warning in warned] == [__file__]


@pytest.mark.parametrize("name", ["lock", "semaphore"])
def test_acquire_takes_the_arguments_of_threading(world: World, zk: Client, name: str) -> None:
    recipe = HELD[name][0](zk)
    with pytest.raises(ValueError, match="non-negative"):
        recipe.acquire(timeout=-2)
    for arguments in ((False,), (True, -1), (True, 5)):
        assert recipe.acquire(*arguments)
        other = HELD[name][0](zk)
        assert not other.acquire(False)
        assert not other.acquire(blocking=False)
        with pytest.raises(trio.WouldBlock), other.acquire(False):
            pytest.fail("the block ran without the lock")
        recipe.release()
    assert recipe.acquire(timeout=-1)
    recipe.release()
    assert recipe.contenders() == []


def call_with_defaults(method: Callable[..., Any], **kwargs: Any) -> Any:
    """Pass every default explicitly, as a decorator that preserves the signature does."""
    bound = inspect.signature(method).bind(**kwargs)
    bound.apply_defaults()
    return method(*bound.args, **bound.kwargs)


@pytest.mark.parametrize("name", ["lock", "semaphore"])
def test_acquire_accepts_the_defaults_of_its_signature(world: World, zk: Client, name: str) -> None:
    recipe = HELD[name][0](zk)
    with call_with_defaults(recipe.acquire):
        for keyword in ("blocking", "wait"):
            result = call_with_defaults(HELD[name][0](zk).acquire, **{keyword: False})
            with pytest.raises(trio.WouldBlock), result:
                pytest.fail("the block ran without the lock")


@pytest.mark.parametrize("wrap", [lambda limiter: limiter, blocking.MultiRateLimiter], ids=["one", "multi"])
def test_a_rate_limiter_accepts_the_defaults_of_its_signature(world: World, zk: Client, wrap: Any) -> None:
    limiter = wrap(blocking.RateLimiter(zk, "/a", 1, 3600))
    assert call_with_defaults(limiter.acquire)
    for keyword in ("blocking", "wait"):
        with pytest.raises(trio.WouldBlock):
            call_with_defaults(limiter.acquire, **{keyword: False})


@pytest.mark.slow
def test_threads_hold_a_lock_one_at_a_time(world: World, zk: Client) -> None:
    lock, inside = Lock(zk, "/a"), []

    def work(number: int) -> None:
        assert lock.acquire()
        try:
            inside.append(number)
            assert inside == [number]
            inside.remove(number)
        finally:
            lock.release()

    with ThreadPoolExecutor(8) as pool:
        assert len(list(pool.map(work, range(40)))) == 40
    assert zk.children("/a") == []


# -- releasing ----------------------------------------------------------------------------------------


def test_a_thread_releases_only_its_own_grants(
    world: World, zk: Client, in_thread: InThread, caplog: pytest.LogCaptureFixture
) -> None:
    permits = blocking.Semaphore(zk, "/a", 3)
    others: list[Grant] = []
    mine = [permits.acquire(), permits.acquire()]
    join(in_thread(lambda: others.append(permits.acquire())))
    permits.release()
    assert [contender.path for contender in permits.holders()] == [mine[0].path, others[0].path]
    permits.release()
    with pytest.raises(RuntimeError, match=r"cannot release <Semaphore /a>: .* released from any"):
        permits.release()
    with caplog.at_level(logging.WARNING, "coord.bridge"):
        assert permits.acquire()
    assert "exited without calling release()" in caplog.text
    permits.release()
    others[0].release()
    with pytest.raises(RuntimeError, match="cannot be released"):
        others[0].release()
    assert permits.holders() == ()


def test_a_grant_can_be_entered_only_once(world: World, zk: Client) -> None:
    lock = Lock(zk, "/a")
    with lock.acquire(timeout=5) as grant:
        for enter in (grant.__enter__, lock.acquire):
            with pytest.raises(
                RuntimeError, match=r"can be entered only once|already holds or is waiting for"
            ):
                enter()
        lock.release()  # before the end of the block
        assert zk.children("/a") == []
    with lock as grant, pytest.raises(RuntimeError, match="its `with` block will release it"):
        grant.release()


def test_a_lost_grant_is_not_entered(world: World, zk: Client) -> None:
    lock = Lock(zk, "/a")
    grant = lock.acquire()
    zk.delete(grant.path)
    assert grant.wait_lost()
    with pytest.raises(LockLost), grant:
        pytest.fail("entered")
    with lock.acquire(on_loss="move_on"):
        pass


def test_what_another_thread_releases_is_waited_for(world: World, zk: Client, in_thread: InThread) -> None:
    """A thread that hands its lock to another one does not wait for itself when it wants the next one."""
    handed_over = Lock(zk, "/a").acquire()

    def release() -> None:
        with zk.watch_children("/a") as states:
            for names in states:
                if len(names or ()) == 2:
                    break
        handed_over.release()

    other = in_thread(release)
    try:
        with Lock(zk, "/a"), pytest.raises(RuntimeError, match="already holds or is waiting for"):
            Lock(zk, "/a").acquire()
    finally:
        join(other)


@pytest.mark.parametrize("worker_enters", [False, True])
def test_a_producer_waits_for_the_permits_that_it_has_passed_to_workers(
    zk: Client, in_thread: InThread, caplog: pytest.LogCaptureFixture, worker_enters: bool
) -> None:
    permits, started = blocking.Semaphore(zk, "/a", 1), threading.Semaphore(0)

    def work(permit: Grant) -> None:
        with permit if worker_enters else nullcontext():
            started.release()
            wait_until(permits.contenders)  # the producer is waiting
        if not worker_enters:
            permit.release()

    permit = permits.acquire()
    for _ in range(3):
        worker = in_thread(partial(work, permit))
        assert started.acquire(timeout=WAIT_SECONDS)
        permit = permits.acquire()
        join(worker)
    permit.release()
    assert caplog.text.count("will never be granted unless another thread releases it") == (not worker_enters)


def test_release_raises_the_loss(world: World, zk: Client) -> None:
    lock, mine = Lock(zk, "/a"), ValueError("mine")

    def work() -> None:
        grant = lock.acquire()
        zk.delete(grant.path)
        assert grant.wait_lost()

    work()
    with pytest.raises(LockLost):
        lock.release()
    with pytest.raises(ValueError, match="mine") as caught:  # noqa: PT012  # the original error propagates
        try:
            work()
            raise mine
        finally:
            lock.release()
    assert "lost" in caught.value.__notes__[0]
    try:
        raise mine
    except ValueError:  # an exception that was handled before does not matter
        work()
        with pytest.raises(LockLost):
            lock.release()
    assert lock.contenders() == []


# -- grants that are never released -------------------------------------------------------------------


def test_a_grant_that_is_no_longer_referenced_stays_held(world: World, zk: Client) -> None:
    with connect(world.hosts) as other:
        with pytest.warns(ResourceWarning, match="stays held until its client is closed") as warned:
            assert Lock(other, "/a").acquire()
        assert [warning.filename for warning in warned] == [__file__]
        assert not Lock(zk, "/a").acquire(wait=False)
    assert Lock(zk, "/a").acquire(wait=False).release() is None
    with zk.watch_children("/a") as states:
        assert next(states) == ()
    assert len(world.portal.call_sync(list, world.portal.blocks)) == 2  # the server's block, and a client's


# -- listeners ----------------------------------------------------------------------------------------


def test_on_lost_is_called_once(world: World, zk: Client) -> None:
    heard: list[tuple[Grant, threading.Thread]] = []
    warned = threading.Event()

    def on_lost(grant: Grant) -> None:
        zk.get("/")  # it may wait, because it runs in its own thread
        heard.append((grant, threading.current_thread()))
        warned.set()

    lock = Lock(zk, "/a")
    lock.acquire(on_lost=on_lost)
    lock.release()  # a release is no loss
    grant = lock.acquire(on_lost=on_lost)
    zk.delete(grant.path)
    assert warned.wait(WAIT_SECONDS)
    with pytest.raises(LockLost):
        lock.release()
    assert [one for one, _ in heard] == [grant]
    assert heard[0][0].lost
    assert heard[0][1] is not threading.current_thread()


def test_on_lost_works_for_a_block_too(world: World, zk: Client) -> None:
    lost = threading.Event()
    with pytest.raises(LockLost), Lock(zk, "/a").acquire(on_lost=lambda grant: lost.set()):  # noqa: PT012  # a block
        world.lose_server()
        assert lost.wait(WAIT_SECONDS)


async def coroutine(grant: Grant) -> None: ...


@pytest.mark.parametrize("listener", [threading.Event().set, coroutine, "print"])
def test_an_on_lost_that_cannot_be_called_is_refused_at_once(world: World, zk: Client, listener: Any) -> None:
    with pytest.raises(TypeError, match="on_lost must"):
        Lock(zk, "/a").acquire(on_lost=listener)
    assert zk.exists("/a") is None


def test_a_zero_timeout_asks_once_whether_a_release_was_requested():
    with server_in_thread() as server, blocking.connect(server.connect_string, timeout=30) as zk:
        lock = blocking.Lock(zk, "/job")
        with lock as grant:
            with pytest.raises(TimeoutError):
                grant.wait_revoked(timeout=0)
            lock.request_release()
            grant.wait_revoked(timeout=0)
