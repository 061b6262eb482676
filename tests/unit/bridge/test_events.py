"""Watch events that are already queued are read without the trio thread, and none is lost."""

from __future__ import annotations

import asyncio
import signal
import threading
from collections.abc import Callable

import pytest

import coord
from coord import aio, blocking
from coord.client.watching import EventQueue, NextEvent
from tests.support.signals import signal_main_thread
from tests.support.waiting import wait_until
from tests.unit.bridge.test_fast_path import busy_trio_thread, has_new_calls
from tests.unit.bridge.world import World, join, with_and_without_direct_read

pytestmark = with_and_without_direct_read

InThread = Callable[[Callable[[], object]], threading.Thread]
PATHS = [f"/{number}" for number in range(100)]


def create_all(zk: blocking.Client) -> None:
    with zk.transaction() as transaction:
        for path in PATHS:
            transaction.create(path)


def test_threads_read_events_while_the_trio_thread_is_busy(world: World) -> None:
    with blocking.connect(world.hosts) as zk, zk.watch() as watch, zk.add_watch("/") as events:
        for path in PATHS:
            zk.exists(path, watch=watch)
        create_all(zk)
        with busy_trio_thread(world.portal):
            assert [watch.wait().path for _ in PATHS[1:]] == PATHS[:-1]
            assert watch.wait(timeout=5).path == PATHS[-1]
            assert events.receive().path == PATHS[0]
            assert [event.path for _, event in zip(PATHS[1:], events, strict=False)] == PATHS[1:]


@pytest.mark.slow
def test_tasks_read_events_while_the_trio_thread_is_busy(world: World) -> None:
    async def main() -> None:
        async with aio.connect(world.hosts) as zk, zk.add_watch("/") as events:
            with zk.watch() as watch:
                for path in PATHS:
                    await zk.exists(path, watch=watch)
                async with zk.transaction() as transaction:
                    for path in PATHS:
                        transaction.create(path)
                with busy_trio_thread(world.portal):
                    assert [(await watch.wait()).path for _ in PATHS] == PATHS
                    assert (await events.receive()).path == PATHS[0]
                    assert [(await anext(events)).path for _ in PATHS[1:]] == PATHS[1:]

    asyncio.run(main())


def test_a_thread_begins_to_wait_while_the_trio_thread_is_busy(world: World, in_thread: InThread) -> None:
    """Starting the wait therefore does not delay the next request."""
    with blocking.connect(world.hosts) as zk, zk.add_watch("/") as events:
        read: list[str] = []
        waiting = events._real._events._wakers
        with busy_trio_thread(world.portal):
            thread = in_thread(lambda: read.append(events.receive().path))
            wait_until(lambda: bool(waiting))
        zk.create("/a")
        join(thread)
        assert (read, waiting) == (["/a"], {})


@pytest.mark.parametrize("noticed", [True, False])
def test_an_event_that_arrives_when_a_reader_begins_to_wait_wakes_it_once(noticed: bool) -> None:
    queue: EventQueue[int] = EventQueue()

    def is_decided() -> bool:
        """The event arrives right before the reader looks, or right after it."""
        queue.put(1)
        return noticed

    woken: list[int] = []
    NextEvent(queue, queue.take, is_decided).begin(lambda: woken.append(queue.take()))
    assert woken == [1]


def test_a_transaction_is_written_while_the_trio_thread_is_busy(world: World) -> None:
    with blocking.connect(world.hosts) as zk, zk.transaction() as transaction, busy_trio_thread(world.portal):
        transaction.create("/a", b"1")
        transaction.check("/a", 0)
        with pytest.raises(coord.BadArguments):
            transaction.set("a", b"2")
        transaction.delete("/a")


def test_a_cancelled_task_leaves_the_event_to_the_next_one(world: World) -> None:
    async def main() -> None:
        async with aio.connect(world.hosts) as zk, zk.add_watch("/") as events:
            for is_there in (False, True):
                if is_there:
                    await zk.create("/a")
                task = asyncio.create_task(events.receive())
                await asyncio.sleep(0)
                task.cancel()
                with pytest.raises(asyncio.CancelledError):
                    await task
            assert (await events.receive()).path == "/a"

    asyncio.run(main())


