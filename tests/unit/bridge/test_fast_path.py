"""The fast path: single requests, which need no trio task, give the same results as other calls."""

from __future__ import annotations

import asyncio
import gc
import random
import signal
import socket
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Any

import pytest

import coord
from coord import aio, blocking
from coord.bridge import fast_path
from coord.bridge.portal import Portal
from coord.bridge.thread_side import run_fast_call
from tests.support.signals import signal_main_thread
from tests.support.waiting import wait_until
from tests.unit.bridge.world import World, join, with_and_without_direct_read

pytestmark = with_and_without_direct_read

InThread = Callable[[Callable[[], object]], threading.Thread]

CALLS: dict[str, Callable[[Any], Any]] = {
    "create": lambda zk: zk.create("/a"),
    "exists": lambda zk: zk.exists("/a"),
    "get": lambda zk: zk.get("/"),
    "children": lambda zk: zk.children("/"),
    "set": lambda zk: zk.set("/", b""),
    "delete": lambda zk: zk.delete("/a"),
}
every_call = pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)


def has_new_calls(portal: Portal) -> Callable[[], bool]:
    """Return a predicate for whether `portal` runs anything besides the blocks that are open now."""
    before = portal.call_sync(lambda: {*portal._task_calls, *portal.fast_calls})
    return lambda: bool(portal.call_sync(lambda: {*portal._task_calls, *portal.fast_calls} - before))


@contextmanager
def busy_trio_thread(portal: Portal) -> Iterator[None]:
    """Block the trio thread for the duration of the `with` block."""
    holds, release = threading.Event(), threading.Event()

    async def hold() -> None:
        holds.set()
        wait_until(release.is_set)

    portal.submit(hold)
    wait_until(holds.is_set)
    try:
        yield
    finally:
        release.set()


def signals_to_send() -> int:
    """Return how many signals a test sends. The direct read has many more steps that a signal could
    disturb."""
    return 1000 if fast_path.DIRECT_READ else 200


def test_all_fast_path_operations_are_client_methods() -> None:
    assert {method.__name__ for method in coord.Client.SINGLES} == set(CALLS)


def test_the_results_are_the_same(world: World) -> None:
    with blocking.connect(world.hosts) as zk:
        zk.create("/a", b"one")
        assert zk.set("/a", b"two", version=0).version == 1
        for timeout in (None, 5):
            data, stat = zk.get("/a", timeout=timeout)
            assert (data, stat.version) == (b"two", 1)
        assert zk.get("/a", linearizable=True)[0] == b"two"
        assert "a" in zk.children("/")
        with pytest.raises(coord.BadVersion) as caught:
            zk.delete("/a", version=7)
        assert (caught.value.path, caught.value.operation) == ("/a", "delete")
        with zk.watch() as watch:
            zk.get("/a", watch=watch)
            zk.delete("/a")
            assert watch.wait().type is coord.EventType.DELETED
        with pytest.raises(coord.NoNode):
            zk.get("/a")


@pytest.mark.sampled
@every_call
def test_a_waiting_call_ends_when_its_client_is_closed(
    world: World, in_thread: InThread, call: Callable[[Any], Any]
) -> None:
    with blocking.connect(world.hosts) as zk:
        busy = has_new_calls(world.portal)
        world.portal.call(world.server.kill)

        def work() -> None:
            with pytest.raises(coord.ClientClosed):
                call(zk)

        thread = in_thread(work)
        wait_until(busy)
    join(thread)
    assert not busy()


@every_call
def test_ctrl_c_ends_a_waiting_call(world: World, in_thread: InThread, call: Callable[[Any], Any]) -> None:
    with blocking.connect(world.hosts) as zk:
        busy = has_new_calls(world.portal)
        world.portal.call(world.server.kill)

        def interrupt() -> None:
            wait_until(busy)
            signal_main_thread(signal.SIGINT)

        in_thread(interrupt)
        with pytest.raises(KeyboardInterrupt):
            call(zk)
        assert not busy()


