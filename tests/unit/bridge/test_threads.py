"""Tests `coord.blocking`: lost locks, user callbacks, timeouts and errors."""

from __future__ import annotations

import inspect
import logging
import re
import threading
import time
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from typing import Any

import pytest
import trio

import coord
import recipes
from coord import aio, blocking
from coord.blocking import Client, Grant, Lock, LockLost, connect, fail_after, move_on_after
from coord.bridge.thread_side import call, wrap_context_manager
from tests.support.waiting import WAIT_SECONDS, wait_until
from tests.unit.bridge.test_fast_path import busy_trio_thread
from tests.unit.bridge.world import World, join

InThread = Callable[[Callable[[], object]], threading.Thread]


@pytest.fixture
def zk(world: World) -> Any:
    with connect(world.hosts) as zk:
        yield zk


# -- losses -------------------------------------------------------------------------------------------


def test_a_loss_shows_at_once_and_is_raised_at_the_end(world: World, zk: Client) -> None:
    seen: list[str] = []
    with pytest.raises(LockLost) as caught, Lock(zk, "/lock") as grant:  # noqa: PT012  # a block is tested
        assert not grant.lost
        world.lose_server()
        assert grant.lost
        assert grant.wait_lost()
        with pytest.raises(LockLost):
            grant.ensure()
        seen.append("the body ran on")
    assert seen
    assert caught.value.__cause__ is None


def test_a_session_that_the_server_has_expired_loses_its_locks(world: World, zk: Client) -> None:
    with pytest.raises(LockLost, match="expired"), Lock(zk, "/lock") as grant:  # noqa: PT012  # a block is tested
        world.expire(zk)
        assert grant.wait_lost()
        with pytest.raises(LockLost, match="expired"):
            grant.ensure()
    assert zk.children("/lock") == []
    with Lock(zk, "/lock") as again:
        assert again.token > grant.token
    assert zk.session.generation == 2


def test_the_bodys_own_exception_takes_precedence_over_the_loss(world: World, zk: Client) -> None:
    mine = ValueError("mine")
    with pytest.raises(ValueError) as caught, Lock(zk, "/lock"):  # noqa: PT012  # a block is tested
        world.lose_server()
        raise mine
    assert caught.value is mine


def test_with_move_on_a_loss_raises_nothing(world: World, zk: Client) -> None:
    with Lock(zk, "/lock").acquire(on_loss="move_on") as grant:
        world.lose_server()
    assert grant.lost


def test_wait_lost_returns_at_the_loss(world: World, zk: Client, in_thread: InThread) -> None:
    heard = []
    with pytest.raises(LockLost), Lock(zk, "/lock") as grant:  # noqa: PT012  # a block is tested
        assert not grant.wait_lost(timeout=0)
        waiting = in_thread(lambda: heard.append(grant.wait_lost()))
        world.lose_server()
        join(waiting)
    assert heard == [True]


def test_nothing_is_released_while_the_body_runs(world: World, zk: Client, in_thread: InThread) -> None:
    inside, grant_was_lost, leave = threading.Event(), threading.Event(), threading.Event()

    def body() -> None:
        with pytest.raises(LockLost), Lock(zk, "/lock") as grant:  # noqa: PT012  # a block is tested
            inside.set()
            assert grant.wait_lost()
            grant_was_lost.set()
            wait_until(leave.is_set)

    with connect(world.hosts) as other:
        thread = in_thread(body)
        wait_until(inside.is_set)
        session_id = zk.session.id
        held = other.children("/lock")
        world.pass_time(9)  # longer than the guarantee, but shorter than the session
        assert grant_was_lost.wait(10)
        assert other.children("/lock") == held
        assert zk.session.id == session_id
        leave.set()
        join(thread)
        assert other.children("/lock") == []


