"""Tests `coord.aio`: lost locks, cancellation, user callbacks and multiple event loops."""

from __future__ import annotations

import asyncio
import gc
import sys
import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, suppress
from contextvars import ContextVar
from random import Random

import pytest

import coord
from coord import aio, blocking
from coord.aio import Client, Grant, Lock, LockLost
from coord.bridge import asyncio_cancel
from coord.testing import advance
from tests.support.waiting import WAIT_SECONDS, until, wait_until
from tests.unit.bridge.world import World, join

Body = Callable[[World, Client], Awaitable[None]]


def run_with_client(world: World, body: Body) -> None:
    async def main() -> None:
        async with asyncio.timeout(WAIT_SECONDS), aio.connect(world.hosts) as zk:
            await body(world, zk)

    asyncio.run(main())


async def in_thread(fn: Callable[..., object], *args: object) -> None:
    """Stop the server without blocking the event loop."""
    await asyncio.to_thread(fn, *args)


async def waiters(zk: Client, count: int) -> None:
    async with zk.watch_children("/lock") as states:
        async for names in states:
            if names is not None and len(names) == count:
                return


# -- losses -------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_a_blocked_event_loop_keeps_its_lock(world: World) -> None:
    async def body(world: World, zk: Client) -> None:
        session = zk.session.id
        async with Lock(zk, "/blocked") as grant:
            world.portal.call(advance, 5 * zk.session.timeout)  # the event loop is blocked meanwhile
            grant.ensure()
            await grant.verify()
        assert (zk.session.id, zk.session.generation) == (session, 1)

    run_with_client(world, body)


def test_the_body_is_cancelled_when_the_lock_is_lost(world: World) -> None:
    async def body(world: World, zk: Client) -> None:
        ends: list[BaseException] = []
        task = asyncio.current_task()
        assert task is not None
        with pytest.raises(LockLost):  # noqa: PT012  # a block is tested
            async with Lock(zk, "/lock") as grant:
                try:
                    await in_thread(world.lose_server)
                    await asyncio.sleep(100)
                except asyncio.CancelledError as error:
                    ends.append(error)
                    raise
        assert len(ends) == 1
        assert grant.lost
        assert task.cancelling() == 0
        await asyncio.sleep(0)  # no cancellation is left

    run_with_client(world, body)


def test_a_session_that_the_server_has_expired_loses_its_locks(world: World) -> None:
    async def body(world: World, zk: Client) -> None:
        with pytest.raises(LockLost, match="expired"):  # noqa: PT012  # a block is tested
            async with Lock(zk, "/lock") as grant:
                expiring = asyncio.create_task(in_thread(world.expire, zk))
                await asyncio.sleep(100)
        await expiring
        assert await zk.children("/lock") == []
        async with Lock(zk, "/lock") as again:
            assert again.token > grant.token
        assert zk.session.generation == 2

    run_with_client(world, body)


def test_a_body_that_does_not_wait_learns_of_the_loss_at_its_end(world: World) -> None:
    async def body(world: World, zk: Client) -> None:
        with pytest.raises(LockLost):  # noqa: PT012  # a block is tested
            async with Lock(zk, "/lock") as grant:
                world.lose_server()  # the event loop is blocked meanwhile
                assert grant.lost
                with pytest.raises(LockLost):
                    grant.ensure()
        task = asyncio.current_task()
        assert task is not None
        assert task.cancelling() == 0
        await asyncio.sleep(0)

    run_with_client(world, body)


def test_the_bodys_own_exception_takes_precedence(world: World) -> None:
    async def body(world: World, zk: Client) -> None:
        mine = ValueError("mine")
        with pytest.raises(ValueError) as caught:  # noqa: PT012  # a block is tested
            async with Lock(zk, "/lock"):
                try:
                    await in_thread(world.lose_server)
                    await asyncio.sleep(100)
                finally:
                    raise mine
        assert caught.value is mine

    run_with_client(world, body)


def test_with_move_on_a_loss_raises_nothing(world: World) -> None:
    async def body(world: World, zk: Client) -> None:
        async with Lock(zk, "/lock").acquire(on_loss="move_on") as grant:
            await in_thread(world.lose_server)
            await asyncio.sleep(100)
        assert grant.lost
        with zk.session.guard() as guard:
            await asyncio.sleep(100)
        assert guard.lost

    run_with_client(world, body)


async def swallow(times: int, seen: list[BaseException]) -> None:
    """Swallow a cancellation, as some libraries do, and `asyncio.wait_for` up to Python 3.11."""
    while True:
        try:
            await asyncio.sleep(100)
        except asyncio.CancelledError as error:
            seen.append(error)
            if len(seen) > times:
                raise