@pytest.mark.parametrize("operation", ["get", "set"])
def test_a_request_is_sent_while_the_trio_thread_is_busy(
    world: World, in_thread: InThread, operation: str
) -> None:
    """If the connection then ends, a read is repeated, and a write raises."""
    results: list[object] = []

    def work() -> None:
        if operation == "get":
            results.append(zk.get("/")[0])
        else:
            with pytest.raises(coord.ConnectionLost):
                zk.set("/", b"")

    with blocking.connect(world.hosts) as zk:
        zk.get("/")  # from then on, threads may send
        connector = zk._real._connector
        with busy_trio_thread(world.portal):
            thread = in_thread(work)
            wait_until(lambda: bool(connector._core.direct_calls))
            connector._transport._socket.shutdown(socket.SHUT_RDWR)
        world.pass_time_until(lambda: not thread.is_alive())
        assert results == [b""] * (operation == "get")


@pytest.mark.slow
def test_requests_of_tasks_are_sent_in_their_order(world: World) -> None:
    async def main() -> None:
        async with aio.connect(world.hosts) as zk:
            for begin in range(0, 400, 20):
                tasks = [asyncio.create_task(zk.set("/", b"")) for _ in range(20)]
                versions = [stat.version for stat in await asyncio.gather(*tasks)]
                assert versions == list(range(begin + 1, begin + 21))
                await zk.get("/")

    asyncio.run(main())


@pytest.mark.posix("Windows has neither `setitimer` nor SIGALRM")
@pytest.mark.slow
def test_a_signal_handler_can_make_calls_at_any_moment(world: World) -> None:
    handled = 0

    def handle(_signal: int, _frame: object) -> None:
        nonlocal handled
        zk.get("/")
        handled += 1

    with blocking.connect(world.hosts) as zk:
        earlier = signal.signal(signal.SIGALRM, handle)
        try:
            while handled < signals_to_send():
                signal.setitimer(signal.ITIMER_REAL, random.uniform(1e-6, 4e-4))
                zk.get("/")
        finally:
            signal.setitimer(signal.ITIMER_REAL, 0)
            signal.signal(signal.SIGALRM, earlier)


@pytest.mark.slow
def test_no_garbage_collection_starts_while_a_caller_holds_the_socket(world: World) -> None:
    """Python 3.11 collects in any allocation. A signal handler could then run inside a weakref callback."""
    locks = {"_transfer": "_lock", "send_from_thread": "_send_lock"}
    was_held: list[tuple[str, bool]] = []
    ballast: list[object] = []

    def on_collection(phase: str, _info: object) -> None:
        if phase == "stop":
            # These objects empty the free lists, and make the next allocation start a collection.
            ballast.append([(phase,) * length for length in (2, 3, 4, 2, 3, 4)] + [(ballast,), (ballast,)])
        elif threading.current_thread() is threading.main_thread():
            frame = sys._getframe(1)
            if name := locks.get(frame.f_code.co_name):
                was_held.append((name, getattr(frame.f_locals["self"], name).locked()))

    thresholds = gc.get_threshold()
    with blocking.connect(world.hosts) as zk:
        zk.get("/")
        gc.collect()
        gc.callbacks.append(on_collection)
        gc.set_threshold(1, 10**6, 10**6)
        try:
            for _ in range(20):
                zk.get("/")
        finally:
            gc.set_threshold(*thresholds)
            gc.callbacks.remove(on_collection)
    assert was_held
    assert {name for name, is_held in was_held if is_held} == set()


def test_a_deadline_applies(world: World) -> None:
    with blocking.connect(world.hosts) as zk:
        world.portal.call(world.server.kill)
        with blocking.move_on_after(0) as scope:
            zk.get("/")
        assert scope.cancelled_caught
        with pytest.raises(TimeoutError):
            zk.get("/", timeout=0)


@pytest.mark.sampled
@every_call
def test_a_cancelled_call_leaves_nothing_behind(world: World, call: Callable[[Any], Any]) -> None:
    async def main() -> None:
        async with aio.connect(world.hosts) as zk:
            busy = has_new_calls(world.portal)
            await asyncio.to_thread(world.portal.call, world.server.kill)
            task = asyncio.create_task(call(zk))
            await asyncio.sleep(0)
            assert busy()
            task.cancel()
            with pytest.raises(asyncio.CancelledError):
                await task
            assert not busy()

    asyncio.run(main())


def test_a_waiting_call_ends_with_the_portal(in_thread: InThread) -> None:
    with Portal() as portal:

        class Silent:
            """A request that is never answered."""

            def begin(self, wake: Callable[[], object], arrivals: object) -> None:
                began.set()

            def begin_from_thread(self, wake: Callable[[], object], arrivals: object) -> bool:
                return False

            def abandon(self) -> None:
                raise AssertionError("nobody has given up")

            def result(self) -> object:
                raise AssertionError("there is none")

        began = threading.Event()

        def work() -> None:
            with pytest.raises(coord.ClientClosed):
                run_fast_call(portal, Silent(), "silence")

        thread = in_thread(work)
        wait_until(began.is_set)
    join(thread)