def test_an_elected_function_ends_when_its_term_is_lost(
    world: World, zk: Client, in_thread: InThread
) -> None:
    ended = threading.Event()

    def lead(term: Grant) -> None:
        if ended.is_set():
            return
        world.portal.call(world.server.kill)
        world.pass_time(9)
        assert term.wait_lost()
        ended.set()
        with pytest.raises(blocking.LeadershipLost):
            term.ensure()

    def run() -> None:
        with pytest.raises(blocking.TooSlowError):
            blocking.Election(zk, "/lead").run(lead, pause=0, timeout=100)

    thread = in_thread(run)
    wait_until(ended.is_set)
    wait_until(lambda: world.pass_time(10) or not thread.is_alive())


def test_a_function_is_notified_when_its_caller_gives_up(
    world: World, zk: Client, in_thread: InThread
) -> None:
    began, told = threading.Event(), []

    def lead(term: Grant) -> None:
        began.set()
        told.append(term.wait_lost())
        told.append(term.lost)
        with pytest.raises(blocking.LeadershipLost, match="was asked to stop"):
            term.ensure()

    def run() -> None:
        with pytest.raises(TimeoutError):
            blocking.Election(zk, "/lead").run(lead, timeout=5)

    thread = in_thread(run)
    wait_until(began.is_set)
    world.pass_time(5)
    join(thread)
    assert told == [True, True]
    assert zk.children("/lead") == []


WAITS: dict[str, Callable[[Client], object]] = {
    "call": lambda zk: blocking.Barrier(zk, "/gate").wait(),
    "block": lambda zk: Lock(zk, "/other").__enter__(),
    "iterator": lambda zk: list(zk.watch_data("/gate")),
    "function": lambda zk: blocking.Election(zk, "/inner").run(lambda term: list(zk.watch_data("/gate"))),
}


@pytest.mark.sampled
@pytest.mark.parametrize("wait", WAITS.values(), ids=WAITS)
@pytest.mark.parametrize("is_lost", [False, True])
def test_a_call_inside_a_function_is_cancelled_when_that_has_to_stop(
    world: World, zk: Client, in_thread: InThread, wait: Callable[[Client], object], is_lost: bool
) -> None:
    began = threading.Event()
    steps: list[bool] = []

    def lead(term: Grant) -> None:
        began.set()
        if steps:
            return
        try:
            wait(zk)
        finally:  # it is notified only once, and can clean up
            steps.append(other.exists("/gate") is not None)

    def run() -> None:
        if is_lost:
            blocking.Election(zk, "/lead").run(lead, pause=0)
        else:
            with pytest.raises(TimeoutError):
                blocking.Election(zk, "/lead").run(lead, timeout=5)

    with connect(world.hosts) as other, Lock(other, "/other"):
        blocking.Barrier(other, "/gate").close()
        thread = in_thread(run)
        wait_until(began.is_set)
        if is_lost:
            world.expire(zk)
        else:
            world.pass_time(5)
            world.pass_time_until(lambda: bool(steps))  # the grace period
        thread.join(10)
        assert steps == [True]
        zk.janitor.idle()
        assert len(other.children("/other")) == 1
        assert other.children("/lead") == []


@pytest.mark.slow
def test_a_function_whose_call_succeeded_is_notified_by_the_next_one(
    world: World, zk: Client, in_thread: InThread
) -> None:
    began, proceed = threading.Event(), trio.Event()
    steps: list[str] = []
    callbacks = []

    async def uncancellable() -> str:
        began.set()
        with trio.CancelScope(shield=True):
            await proceed.wait()
        return "came through"

    def lead(term: Grant) -> None:
        callbacks.append(term._callback)
        steps.append(call(world.portal, uncancellable))
        list(zk.watch_data("/lead"))

    def run() -> None:
        with pytest.raises(TimeoutError):
            blocking.Election(zk, "/lead").run(lead, timeout=5)

    thread = in_thread(run)
    wait_until(began.is_set)
    world.pass_time(5)
    world.pass_time_until(lambda: callbacks[0].cancelled_call is not None)  # the grace period
    world.portal.call_sync(proceed.set)
    world.pass_time_until(lambda: callbacks[0]._period.is_notified)  # the next call starts the shared period
    join(thread)
    assert steps == ["came through"]


