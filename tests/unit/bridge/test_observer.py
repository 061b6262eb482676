"""An observer receives the same callbacks from threaded and asyncio clients as from a trio client."""

from __future__ import annotations

import asyncio
import threading
from contextvars import ContextVar, copy_context

import coord
from coord import aio, blocking
from tests.support.recording import Recorder
from tests.unit.bridge.world import World

TOLD = [
    *(("wait_began", "Lock", "/lock"), ("granted", "Lock", "/lock")),
    *(("request_ended", "exists", "/a"), ("released", "Lock", "/lock")),
]


who: ContextVar[str] = ContextVar("who", default="nobody")


class RequestingObserver(coord.Observer):
    def __init__(self) -> None:
        self.askers: set[str] = set()

    def request_ended(self, operation: str, path: str, seconds: float, error: str) -> None:
        self.askers.add(who.get())

    def released(self, recipe: str, path: str, held: float) -> None:
        self.askers.add(f"holder: {who.get()}")


def recorded_calls(seen: Recorder) -> list[tuple[object, ...]]:
    """Return the recorded callbacks, without the lock's own requests and without durations."""
    return [event[:3] for event in seen.events if event[:3] in TOLD]


def test_the_observer_sees_the_calls_of_threads(world: World) -> None:
    seen = Recorder()
    with blocking.connect(world.hosts, observer=seen) as zk, blocking.Lock(zk, "/lock"):
        zk.exists("/a")
    assert recorded_calls(seen) == TOLD


def test_the_observer_sees_the_calls_of_asyncio(world: World) -> None:
    seen = Recorder()

    async def main() -> None:
        async with aio.connect(world.hosts, observer=seen) as zk, aio.Lock(zk, "/lock"):
            await zk.exists("/a")

    asyncio.run(main())
    assert recorded_calls(seen) == TOLD


class ThreadRecorder(blocking.Observer):
    def __init__(self) -> None:
        self.threads: set[int] = set()

    def request_ended(self, operation: str, path: str, seconds: float, error: str) -> None:
        self.threads.add(threading.get_ident())


def test_it_is_called_in_the_trio_thread(world: World) -> None:
    seen = ThreadRecorder()
    with blocking.connect(world.hosts, observer=seen) as zk:
        zk.exists("/a")  # made by a trio task
        zk.set("/", b"")  # made without one
    assert seen.threads == {world.portal.call_sync(threading.get_ident)}


def test_it_is_called_in_the_context_of_the_caller(world: World) -> None:
    seen = RequestingObserver()

    def ask() -> None:
        who.set("a thread")
        with blocking.connect(world.hosts, observer=seen) as zk, blocking.Lock(zk, "/lock"):
            zk.exists("/a")
            zk.set("/", b"")

    async def main() -> None:
        who.set("a task")
        async with aio.connect(world.hosts, observer=seen) as zk, aio.Lock(zk, "/lock"):
            await zk.exists("/a")
            await zk.set("/", b"")

    copy_context().run(ask)
    asyncio.run(main())
    assert seen.askers == {"a thread", "holder: a thread", "a task", "holder: a task"}
