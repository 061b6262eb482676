"""Fixtures for the bridge: a default portal that runs in virtual time and hosts an embedded server."""

from __future__ import annotations

import signal
import sys
import threading
from collections.abc import Callable, Iterator
from functools import partial

import pytest
from trio.testing import MockClock

from coord import blocking
from coord.bridge import fast_path
from coord.bridge.portal import Portal, as_default
from coord.bridge.thread_side import wrap_context_manager
from coord.testing import embedded_server
from tests.support.threaded_service import Service
from tests.unit.bridge.world import World, join, needs_direct_read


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