@pytest.mark.parametrize("switched_off", [False, True])
def test_a_warning_names_a_function_that_does_not_stop(
    world: World,
    zk: Client,
    in_thread: InThread,
    caplog: pytest.LogCaptureFixture,
    monkeypatch: pytest.MonkeyPatch,
    switched_off: bool,
) -> None:
    """Also if the program has switched off all loggers, as `logging.config.dictConfig` does."""
    monkeypatch.setattr(logging.getLogger("coord.bridge"), "disabled", switched_off)
    began, proceed = threading.Event(), threading.Event()

    def tidy_up(term: Grant) -> None:
        began.set()
        proceed.wait(WAIT_SECONDS)

    def run() -> None:
        with pytest.raises(TimeoutError):
            blocking.Election(zk, "/lead").run(tidy_up, timeout=5)

    thread = in_thread(run)
    wait_until(began.is_set)
    world.pass_time(5)
    wait_until(lambda: world.pass_time(1) or "tidy_up to return (10 s" in caplog.text)
    proceed.set()
    join(thread)


def test_a_leader_can_finish_what_it_has_begun(world: World, zk: Client, in_thread: InThread) -> None:
    """`verify` and `ensure` raise in a leader that has to stop, whether or not it has checked `lost`. With
    `even_if_ending`, they do not raise while it is still the leader."""
    began, told = threading.Event(), threading.Event()

    def lead(term: Grant) -> None:
        began.set()
        for check in (term.verify, term.ensure):
            check(even_if_ending=True)
        told.wait(WAIT_SECONDS)
        for _ in range(2):
            for check in (term.verify, term.ensure):
                with pytest.raises(blocking.LeadershipLost, match="was asked to stop"):
                    check()
                check(even_if_ending=True)
            assert term.lost
        zk.set("/lead", b"finished")
        zk.delete(term.path)
        for check in (term.verify, term.ensure):
            with pytest.raises(blocking.LeadershipLost, match="its znode is gone"):
                check(even_if_ending=True)

    def run() -> None:
        with pytest.raises(TimeoutError):
            blocking.Election(zk, "/lead").run(lead, timeout=5)

    thread = in_thread(run)
    wait_until(began.is_set)
    world.pass_time(5)
    told.set()
    join(thread)
    assert zk.get("/lead")[0] == b"finished"


@pytest.mark.parametrize("even_if_ending", [False, True])
def test_verify_does_not_outlast_the_leadership(
    world: World, zk: Client, in_thread: InThread, even_if_ending: bool
) -> None:
    """Without a server there is no answer, and then no term."""
    began, results = threading.Event(), list[str]()

    def lead(term: Grant) -> None:
        world.portal.call(world.server.kill)
        began.set()
        try:
            term.verify(even_if_ending=even_if_ending)
        except blocking.LeadershipLost as error:
            results.append(str(error))
            raise

    def run() -> None:
        with pytest.raises(TimeoutError):
            blocking.Election(zk, "/lead").run(lead, timeout=600)

    thread = in_thread(run)
    wait_until(began.is_set)
    wait_until(lambda: world.pass_time(1) or results)
    world.pass_time(600)
    join(thread)
    assert "has not acknowledged the session for too long" in results[0]


def test_a_function_that_has_been_notified_can_take_its_time(
    world: World, zk: Client, in_thread: InThread
) -> None:
    began, steps = threading.Event(), []

    def lead(term: Grant) -> None:
        began.set()
        wait_until(lambda: term.lost)
        steps.append(zk.exists("/") is not None)

    def run() -> None:
        with pytest.raises(TimeoutError):
            blocking.Election(zk, "/lead").run(lead, timeout=5)

    thread = in_thread(run)
    wait_until(began.is_set)
    world.pass_time(5)
    thread.join(10)
    assert steps == [True]


def _fails_ensure(term: Grant) -> bool:
    try:
        term.ensure()
    except blocking.LeadershipLost:
        return True
    return False


CHECKS: dict[str, Callable[[Grant], bool]] = {
    "lost": lambda term: wait_until(lambda: term.lost),
    "wait_lost": lambda term: term.wait_lost(),
    "ensure": lambda term: wait_until(lambda: _fails_ensure(term)),
}