def test_a_body_that_swallows_a_cancellation_is_cancelled_again(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(asyncio_cancel, "PAUSE_SECONDS", 0.01)

    async def body(world: World, zk: Client) -> None:
        seen: list[BaseException] = []
        task = asyncio.current_task()
        assert task is not None
        with pytest.raises(LockLost):  # noqa: PT012  # a block is tested
            async with Lock(zk, "/lock"):
                losing = asyncio.create_task(in_thread(world.lose_server))
                await swallow(2, seen)
        assert len(seen) == 3
        assert task.cancelling() == 0
        await losing
        await asyncio.sleep(
            2 * asyncio_cancel.PAUSE_SECONDS
        )  # a timer that was left would fire before this one

    run_with_client(world, body)


Step = Callable[[asyncio.Queue[int]], Awaitable[None]]


async def careless(queue: asyncio.Queue[int]) -> None:
    with suppress(asyncio.CancelledError):
        await asyncio.sleep(0.001)


async def careless_at_a_queue(queue: asyncio.Queue[int]) -> None:
    with suppress(asyncio.CancelledError):
        await asyncio.Queue().get()


async def with_a_result_each_time(queue: asyncio.Queue[int]) -> None:
    """A result at the moment of the cancellation, which `wait_for` returns instead."""
    queue.put_nowait(1)
    await asyncio.wait_for(queue.get(), 1)


@pytest.mark.parametrize(
    ("step", "cancelled"),
    [
        *((careless, False), (careless, True)),
        *((careless_at_a_queue, False), (careless_at_a_queue, True)),
        pytest.param(
            with_a_result_each_time,
            False,
            marks=pytest.mark.skipif(
                sys.version_info >= (3, 12),
                reason="from Python 3.12 on, wait_for does not wait here, so nothing can cancel the task",
            ),
        ),
    ],
)
def test_a_body_that_swallows_every_cancellation_ends(
    world: World,
    monkeypatch: pytest.MonkeyPatch,
    step: Callable[[asyncio.Queue[int]], Awaitable[None]],
    cancelled: bool,
) -> None:
    monkeypatch.setattr(asyncio_cancel, "PAUSE_SECONDS", 0.01)

    async def body(world: World, zk: Client) -> None:
        async def hold() -> None:
            queue: asyncio.Queue[int] = asyncio.Queue()
            async with Lock(zk, "/lock") as grant:
                while not grant.lost:
                    await step(queue)
                if cancelled:
                    holding.cancel()
                while True:
                    await step(queue)

        holding = asyncio.create_task(hold())
        await waiters(zk, 1)
        await in_thread(world.lose_server)
        with pytest.raises(asyncio.CancelledError if cancelled else LockLost):
            await holding

    run_with_client(world, body)


def test_a_block_must_be_entered_in_the_task_of_its_body(world: World) -> None:
    async def body(world: World, zk: Client) -> None:
        async with AsyncExitStack() as stack:
            entering = asyncio.create_task(stack.enter_async_context(Lock(zk, "/lock")))
            with pytest.raises(RuntimeError, match=r"asyncio\.timeout"):
                await asyncio.wait_for(entering, 5)
            with pytest.raises(RuntimeError, match=r"asyncio\.timeout"):
                await asyncio.create_task(Lock(zk, "/lock").__aenter__())
            await stack.enter_async_context(Lock(zk, "/lock"))
            await waiters(zk, 1)
        assert await zk.children("/lock") == []

    run_with_client(world, body)


def test_a_cancellation_from_outside_passes(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(asyncio_cancel, "PAUSE_SECONDS", 1000)  # so the second cancellation is from outside

    async def body(world: World, zk: Client) -> None:
        seen: list[BaseException] = []

        async def hold() -> None:
            async with Lock(zk, "/lock"):
                await swallow(1, seen)

        holding = asyncio.create_task(hold())
        await waiters(zk, 1)
        await in_thread(world.lose_server)
        await until(lambda: seen)
        holding.cancel()
        with pytest.raises(asyncio.CancelledError):
            await holding
        assert holding.cancelling() == 1

    run_with_client(world, body)


def test_a_body_that_never_ends_is_reported(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(asyncio_cancel, "PAUSE_SECONDS", 0.001)

    async def body(world: World, zk: Client) -> None:
        told: list[dict[str, object]] = []
        asyncio.get_running_loop().set_exception_handler(lambda loop, context: told.append(context))
        with pytest.raises(LockLost):  # noqa: PT012  # a block is tested
            async with Lock(zk, "/lock"):
                losing = asyncio.create_task(in_thread(world.lose_server))
                while not told:
                    with suppress(BaseException):
                        await asyncio.sleep(0.001)
        await losing
        assert told == [{"message": told[0]["message"], "task": asyncio.current_task()}]
        assert "is still running" in str(told[0]["message"])

    run_with_client(world, body)


def test_a_task_group_inside_the_body_ends_with_it(world: World) -> None:
    async def body(world: World, zk: Client) -> None:
        cancelled = []

        async def work() -> None:
            try:
                await asyncio.sleep(100)
            except asyncio.CancelledError:
                cancelled.append(1)
                raise

        with pytest.raises(LockLost):  # noqa: PT012  # a block is tested
            async with Lock(zk, "/lock"), asyncio.TaskGroup() as group:
                group.create_task(work())
                group.create_task(work())
                await in_thread(world.lose_server)
        assert cancelled == [1, 1]

    run_with_client(world, body)


def test_a_task_group_around_the_block_gets_the_loss(world: World) -> None:
    async def body(world: World, zk: Client) -> None:
        async def hold() -> None:
            async with Lock(zk, "/lock"):
                await in_thread(world.lose_server)
                await asyncio.sleep(100)

        with pytest.raises(ExceptionGroup) as caught:  # noqa: PT012  # a block is tested
            async with asyncio.TaskGroup() as group:
                group.create_task(hold())
                group.create_task(asyncio.sleep(100))
        assert [type(error) for error in caught.value.exceptions] == [LockLost]

    run_with_client(world, body)


def test_two_locks_that_are_lost_together_raise_one_loss(world: World) -> None:
    async def body(world: World, zk: Client) -> None:
        with pytest.raises(LockLost):  # noqa: PT012  # a block is tested
            async with Lock(zk, "/outer"), Lock(zk, "/inner"):
                await in_thread(world.lose_server)
                await asyncio.sleep(100)
        task = asyncio.current_task()
        assert task is not None
        assert task.cancelling() == 0

    run_with_client(world, body)


# -- cancellations --------------------------------------------------------------------------------------


def test_a_cancelled_wait_leaves_nothing_behind(world: World) -> None:
    async def body(world: World, zk: Client) -> None:
        async def wait() -> None:
            async with Lock(zk, "/lock"):
                raise AssertionError

        async with Lock(zk, "/lock"):
            waiting = asyncio.create_task(wait())
            await waiters(zk, 2)
            waiting.cancel()
            with pytest.raises(asyncio.CancelledError):
                await waiting
            await zk.janitor.idle()
            assert len(await zk.children("/lock")) == 1

    run_with_client(world, body)


@pytest.mark.slow
def test_a_cancellation_at_any_moment_leaves_nothing_behind(world: World) -> None:
    async def body(world: World, zk: Client) -> None:
        lock, inside = Lock(zk, "/lock"), []
        holds, cancellations = Random(7), Random(8)  # the holders draw in an order that varies

        async def moments(chance: Random) -> None:
            for _ in range(chance.randrange(60)):
                await asyncio.sleep(0)

        async def hold() -> None:
            async with lock as grant:
                inside.append(grant)
                assert len(inside) == 1
                try:
                    await moments(holds)
                finally:
                    inside.pop()

        for _ in range(20):
            tasks = [asyncio.create_task(hold()) for _ in range(8)]
            for _ in range(6):
                await moments(cancellations)
                cancellations.choice(tasks).cancel()
            ends = await asyncio.gather(*tasks, return_exceptions=True)
            assert all(end is None or isinstance(end, asyncio.CancelledError) for end in ends)
        await zk.janitor.idle()
        assert await zk.children("/lock") == []

    run_with_client(world, body)


def test_a_cancellation_from_outside_passes_through_the_body(world: World) -> None:
    async def body(world: World, zk: Client) -> None:
        inside = asyncio.Event()

        async def hold() -> None:
            async with zk.transaction() as transaction, Lock(zk, "/lock"):
                transaction.create("/never")
                inside.set()
                await asyncio.sleep(100)

        holding = asyncio.create_task(hold())
        await inside.wait()
        holding.cancel()
        with pytest.raises(asyncio.CancelledError):
            await holding
        assert holding.cancelled()
        assert await zk.children("/lock") == []
        assert await zk.exists("/never") is None

    run_with_client(world, body)


def test_a_cancellation_from_outside_takes_precedence_over_a_loss(world: World) -> None:
    async def body(world: World, zk: Client) -> None:
        inside, lost = asyncio.Event(), asyncio.Event()

        async def hold() -> None:
            async with Lock(zk, "/lock"):
                inside.set()
                try:
                    await asyncio.sleep(100)
                finally:
                    lost.set()
                    await asyncio.sleep(100)

        holding = asyncio.create_task(hold())
        await inside.wait()
        await in_thread(world.lose_server)
        await lost.wait()
        holding.cancel()
        with pytest.raises(asyncio.CancelledError):
            await holding

    run_with_client(world, body)


def test_timeouts_around_and_inside(world: World) -> None:
    async def body(world: World, zk: Client) -> None:
        async with Lock(zk, "/lock"):
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0.05), Lock(zk, "/lock"):
                    raise AssertionError
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0.05), Lock(zk, "/other"):
                    await asyncio.sleep(100)
            async with Lock(zk, "/other"):
                with pytest.raises(TimeoutError):
                    async with asyncio.timeout(0.05):
                        await asyncio.sleep(100)
        assert await zk.children("/lock") == await zk.children("/other") == []

    run_with_client(world, body)


def test_after_a_cancelled_call_the_client_can_be_used(world: World) -> None:
    async def body(world: World, zk: Client) -> None:
        await in_thread(lambda: world.portal.call(world.server.kill))
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0):
                await zk.get("/")
        call = asyncio.create_task(zk.get("/", linearizable=True))
        await asyncio.sleep(0)
        call.cancel()
        with pytest.raises(asyncio.CancelledError):
            await call

    run_with_client(world, body)


