"""Tests the portal, the background thread that runs trio for threads and asyncio."""

from __future__ import annotations

import signal
import threading
import time
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import CancelledError
from contextlib import asynccontextmanager
from typing import Any

import pytest
import trio
from freezegun import freeze_time

import coord
from coord import blocking
from coord.bridge.block import Block
from coord.bridge.calls import TooSlowError
from coord.bridge.portal import Portal, as_default, default_portal
from coord.bridge.thread_side import wrap_context_manager
from coord.testing import embedded_server
from tests.support.signals import signal_main_thread
from tests.support.waiting import wait_until
from tests.unit.bridge.world import World, join


@pytest.fixture
def portal() -> Iterator[Portal]:
    with Portal() as portal:
        yield portal


async def answer(value: object) -> object:
    await trio.lowlevel.checkpoint()
    return value


def test_calls_and_their_errors(portal: Portal) -> None:
    assert portal.call(answer, 1) == 1
    assert portal.submit(answer, 2).result() == 2
    assert portal.call_sync(lambda: portal.is_current_thread)
    assert not portal.is_current_thread
    boom = ValueError("boom")

    async def fail() -> None:
        raise boom

    def fail_at_once() -> None:
        raise boom

    calls: list[Callable[[], object]] = [lambda: portal.call(fail), lambda: portal.call_sync(fail_at_once)]
    for call in calls:
        with pytest.raises(ValueError) as caught:
            call()
        assert caught.value is boom


def test_a_cancelled_call_is_done_only_when_its_task_has_ended(portal: Portal) -> None:
    steps: list[str] = []
    began, may_end = threading.Event(), trio.Event()

    async def work() -> None:
        began.set()
        try:
            await trio.sleep_forever()
        finally:
            with trio.CancelScope(shield=True):
                await may_end.wait()
            steps.append("ended")

    running = portal.submit(work)
    wait_until(began.is_set)
    assert running.cancel()
    portal.call(trio.lowlevel.checkpoint)
    assert not running.done()
    portal.call_sync(may_end.set)
    with pytest.raises(CancelledError):
        running.result()
    assert steps == ["ended"]
    assert not running.cancel()


def test_a_call_has_a_deadline_or_a_timeout(portal: Portal) -> None:
    with pytest.raises(CancelledError):
        portal.submit(trio.sleep_forever, deadline=0).result()
    running = portal.submit(trio.sleep_forever, timeout=0)
    with pytest.raises(CancelledError):
        running.result()
    assert running.timed_out

    async def too_slow() -> None:
        with trio.fail_after(0):
            await trio.sleep_forever()

    with pytest.raises(TooSlowError) as caught:
        portal.call(too_slow)
    assert isinstance(caught.value, TimeoutError)


@pytest.mark.parametrize("timeout", [float("nan"), "soon", None])
def test_an_invalid_timeout_affects_only_its_own_call(portal: Portal, timeout: object) -> None:
    with pytest.raises((TypeError, ValueError)):
        portal.submit(trio.sleep_forever, timeout=timeout).result()  # type: ignore[arg-type]  # what is tested
    assert portal.call(answer, 1) == 1


def test_the_trio_thread_does_not_wait_for_itself(portal: Portal) -> None:
    with pytest.raises(RuntimeError, match="not allowed in a callback"):
        portal.call_sync(lambda: portal.call(answer, 1))


def test_waiting_callers_get_an_error_when_the_portal_ends() -> None:
    errors: list[BaseException] = []
    began = threading.Event()

    async def work() -> None:
        began.set()
        await trio.sleep_forever()

    def wait(portal: Portal) -> None:
        try:
            portal.call(work)
        except coord.ClientClosed as error:
            errors.append(error)

    with Portal() as portal:
        thread = threading.Thread(target=wait, args=(portal,))
        thread.start()
        wait_until(began.is_set)
    join(thread)
    assert len(errors) == 1
    uses: list[Callable[[], object]] = [
        lambda: portal.call(answer, 1),
        lambda: portal.call_sync(int),
        lambda: portal.submit(answer, 1),
    ]
    for use in uses:
        with pytest.raises(coord.ClientClosed):
            use()
    portal.close()
    assert "closed" in repr(portal)


def test_closing_ends_blocks_newest_first_with_an_error() -> None:
    ends: list[object] = []

    @asynccontextmanager
    async def manager(name: str) -> AsyncIterator[None]:
        try:
            yield
        except coord.ClientClosed:
            ends.append(name)
            raise

    with Portal() as portal:
        for name in ("client", "lock"):
            Block(portal, lambda name=name: manager(name)).enter().result()  # type: ignore[misc]  # a lambda's default
    assert ends == ["lock", "client"]


def test_the_default_portal_can_be_replaced_for_a_block(world: World) -> None:
    assert default_portal() is world.portal
    with (
        Portal() as other,
        as_default(other),
        wrap_context_manager(other, lambda: coord.connect(world.hosts)),
    ):
        assert default_portal() is other
    assert default_portal() is world.portal


def test_objects_of_two_portals_cannot_be_mixed(world: World) -> None:
    with Portal() as other:
        with as_default(other):
            elsewhere = blocking.connect(world.hosts)
        with blocking.connect(world.hosts) as one, elsewhere as another:
            watch = another.watch()
            with pytest.raises(ValueError, match="a different portal"):
                one.get("/", watch=watch)


class Interrupting(trio.abc.Clock):
    """Raises KeyboardInterrupt when the thread is running, but `start` has not returned."""

    def start_clock(self) -> None:
        signal_main_thread(signal.SIGINT)

    def current_time(self) -> float:
        return time.monotonic()

    def deadline_to_sleep_time(self, deadline: float) -> float:
        return deadline - self.current_time()


def test_a_portal_whose_start_is_interrupted_leaves_no_thread() -> None:
    before = set(threading.enumerate())
    for _ in range(20):
        with pytest.raises(KeyboardInterrupt):
            Portal(clock=Interrupting()).start()
    for thread in set(threading.enumerate()) - before:
        join(thread)
        assert not thread.is_alive()


def test_if_trio_does_not_start_there_is_an_error() -> None:
    nonsense: Any = object()
    with pytest.raises(RuntimeError, match="cannot start trio") as caught:
        Portal(clock=nonsense).start()
    assert isinstance(caught.value.__cause__, trio.TrioInternalError)


@pytest.mark.slow
def test_a_test_may_set_the_date_while_it_holds_a_lock() -> None:
    with (
        Portal() as portal,
        as_default(portal),
        wrap_context_manager(portal, embedded_server) as server,
        blocking.connect(server.connect_string) as zk,
        blocking.Lock(zk, "/bill") as grant,
        freeze_time("2026-02-28"),
    ):
        grant.ensure()
        assert zk.exists(grant.path)