def _stop_while_another_thread_checks(
    world: World, zk: Client, in_thread: InThread, check: Callable[[Grant], bool], then: Callable[[], object]
) -> threading.Thread:
    """Stop a function that calls `then` after another thread has seen the request. Return its caller."""
    began = threading.Event()

    def lead(term: Grant) -> None:
        began.set()
        with ThreadPoolExecutor(1) as executor:
            assert executor.submit(check, term).result()
        then()

    def run() -> None:
        with pytest.raises(TimeoutError):
            blocking.Election(zk, "/lead").run(lead, timeout=5)

    thread = in_thread(run)
    wait_until(began.is_set)
    world.pass_time(5)
    return thread


def _poll_forever(zk: Client) -> None:
    while True:
        zk.exists("/gate")
        time.sleep(0.05)  # virtual time passes only while the trio thread is idle


@pytest.mark.sampled
@pytest.mark.parametrize("check", CHECKS.values(), ids=CHECKS)
@pytest.mark.parametrize("wait", [WAITS["call"], _poll_forever], ids=["one long call", "many short calls"])
def test_a_check_in_another_thread_does_not_keep_a_function_from_stopping(
    world: World,
    zk: Client,
    in_thread: InThread,
    check: Callable[[Grant], bool],
    wait: Callable[[Client], object],
) -> None:
    """The other thread may serve a health check, and tell the function nothing."""
    blocking.Barrier(zk, "/gate").close()
    thread = _stop_while_another_thread_checks(world, zk, in_thread, check, lambda: wait(zk))
    world.pass_time_until(lambda: not thread.is_alive())
    assert zk.children("/lead") == []


def test_a_function_whose_worker_has_seen_the_loss_can_clean_up(
    world: World, zk: Client, in_thread: InThread
) -> None:
    def clean_up() -> None:
        zk.create("/first")
        world.pass_time(5)
        zk.create("/second")

    join(_stop_while_another_thread_checks(world, zk, in_thread, CHECKS["lost"], clean_up))
    assert zk.exists("/second") is not None


# -- timeouts -----------------------------------------------------------------------------------------


def test_a_call_has_a_timeout(world: World, zk: Client) -> None:
    world.portal.call(world.server.kill)
    for attempt in (lambda: zk.get("/a", timeout=0), lambda: zk.children("/", timeout=0.0)):
        with pytest.raises(TimeoutError) as caught:
            attempt()
        assert isinstance(caught.value, trio.TooSlowError)
    wait_until(lambda: world.pass_time(1) or zk.session.outage)
    reason = rf"timed out after 0 s: get \(no connection to {world.hosts}: .*refused\)"
    with pytest.raises(TimeoutError, match=reason):
        zk.get("/a", timeout=0)


def test_a_block_bounds_all_calls_of_its_own_thread(world: World, zk: Client, in_thread: InThread) -> None:
    with Lock(zk, "/lock"):

        def wait() -> None:
            message = "timed out after 5 s: <Lock /lock>"
            with pytest.raises(blocking.TooSlowError, match=message), fail_after(5), Lock(zk, "/lock"):
                raise AssertionError

        def look() -> None:
            with move_on_after(5) as outer, fail_after(50):
                for _ in zk.watch_data("/a"):
                    waiting.set()
            assert outer.cancelled_caught

        waiting = threading.Event()
        threads = [in_thread(wait), in_thread(look)]
        wait_until(waiting.is_set)
        wait_until(lambda: len(zk.children("/lock")) == 2)
        world.pass_time(5)
        for thread in threads:
            join(thread)
        zk.janitor.idle()
        assert len(zk.children("/lock")) == 1
    assert zk.get("/lock")  # the deadlines belong to other threads


def test_a_deadline_that_has_passed_ends_the_next_call(world: World, zk: Client) -> None:
    reached = []
    with move_on_after(0) as scope:
        reached.append(1)
        zk.get("/")
        reached.append(2)
    assert scope.cancelled_caught
    assert reached == [1]
    with move_on_after(1) as scope:
        zk.get("/")
    assert not scope.cancelled_caught