def test_a_call_with_several_requests_takes_the_general_path(world: World) -> None:
    with blocking.connect(world.hosts + "/app") as zk:
        zk.ensure_chroot()
        with pytest.raises(coord.NoNode):
            zk.create("/a/b-", sequential=True)
        assert zk.create("/a/b-", sequential=True, make_parents=True) == "/a/b-0000000000"
        assert zk.create("/a/b-", sequential=True) == "/a/b-0000000001"
        assert zk.create("/c", container=True) == "/c"
        assert zk.exists("/d", linearizable=True) is zk.exists("/d") is None
        with pytest.raises(TypeError, match=r"\.create\(\) got an unexpected keyword argument 'ephemral'"):
            zk.create("/d", ephemral=True)


@every_call
def test_waiting_in_an_event_loop_is_reported(
    world: World,
    in_thread: InThread,
    caplog: pytest.LogCaptureFixture,
    monkeypatch: pytest.MonkeyPatch,
    call: Callable[[Any], Any],
) -> None:
    monkeypatch.setattr("coord.bridge.thread_side.BLOCKED_LOOP_SECONDS", 0.01)

    async def main() -> None:
        call(zk)

    def end_the_wait() -> None:
        wait_until(lambda: "is blocked by a call" in caplog.text)
        zk.close()

    with blocking.connect(world.hosts) as zk:
        world.portal.call(world.server.kill)
        world.pass_time_until(lambda: not zk._real._core.connected)
        in_thread(end_the_wait)
        with pytest.raises(coord.ClientClosed):
            asyncio.run(main())


def test_a_write_reports_that_its_client_was_closed_just_before_sending(world: World) -> None:
    def close_first(frame: FrameType, event: str, _: object) -> None:
        if event == "call" and frame.f_code.co_name == "send_from_thread":
            zk.close()  # as a signal handler may

    with blocking.connect(world.hosts) as zk:
        zk.get("/")  # from then on, threads may send
        before = sys.getprofile()
        sys.setprofile(close_first)
        try:
            with pytest.raises(coord.ClientClosed):
                zk.create("/a")
        finally:
            sys.setprofile(before)


@pytest.mark.sampled
@pytest.mark.parametrize("flavor", ["blocking", "aio"])
@pytest.mark.parametrize("is_announced", [True, False], ids=["stop", "kill"])
def test_a_write_that_is_sent_as_the_server_ends_is_resent_only_after_a_shutdown_notice(
    world: World, in_thread: InThread, flavor: str, is_announced: bool
) -> None:
    about_to_send, may_send = threading.Event(), threading.Event()
    outcomes: list[object] = []

    def pause(frame: FrameType, event: str, _: object) -> None:
        if event == "call" and frame.f_code.co_name == "send_from_thread":
            sys.setprofile(None)
            about_to_send.set()
            wait_until(may_send.is_set)

    @contextmanager
    def paused_before_sending() -> Iterator[None]:
        sys.setprofile(pause)
        try:
            yield
        except coord.ConnectionLost:
            outcomes.append("lost")

    def write_in_thread() -> None:
        zk.get("/")  # from then on, threads may send
        with paused_before_sending():
            outcomes.append(zk.set("/", b"").version)

    async def write_in_task() -> None:
        async with aio.connect(world.hosts) as client:
            await client.get("/")
            with paused_before_sending():
                outcomes.append((await client.set("/", b"")).version)

    with blocking.connect(world.hosts) as zk:
        writer = in_thread(write_in_thread if flavor == "blocking" else lambda: asyncio.run(write_in_task()))
        wait_until(about_to_send.is_set)
        ending = world.portal.submit(world.server.stop if is_announced else world.server.kill)
        world.pass_time_until(ending.done)  # during a direct read, the client cannot disconnect
        world.portal.call(world.server.start)
        # The new connection makes the session forget the notice.
        clients = 1 if flavor == "blocking" else 2
        world.pass_time_until(lambda: len(world.server.server.replica.context.by_session) >= clients)
        may_send.set()
        world.pass_time_until(lambda: not writer.is_alive())
        assert outcomes == [1 if is_announced else "lost"]
        assert zk.get("/")[1].version == int(is_announced)