# -- functions ------------------------------------------------------------------------------------------


def test_a_function_runs_in_the_callers_loop_and_context(world: World) -> None:
    var: ContextVar[str] = ContextVar("var")

    async def body(world: World, zk: Client) -> None:
        loop = asyncio.get_running_loop()

        async def lead(term: Grant) -> str:
            assert asyncio.get_running_loop() is loop
            assert await zk.exists(term.path) is not None
            return var.get()

        var.set("mine")
        assert await aio.Election(zk, "/lead").run(lead) == "mine"

    run_with_client(world, body)


def test_a_function_is_cancelled_with_its_caller(world: World) -> None:
    async def body(world: World, zk: Client) -> None:
        began, ended = asyncio.Event(), []

        async def lead(term: Grant) -> None:
            began.set()
            try:
                await asyncio.sleep(100)
            finally:
                await asyncio.sleep(0)
                ended.append(len(await zk.children("/lead")))

        running = asyncio.create_task(aio.Election(zk, "/lead").run(lead))
        await began.wait()
        running.cancel()
        with pytest.raises(asyncio.CancelledError):
            await running
        assert ended == [1]  # it was still the leader
        assert await zk.children("/lead") == []

    run_with_client(world, body)


def test_a_function_is_cancelled_with_its_term(world: World) -> None:
    async def body(world: World, zk: Client) -> None:
        cancelled = asyncio.Event()

        async def lead(term: Grant) -> None:
            try:
                await in_thread(world.lose_server)
                await asyncio.sleep(100)
            except asyncio.CancelledError:
                cancelled.set()
                raise

        running = asyncio.create_task(aio.Election(zk, "/lead").run(lead))
        await cancelled.wait()
        assert not running.done()  # it campaigns again
        running.cancel()
        with pytest.raises(asyncio.CancelledError):
            await running

    run_with_client(world, body)