def test_a_function_can_have_a_deadline_of_its_own(world: World, zk: Client) -> None:
    """It ends only that block: the function does not have to stop."""

    def lead(term: Grant) -> tuple[bool, bool]:
        with move_on_after(0) as call:
            zk.get("/")
        with move_on_after(0) as block, Lock(zk, "/lock"):
            raise AssertionError
        assert zk.exists(term.path)
        return call.cancelled_caught, block.cancelled_caught

    assert blocking.Election(zk, "/lead").run(lead) == (True, True)


def test_a_deadline_inside_a_transaction_cancels_it(world: World, zk: Client) -> None:
    with move_on_after(0), zk.transaction() as transaction:
        transaction.create("/a")
        zk.get("/")
    assert zk.exists("/a") is None


def test_a_grant_that_comes_too_late_is_released(world: World) -> None:
    ends: list[str] = []

    @asynccontextmanager
    async def late() -> AsyncIterator[None]:
        world.pass_time(10)  # there was no moment at which it could be cancelled
        try:
            yield
        finally:
            ends.append("left")

    with pytest.raises(blocking.TooSlowError), fail_after(5), wrap_context_manager(world.portal, late):
        raise AssertionError
    assert ends == ["left"]


def test_timeouts_of_recipes_are_timeout_errors(world: World, zk: Client, in_thread: InThread) -> None:
    with Lock(zk, "/lock"):

        def wait() -> None:
            with pytest.raises(TimeoutError), Lock(zk, "/lock").acquire(timeout=5):
                raise AssertionError

        thread = in_thread(wait)
        wait_until(lambda: len(zk.children("/lock")) == 2)
        world.pass_time(5)
        join(thread)


@pytest.mark.parametrize("seconds", [-1, float("nan")])
def test_invalid_timeouts_are_refused(seconds: float) -> None:
    with pytest.raises(ValueError, match="at least 0 seconds"):
        fail_after(seconds)


# -- errors -------------------------------------------------------------------------------------------


@pytest.mark.parametrize("error", [StopIteration(1), GeneratorExit(), SystemExit(3), KeyboardInterrupt()])
def test_exceptions_of_the_body_are_raised_as_they_are(
    world: World, zk: Client, error: BaseException
) -> None:
    with pytest.raises(type(error)) as caught, Lock(zk, "/lock"):
        raise error
    assert caught.value is error
    assert zk.children("/lock") == []


def test_a_client_must_be_entered_before_it_is_used(world: World) -> None:
    zk = connect(world.hosts)
    with pytest.raises(RuntimeError, match="not connected yet"):
        zk.get("/")
    with pytest.raises(RuntimeError, match="not connected yet"):
        Lock(zk, "/lock")


def test_a_client_cannot_be_used_after_its_block(world: World) -> None:
    with connect(world.hosts) as zk:
        lock = Lock(zk, "/lock")
    for use in (lambda: zk.get("/"), lambda: lock.contenders(), lambda: lock.__enter__()):
        with pytest.raises(blocking.ClientClosed):
            use()


def test_a_client_without_a_block_can_be_started_and_closed(world: World) -> None:
    zk = connect(world.hosts).start()
    zk.create("/me", b"", ephemeral=True)
    zk.close()
    zk.close()
    with pytest.raises(ValueError, match="mine"), connect(world.hosts) as other:  # noqa: PT012  # a block
        other.close()
        raise ValueError("mine")
    with connect(world.hosts) as other:
        assert other.exists("/me") is None


def construct(cls: Callable[..., object], *args: object) -> object:
    """Call `cls` with arguments that a type checker would reject."""
    return cls(*args)


