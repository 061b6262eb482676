"""Locks in web requests, as frameworks run them: many requests in one thread, or one request in several
threads, each with its own context."""

from __future__ import annotations

import asyncio
import logging
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import copy_context
from typing import Any

import pytest

from coord.blocking import Client, Grant, Lock, Once, PermitLost, Semaphore, connect
from coord.bridge import thread_side
from tests.unit.bridge.world import World, join


@pytest.fixture
def zk(world: World) -> Any:
    with connect(world.hosts) as zk:
        yield zk


def test_requests_in_one_thread_do_not_share_a_reentrant_lock(zk: Client) -> None:
    lock = Lock(zk, "/stock", reentrant=True)
    ann, bob = copy_context(), copy_context()
    grant = ann.run(lock.acquire)
    assert not bob.run(lock.acquire, wait=False)
    again = ann.run(lock.acquire, wait=False)
    assert again.token == grant.token
    with pytest.raises(RuntimeError, match="this thread does not hold it"):
        bob.run(lock.release)
    ann.run(lock.release)
    ann.run(lock.release)
    assert bob.run(lock.acquire, wait=False)
    bob.run(lock.release)


def test_a_request_waits_for_another_one_of_its_thread(
    zk: Client, in_thread: Callable[[Callable[[], object]], threading.Thread]
) -> None:
    lock = Lock(zk, "/stock")
    grant = copy_context().run(lock.acquire)
    ended = in_thread(grant.release)
    with copy_context().run(lock.acquire) as other:
        assert other.token > grant.token
    join(ended)


def test_a_request_leaves_its_own_block(zk: Client) -> None:
    """FastAPI enters and exits a dependency in arbitrary threads, each time in a copy of the context."""
    licences = Semaphore(zk, "/licences", 2)

    @contextmanager
    def licence() -> Iterator[Grant]:
        with licences as grant:
            yield grant

    ann, bob = licence(), licence()
    anns, bobs = copy_context().run(ann.__enter__), copy_context().run(bob.__enter__)
    copy_context().run(ann.__exit__, None, None, None)
    bobs.ensure()
    with pytest.raises(PermitLost, match="its block has ended"):
        anns.ensure()
    copy_context().run(bob.__exit__, None, None, None)


def test_a_task_is_not_stopped_by_one_of_its_own_event_loop(zk: Client) -> None:
    lock = Lock(zk, "/stock")

    async def sell() -> None:
        with lock:
            await asyncio.sleep(0)

    async def requests() -> list[BaseException | None]:
        return await asyncio.gather(sell(), sell(), return_exceptions=True)

    first, second = asyncio.run(requests())
    assert first is None
    assert isinstance(second, RuntimeError)
    assert "a task in this event loop" in str(second)
    with lock as grant:
        grant.ensure()


def test_a_warning_explains_why_an_event_loop_is_blocked(
    zk: Client, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(thread_side, "BLOCKED_LOOP_SECONDS", 0.01)
    licences = Semaphore(zk, "/licences", 1)
    permit = licences.acquire()
    told = threading.Event()

    class ReleaseWhenTold(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            permit.release()
            told.set()

    async def handler() -> None:
        with licences:
            assert told.is_set()

    handlers = ReleaseWhenTold()
    logging.getLogger("coord.bridge").addHandler(handlers)
    try:
        asyncio.run(handler())
    finally:
        logging.getLogger("coord.bridge").removeHandler(handlers)
    assert "<Semaphore /licences>" in caplog.text
    assert "coord.aio" in caplog.text


def test_a_thread_cannot_wait_for_its_own_turn(zk: Client) -> None:
    invoices = Once(zk, "/invoices", parallel=True)
    with invoices.turn("4711") as grant:
        assert grant
        with pytest.raises(RuntimeError, match="inside the same turn"), invoices.turn("4711"):
            pytest.fail("it would wait for itself")
    with invoices.turn("4711") as grant:
        assert grant is None
