"""The direct read: a caller with the only request in flight reads the reply itself, without the trio
thread."""

from __future__ import annotations

import asyncio
import os
import random
import signal
import socket
import threading
from collections.abc import Callable
from contextlib import ExitStack

import pytest
import trio
import trio.testing

import coord
from coord import aio, blocking
from coord.bridge import fast_path
from coord.bridge.portal import Portal, as_default
from coord.client.connection.direct_read import DIRECT_READ_CONNECTIONS_MAX
from tests.support.waiting import wait_until
from tests.unit.bridge.test_ctrl_c import interruptions
from tests.unit.bridge.test_fast_path import busy_trio_thread, has_new_calls, signals_to_send
from tests.unit.bridge.world import World, join, needs_direct_read, with_and_without_direct_read

InThread = Callable[[Callable[[], object]], threading.Thread]


@needs_direct_read
def test_calls_succeed_while_the_trio_thread_is_busy(world: World) -> None:
    async def main(portal: Portal) -> None:
        async with aio.connect(world.hosts) as zk:
            await zk.create("/a", b"one")
            await zk.get("/a")  # from then on, other threads may send and receive
            with busy_trio_thread(portal):
                assert (await zk.get("/a"))[0] == b"one"
                assert (await zk.set("/a", b"two")).version == 1
                assert await zk.children("/a") == []
                with pytest.raises(coord.BadVersion) as caught:
                    await zk.delete("/a", version=7)
                assert (caught.value.path, caught.value.operation) == ("/a", "delete")
            assert (await zk.get("/a"))[0] == b"two"

    with Portal() as portal, as_default(portal):  # the server is in the other one
        asyncio.run(main(portal))


class PlainLoop(asyncio.SelectorEventLoop):
    """An event loop that implements only the mandatory methods."""

    def add_reader(self, *arguments: object) -> None:
        raise NotImplementedError


def test_a_loop_without_add_reader_gets_its_replies(world: World) -> None:
    async def main() -> None:
        async with aio.connect(world.hosts) as zk:
            for _ in range(3):
                assert await zk.exists("/")

    with asyncio.Runner(loop_factory=PlainLoop) as runner:
        runner.run(main())


class WakeUps(trio.abc.Instrument):
    """Counts how often a trio thread wakes up."""

    count = 0

    def after_io_wait(self, timeout: float) -> None:
        self.count += 1


@pytest.mark.slow
@needs_direct_read
def test_the_trio_thread_is_not_woken(world: World) -> None:
    wake_ups, calls = WakeUps(), 300

    async def main(portal: Portal) -> None:
        async with aio.connect(world.hosts) as zk:
            portal.call_sync(trio.lowlevel.add_instrument, wake_ups)
            await zk.get("/")
            before = wake_ups.count
            for _ in range(calls):
                await zk.get("/")
            assert wake_ups.count - before < calls / 10

    with Portal() as portal, as_default(portal):  # the server is in the other one
        asyncio.run(main(portal))


@with_and_without_direct_read
def test_the_setting_decides_who_reads_replies(world: World) -> None:
    def lends(zk: aio.Client | blocking.Client) -> bool:
        return world.portal.call_sync(lambda: zk._real._connector._transport.read_ownership is not None)

    async def main() -> bool:
        async with aio.connect(world.hosts) as zk:
            await zk.get("/")
            return lends(zk)

    with blocking.connect(world.hosts) as zk:
        zk.get("/")
        assert lends(zk) == asyncio.run(main()) == fast_path.DIRECT_READ


def blocked(world: World, meanwhile: Callable[[aio.Client], object]) -> None:
    """Call `meanwhile` in an event loop that has sent a request and has not yet read the reply."""

    async def main() -> None:
        async with aio.connect(world.hosts) as zk:
            await zk.get("/")
            world.portal.call(trio.testing.wait_all_tasks_blocked)
            wait_until(lambda: not world.portal._inbox.pending)
            task = asyncio.create_task(zk.get("/"))
            await asyncio.sleep(0)
            assert zk._real._connector._core.direct_calls or not fast_path.DIRECT_READ
            meanwhile(zk)
            assert (await task)[0] == b""

    asyncio.run(main())


@with_and_without_direct_read
def test_a_blocked_loop_does_not_delay_other_callers(world: World, in_thread: InThread) -> None:
    def meanwhile(zk: aio.Client) -> None:
        join(in_thread(lambda: world.portal.call(zk._real.get, "/")))

    blocked(world, meanwhile)


@pytest.mark.slow
@with_and_without_direct_read
def test_a_blocked_loop_keeps_its_connection(world: World) -> None:
    """The trio thread receives again when a ping is due."""

    def meanwhile(zk: aio.Client) -> None:
        connector = zk._real._connector
        transport, began = connector._transport, world.portal.call_sync(trio.current_time)
        world.pass_time_until(lambda: not connector._core.direct_calls)
        world.pass_time_until(lambda: trio.current_time() > began + 3 * zk.session.timeout)
        assert connector._transport is transport

    blocked(world, meanwhile)