@pytest.mark.parametrize(
    ("make", "message"),
    [
        (lambda zk: construct(Lock, None, "/lock"), r"requires a client from coord\.blocking"),
        (lambda zk: construct(Lock, "localhost", "/lock"), r"requires a client from coord\.blocking"),
        (lambda zk: construct(aio.Lock, zk, "/lock"), r"cannot be used with coord\.aio.* two clients"),
        (lambda zk: construct(Lock, zk), "path"),
        (lambda zk: zk.get(), "path"),
        (lambda zk: zk.get("/", nonsense=1), "nonsense"),
        (lambda zk: zk.get("/", timeout="soon"), "str"),
    ],
)
def test_wrong_arguments_raise_type_error(
    world: World, zk: Client, make: Callable[[Client], object], message: str
) -> None:
    with pytest.raises(TypeError, match=message):
        make(zk)
    assert zk.exists("/") is not None


def test_invalid_arguments_raise_the_errors_for_trio(world: World, zk: Client) -> None:
    with pytest.raises(coord.BadArguments):
        zk.get("no path")
    with pytest.raises(coord.BadArguments):
        connect("127.0.0.1:port")
    with pytest.raises(ValueError, match="limit"):
        blocking.Semaphore(zk, "/permits", 0)


def test_a_condition_must_not_wait(world: World, zk: Client) -> None:
    with pytest.raises(RuntimeError, match="blocks, so it is not allowed"):
        blocking.Counter(zk, "/hits").update(lambda value: value + len(zk.children("/")))


def test_an_exception_of_a_condition_goes_to_the_caller(world: World, zk: Client) -> None:
    boom = ValueError("boom")

    def fail(value: int) -> int:
        raise boom

    with pytest.raises(ValueError) as caught:
        blocking.Counter(zk, "/hits").update(fail)
    assert caught.value is boom


# -- threads ------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_threads_share_a_client_and_a_lock(world: World, zk: Client) -> None:
    lock, inside = Lock(zk, "/lock"), []

    def work(number: int) -> None:
        with lock:
            inside.append(number)
            assert len(inside) == 1
            inside.remove(number)

    with ThreadPoolExecutor(8) as pool:
        assert list(pool.map(work, range(40)))
    assert zk.children("/lock") == []


def test_a_thread_that_would_wait_for_itself_gets_an_error(world: World, zk: Client) -> None:
    lock = Lock(zk, "/lock")
    with lock, pytest.raises(RuntimeError, match="already holds or is waiting for"), lock:
        raise AssertionError
    with lock:
        pass


def test_leaving_a_loop_early_closes_its_watch(world: World, zk: Client) -> None:
    for _ in zk.watch_data("/a"):
        break
    wait_until(lambda: world.portal.call_sync(lambda: not zk._real._connector.watches.kinds("/a")))  # type: ignore[attr-defined]  # what is left behind is no public matter


def test_docstrings_are_those_for_threads() -> None:
    assert "trio" not in (Lock.acquire.__doc__ or "")
    assert "await" not in (Lock.__doc__ or "")
    assert recipes.Lock.__doc__ is not None
    assert Lock.__module__ == "coord.blocking"
    for method in (blocking.Election.run, blocking.Election.lead, blocking.Topics.watch):
        assert re.search("Await|Async", str(inspect.signature(method))) is None
    assert Lock.__name__ == "Lock"


def test_two_threads_may_close_a_client_at_the_same_time(world: World, in_thread: Any) -> None:
    zk = connect(world.hosts).start()
    with busy_trio_thread(world.portal):
        closing = [in_thread(zk.close) for _ in range(2)]
        wait_until(lambda: len(world.portal._inbox.pending) >= 2)
    for thread in closing:
        join(thread)
    with pytest.raises(coord.ClientClosed):
        zk.get("/")


def test_a_log_line_shows_an_object_without_the_trio_thread(world: World, zk: Client, in_thread: Any) -> None:
    """A handler formats it under its lock, for which the trio thread may be waiting."""
    shown: list[str] = []
    lock = Lock(zk, "/a")
    with lock as grant:
        things = lock, grant, zk.session, zk.session.state
        with busy_trio_thread(world.portal):
            join(in_thread(lambda: shown.extend(map(repr, things))))
            assert shown == [repr(proxy._real) for proxy in things]