def test_a_loop_over_waiting_events_lets_other_tasks_run(world: World) -> None:
    async def main() -> None:
        async with aio.connect(world.hosts) as zk, zk.add_watch("/") as events:
            await asyncio.to_thread(create_all_at, world.hosts)
            await zk.sync()
            read = 0

            async def stop() -> None:
                reader.cancel()

            async def read_all() -> None:
                nonlocal read
                async for _ in events:
                    read += 1

            reader = asyncio.create_task(read_all())
            await asyncio.create_task(stop())
            with pytest.raises(asyncio.CancelledError):
                await reader
            assert read < len(PATHS)

    asyncio.run(main())


def create_all_at(hosts: str) -> None:
    with blocking.connect(hosts) as zk:
        create_all(zk)


def test_several_threads_share_a_watch(world: World, in_thread: InThread) -> None:
    with blocking.connect(world.hosts) as zk, zk.add_watch("/") as events:
        busy = has_new_calls(world.portal)
        read: list[str] = []
        threads = [in_thread(lambda: read.append(events.receive().path)) for _ in PATHS]
        wait_until(busy)
        create_all(zk)
        for thread in threads:
            join(thread)
        assert sorted(read) == sorted(PATHS)


def test_the_end_of_the_session_comes_after_its_events(world: World) -> None:
    with blocking.connect(world.hosts) as zk, zk.watch() as watch:
        zk.exists("/a", watch=watch)
        zk.exists("/b", watch=watch)
        zk.create("/a")
        world.expire(zk)
        assert watch.wait().path == "/a"
        with pytest.raises(coord.SessionExpired):
            watch.wait()


def test_ctrl_c_ends_a_wait_for_an_event(world: World, in_thread: InThread) -> None:
    with blocking.connect(world.hosts) as zk, zk.add_watch("/") as events:
        busy = has_new_calls(world.portal)

        def interrupt() -> None:
            wait_until(busy)
            signal_main_thread(signal.SIGINT)

        in_thread(interrupt)
        with pytest.raises(KeyboardInterrupt):
            events.receive()
        assert not busy()
        zk.create("/a")
        assert next(events).path == "/a"


def test_waits_end_with_their_watch_and_with_their_client(world: World, in_thread: InThread) -> None:
    def expect(error: type[Exception], wait: Callable[[], object]) -> None:
        busy = has_new_calls(world.portal)

        def work() -> None:
            with pytest.raises(error):
                wait()

        in_thread(work)
        wait_until(busy)

    with blocking.connect(world.hosts) as zk:
        with zk.watch() as watch, zk.add_watch("/a") as events:
            expect(blocking.ClosedResourceError, watch.wait)
            expect(blocking.ClosedResourceError, events.receive)
        watch, events = zk.watch(), zk.add_watch("/b")
        zk.exists("/b", watch=watch)
        events.__enter__()
        expect(coord.ClientClosed, watch.wait)
        expect(coord.ClientClosed, events.receive)


def test_waiting_in_an_event_loop_is_reported(
    world: World, in_thread: InThread, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("coord.bridge.thread_side.BLOCKED_LOOP_SECONDS", 0.01)

    async def main() -> None:
        events.receive()

    def end_the_wait() -> None:
        wait_until(lambda: "is blocked by a call" in caplog.text)
        zk.create("/a")

    with blocking.connect(world.hosts) as zk, zk.add_watch("/") as events:
        in_thread(end_the_wait)
        asyncio.run(main())


def test_a_watch_is_closed_at_the_end_of_its_block_while_the_trio_thread_is_busy(world: World) -> None:
    with blocking.connect(world.hosts) as zk:
        watch = zk.watch()
        zk.exists("/a", watch=watch)
        zk.exists("/b", watch=watch)
        zk.create("/a")
        with busy_trio_thread(world.portal):
            with watch as entered:
                assert entered is watch
            with pytest.raises(blocking.ClosedResourceError):
                watch.wait()
        assert world.portal.call_sync(lambda: zk._real._connector.watches.is_empty)
    watch.close()