def test_after_the_loss_of_its_term_a_function_is_cancelled_repeatedly(world: World) -> None:
    async def body(world: World, zk: Client) -> None:
        seen: list[BaseException] = []

        leading = asyncio.Event()

        async def lead(term: Grant) -> None:
            leading.set()
            await swallow(2, seen)

        running = asyncio.create_task(aio.Election(zk, "/lead").run(lead))
        await leading.wait()
        await in_thread(world.lose_server)
        await until(lambda: len(seen) >= 3)
        running.cancel()
        with pytest.raises(asyncio.CancelledError):
            await running

    run_with_client(world, body)


# -- loops ----------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_loops_and_threads_share_one_lock(world: World) -> None:
    inside: list[int] = []

    async def work(number: int) -> None:
        async with aio.connect(world.hosts) as zk:
            for _ in range(5):
                async with Lock(zk, "/lock"):
                    inside.append(number)
                    assert inside == [number]
                    await asyncio.sleep(0)
                    inside.clear()

    errors = []

    def loop(number: int) -> None:
        try:
            asyncio.run(work(number))
        except BaseException as error:
            errors.append(error)

    threads = [threading.Thread(target=loop, args=(number,)) for number in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        join(thread)
    assert errors == []


def test_an_event_loop_that_ends_exits_its_blocks(world: World) -> None:
    async def main() -> None:
        async def hold() -> None:
            async with aio.connect(world.hosts) as zk:
                await zk.create("/me", ephemeral=True)
                inside.set()
                await asyncio.sleep(100)

        inside = asyncio.Event()
        task = asyncio.create_task(hold())
        await inside.wait()
        assert not task.done()

    asyncio.run(main())

    async def look(world: World, zk: Client) -> None:
        assert await zk.exists("/me") is None

    run_with_client(world, look)


def test_another_task_may_leave_a_block(world: World) -> None:
    """This happens with an async generator that is not closed, and with test fixtures."""

    async def body(world: World, zk: Client) -> None:
        lock = Lock(zk, "/lock")

        async def values() -> AsyncIterator[int]:
            async with lock:
                yield 1

        async for _ in values():
            break
        await waiters(zk, 0)
        client = aio.connect(world.hosts)
        await asyncio.create_task(client.__aenter__())
        assert await client.exists("/lock")
        await asyncio.create_task(client.__aexit__(None, None, None))
        with pytest.raises(aio.ClientClosed):
            await client.exists("/lock")

    run_with_client(world, body)


async def hold_a_lock(zk: Client, is_there: asyncio.Event) -> None:
    async with Lock(zk, "/lock"):
        is_there.set()
        await asyncio.sleep(100)


async def lead(zk: Client, is_there: asyncio.Event) -> None:
    async def serve(term: Grant) -> None:
        is_there.set()
        await asyncio.sleep(100)

    await aio.Election(zk, "/lock").run(serve)


async def wait_for_the_lock(zk: Client, is_there: asyncio.Event) -> None:
    async with aio.connect(zk.session.server) as other, Lock(other, "/lock"):
        is_there.set()
        async with Lock(zk, "/lock"):
            raise AssertionError


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")  # "task was destroyed"
@pytest.mark.parametrize("user", [hold_a_lock, lead, wait_for_the_lock])
def test_a_closed_event_loop_holds_nothing(
    world: World, user: Callable[[Client, asyncio.Event], Awaitable[None]]
) -> None:
    """Closing a loop discards its tasks, whereas `asyncio.run` cancels them."""

    async def begin() -> asyncio.Future[None]:
        is_there = asyncio.Event()
        await zk.__aenter__()
        task = asyncio.ensure_future(user(zk, is_there))
        await is_there.wait()
        return task

    zk = aio.connect(world.hosts)
    loop = asyncio.new_event_loop()
    task = loop.run_until_complete(begin())
    assert not task.done()
    loop.close()
    del task, loop
    with blocking.connect(world.hosts) as look, look.watch_children("/lock") as states:
        gc.collect()
        assert any(not names for names in states)


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")  # "task was destroyed"
def test_an_item_loses_no_try_to_a_closed_event_loop(world: World, caplog: pytest.LogCaptureFixture) -> None:
    async def begin() -> asyncio.Future[None]:
        await zk.__aenter__()
        task = asyncio.ensure_future(aio.Queue(zk, "/queue").run(lambda item: asyncio.sleep(0)))
        while not await zk.exists("/queue/taken"):
            pass
        return task

    zk = aio.connect(world.hosts)
    loop = asyncio.new_event_loop()
    task = loop.run_until_complete(begin())
    loop.close()
    with blocking.connect(world.hosts) as look:
        queue = blocking.Queue(look, "/queue")
        queue.put(b"1")
        wait_until(lambda: caplog.messages)
        assert "cannot take an item" in caplog.messages[0]
        with queue.take() as item:
            assert item.tries == 1
    del task, loop
    gc.collect()


def test_errors_are_the_same_as_in_trio(world: World) -> None:
    async def body(world: World, zk: Client) -> None:
        with pytest.raises(coord.NoNode) as caught:
            await zk.get("/nowhere")
        assert (caught.value.path, caught.value.operation) == ("/nowhere", "get")
        closed = aio.connect(world.hosts)
        with pytest.raises(RuntimeError, match="not connected yet"):
            await closed.get("/")
        async with closed:
            pass
        with pytest.raises(aio.ClientClosed):
            await closed.get("/")
        with pytest.raises(TypeError, match=r"requires a client from coord\.aio"):
            Lock(None, "/lock")  # type: ignore[arg-type]  # what is tested

    run_with_client(world, body)
