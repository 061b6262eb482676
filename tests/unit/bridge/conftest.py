"""Fixtures for the bridge: a default portal that runs in virtual time and hosts an embedded server."""

from __future__ import annotations

import signal
import sys
import threading
from collections.abc import Callable, Iterator
from functools import partial

import pytest
from trio.testing import MockClock, wait_all_tasks_blocked

import coord
from coord import aio, blocking
from coord.bridge import fast_path
from coord.bridge.portal import Portal, as_default
from coord.bridge.thread_side import wrap_context_manager
from coord.testing import EmbeddedServer, embedded_server
from tests.support.threaded_service import Service
from tests.support.waiting import WAIT_SECONDS, until

needs_direct_read = pytest.mark.skipif(
    not fast_path.DIRECT_READ, reason="the direct read needs Linux and a tested CPython with the GIL"
)
with_and_without_direct_read = pytest.mark.usefixtures("direct_read")


class World:
    """A portal and a server in virtual time. Time moves only when a test moves it, so sessions never expire
    by accident."""

    def __init__(self, portal: Portal, clock: MockClock, server: EmbeddedServer) -> None:
        self.portal = portal
        self.server = server
        self._clock = clock

    @property
    def hosts(self) -> str:
        return self.server.connect_string

    def pass_time(self, seconds: float) -> None:
        self.portal.call_sync(self._clock.jump, seconds)

    def lose_server(self) -> None:
        """Kill the server, and advance the time until no session is guaranteed to be alive."""
        self.portal.call(self.server.kill)
        self.pass_time(60)

    def expire(self, zk: blocking.Client | aio.Client) -> None:
        """Expire the client's session, and wait for its next one. Do not call this in an event loop's
        thread."""

        async def expire() -> None:
            session = zk._real.session  # type: ignore[union-attr]  # the client for trio
            generation = session.generation
            await self.server.expire_session(session.id)
            await self._pass_time_until(
                lambda: (
                    session.generation != generation and session.state.value is coord.SessionState.CONNECTED
                )
            )

        self.portal.call(expire)

    def pass_time_until(self, condition: Callable[[], bool]) -> None:
        """Advance the time in small steps until `condition` is true, for example until a client
        reconnects."""
        self.portal.call(self._pass_time_until, condition)

    async def _pass_time_until(self, condition: Callable[[], bool]) -> None:
        async def step() -> bool:
            if condition():
                return True
            await wait_all_tasks_blocked(0.001)
            self._clock.jump(0.05)
            return False

        await until(step, f"{condition.__qualname__} in virtual time", interval=0)


def join(thread: threading.Thread) -> None:
    thread.join(WAIT_SECONDS)
    assert not thread.is_alive(), f"timed out waiting for the end of {thread.name}"


@pytest.fixture(params=[pytest.param(True, marks=needs_direct_read), False], ids=["direct", "indirect"])
def direct_read(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Switch the direct read on or off for the portals and event loops that start later."""
    monkeypatch.setattr(fast_path, "DIRECT_READ", request.param)


@pytest.fixture
def world() -> Iterator[World]:
    clock = MockClock()
    with (
        Portal(clock=clock) as portal,
        as_default(portal),
        wrap_context_manager(portal, partial(embedded_server, tick_time=1.0)) as server,
    ):
        yield World(portal, clock, server)


@pytest.fixture
def in_thread() -> Iterator[Callable[[Callable[[], object]], threading.Thread]]:
    """Start functions in threads. The teardown joins the threads and re-raises the first exception."""
    threads: list[threading.Thread] = []
    errors: list[BaseException] = []

    def start(fn: Callable[[], object]) -> threading.Thread:
        def run() -> None:
            try:
                fn()
            except BaseException as error:
                errors.append(error)

        threads.append(threading.Thread(target=run, daemon=True))
        threads[-1].start()
        return threads[-1]

    yield start
    for thread in threads:
        join(thread)
    if errors:
        raise errors[0]


@pytest.fixture
def service(world, in_thread, caplog):
    """A callback that a test can stop in every way. SIGTERM raises `SystemExit`."""
    previous = signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    try:
        with blocking.connect(world.hosts, timeout=20) as zk:
            blocking.Barrier(zk, "/barrier").close()
            yield Service(world, zk, in_thread, caplog)
    finally:
        signal.signal(signal.SIGTERM, previous)