@with_and_without_direct_read
def test_a_connection_that_ends_is_noticed_by_the_loop(world: World) -> None:
    async def main() -> None:
        async with aio.connect(world.hosts) as zk:
            await zk.get("/")
            transport = zk._real._connector._transport
            getting = asyncio.create_task(zk.get("/"))
            await asyncio.sleep(0)
            transport._socket.shutdown(socket.SHUT_RDWR)
            in_time = asyncio.to_thread(world.pass_time_until, getting.done)
            assert (await asyncio.gather(getting, in_time))[0][0] == b""

    asyncio.run(main())


@pytest.mark.posix("Windows has neither `setitimer` nor SIGALRM")
@pytest.mark.slow
@with_and_without_direct_read
def test_a_signal_handler_can_make_calls_at_any_moment(world: World) -> None:
    handled = 0

    async def main() -> None:
        async with aio.connect(world.hosts) as zk:
            while handled < signals_to_send():
                signal.setitimer(signal.ITIMER_REAL, random.uniform(1e-6, 4e-4))
                await zk.get("/")

    def handle(_signal: int, _frame: object) -> None:
        nonlocal handled
        world.portal.call(other._real.get, "/")
        other.get("/")
        handled += 1

    with blocking.connect(world.hosts) as other:
        earlier = signal.signal(signal.SIGALRM, handle)
        try:
            asyncio.run(main())
        finally:
            signal.setitimer(signal.ITIMER_REAL, 0)
            signal.signal(signal.SIGALRM, earlier)


# -- threads ------------------------------------------------------------------------------------------


@needs_direct_read
def test_calls_of_a_thread_succeed_while_the_trio_thread_is_busy(world: World) -> None:
    with Portal() as portal, as_default(portal), blocking.connect(world.hosts) as zk:
        zk.get("/")  # from then on, other threads may send and receive
        portal.call(trio.testing.wait_all_tasks_blocked)
        with busy_trio_thread(portal):
            assert zk.exists("/a") is None
            assert zk.create("/a", b"one", ephemeral=True) == "/a"
            assert zk.set("/a", b"two") == zk.exists("/a") == zk.get("/a")[1]
            with pytest.raises(coord.NodeExists):
                zk.create("/a")
            with zk.watch() as watch:
                watch.clear()


@needs_direct_read
def test_a_thread_is_woken_if_the_trio_thread_has_received_its_answer(
    world: World, in_thread: InThread, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("coord.bridge.thread_side.SIGNAL_POLL_SECONDS", 3600)
    monkeypatch.setattr("coord.bridge.latches.SIGNAL_POLL_SECONDS", 3600)
    with Portal() as portal, as_default(portal), blocking.connect(world.hosts) as zk:
        zk.get("/")
        portal.call(trio.testing.wait_all_tasks_blocked)
        connector = zk._real._connector
        with busy_trio_thread(world.portal):  # that of the server
            alone = in_thread(lambda: zk.get("/"))
            wait_until(lambda: bool(connector._core.direct_calls))
            assert None not in connector._transport.read_ownership._owner
            in_thread(lambda: zk.get("/"))
            wait_until(
                lambda: (
                    connector._core.oldest_in_flight and None in connector._transport.read_ownership._owner
                )
            )
        join(alone)


@pytest.mark.slow
@pytest.mark.parametrize("kind", [KeyboardInterrupt, TimeoutError, KeyError, ValueError])
@with_and_without_direct_read
def test_an_error_of_a_signal_handler_passes_at_any_step(world: World, kind: type[BaseException]) -> None:
    """`signal.alarm` with a handler that raises is how many programs bound a call."""
    with Portal() as portal, as_default(portal), blocking.connect(world.hosts) as zk:
        busy = has_new_calls(portal)
        for interruption in interruptions(kind=kind):
            version = zk.set("/", b"").version
            portal.call(trio.testing.wait_all_tasks_blocked)
            with interruption:
                zk.set("/", b"")
                assert not interruption.has_come
            assert not busy()
            turns = zk._real._connector._transport.read_ownership
            assert turns is None or {*turns._owner} <= {None}  # else nobody would notice a broken connection
            assert zk.get("/")[1].version - version in (0, 1)
        assert (portal.spare_reader is not None) == fast_path.DIRECT_READ


@pytest.mark.slow
@needs_direct_read
def test_many_clients_need_one_descriptor_each(world: World) -> None:
    with ExitStack() as stack:
        clients = [
            stack.enter_context(blocking.connect(world.hosts)) for _ in range(2 * DIRECT_READ_CONNECTIONS_MAX)
        ]
        before = len(os.listdir("/proc/self/fd"))
        for zk in clients:
            zk.get("/")
        assert len(os.listdir("/proc/self/fd")) <= before + DIRECT_READ_CONNECTIONS_MAX
