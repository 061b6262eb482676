"""Implements the workloads of `benchmarks.client.measure` for coord's three APIs, kazoo and aiozk."""

from __future__ import annotations

import asyncio
import threading
import time
from abc import abstractmethod
from collections.abc import AsyncIterator, Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractAsyncContextManager, AsyncExitStack, ExitStack, asynccontextmanager
from dataclasses import dataclass
from importlib.util import find_spec
from typing import Any, Final

import trio
from kazoo.client import KazooClient

import coord
from benchmarks.client.measure import (
    CALLERS,
    DATA,
    ROOT,
    SESSION_SECONDS,
    Figures,
    Library,
    Sizes,
    measure_library,
    watched_paths,
)
from coord import aio, blocking

# -- libraries whose callers are tasks -------------------------------------------------------------

Operations = dict[str, Callable[[], Awaitable[object]]]


class TaskLibrary(Library):
    """A library whose callers are tasks."""

    operations: Operations

    @abstractmethod
    async def open(self, stack: AsyncExitStack) -> Any:
        """A client that is connected until `stack` is closed."""

    @asynccontextmanager
    async def more_clients(self, count: int) -> AsyncIterator[bool]:
        async with AsyncExitStack() as stack:
            for _ in range(count):
                await self.open(stack)
            yield True

    async def sequential(self, operation: str, count: int) -> bool:
        call = self.operations[operation]
        for _ in range(count):
            await call()
        return True

    async def concurrent(self, operation: str, per_caller: int) -> None:
        async def work() -> None:
            await self.sequential(operation, per_caller)

        await self.run_concurrently([work] * CALLERS)

    @abstractmethod
    async def run_concurrently(self, work: list[Callable[[], Awaitable[object]]]) -> None:
        """Run all of `work` at the same time, each in a task."""


class Coord(TaskLibrary):
    """coord's client for trio or for asyncio, whose methods are the same."""

    def __init__(self, connect: Callable[..., Any], hosts: str, stack: AsyncExitStack) -> None:
        self._hosts = hosts
        self._connect = connect
        self._stack = stack

    async def open(self, stack: AsyncExitStack) -> Any:
        return await stack.enter_async_context(self._connect(self._hosts, timeout=SESSION_SECONDS))

    async def start(self) -> None:
        self.zk = zk = await self.open(self._stack)
        self.operations = {"get": lambda: zk.get(ROOT), "set": lambda: zk.set(ROOT, DATA)}

    async def watch_latency(self) -> float | None:
        began = ended = 0.0
        with self.zk.watch() as watch:
            await self.zk.get(ROOT, watch=watch)

            async def on_event() -> None:
                nonlocal ended
                await watch.wait()
                ended = time.perf_counter()

            async def change() -> None:
                nonlocal began
                began = time.perf_counter()
                await self.zk.set(ROOT, DATA)

            await self.run_concurrently([on_event, change])
        return ended - began

    async def fire_watches(self, paths: list[str]) -> float | None:
        with self.zk.watch() as watch:
            for path in paths:
                await self.zk.get(path, watch=watch)
            began = time.perf_counter()
            async with self.zk.transaction() as tx:
                for path in paths:
                    tx.set(path, DATA)
            for _ in paths:
                await watch.wait()
            return time.perf_counter() - began


class CoordTrio(Coord):
    async def run_concurrently(self, work: list[Callable[[], Awaitable[object]]]) -> None:
        async with trio.open_nursery() as nursery:
            for function in work:
                nursery.start_soon(function)


class CoordAsyncio(Coord):
    async def run_concurrently(self, work: list[Callable[[], Awaitable[object]]]) -> None:
        await asyncio.gather(*(function() for function in work))


class Aiozk(TaskLibrary):
    def __init__(self, hosts: str, stack: AsyncExitStack) -> None:
        self._hosts = hosts
        self._stack = stack

    async def open(self, stack: AsyncExitStack) -> Any:
        import aiozk

        zk = aiozk.ZKClient(self._hosts, session_timeout=SESSION_SECONDS)
        await zk.start()
        stack.push_async_callback(zk.close)
        return zk

    async def start(self) -> None:
        self.zk = zk = await self.open(self._stack)
        self.operations = {
            "get": lambda: zk.get(ROOT),
            "set": lambda: zk.set_data(ROOT, DATA, force=True),
        }

    async def run_concurrently(self, work: list[Callable[[], Awaitable[object]]]) -> None:
        await asyncio.gather(*(function() for function in work))

    async def watch_latency(self) -> float | None:
        ended = 0.0

        def on_event(_: object) -> None:
            nonlocal ended
            ended = time.perf_counter()

        event = await self._set_watch(ROOT)
        event.add_done_callback(on_event)
        began = time.perf_counter()
        await self.zk.set_data(ROOT, DATA, force=True)
        await event
        return ended - began

    async def fire_watches(self, paths: list[str]) -> float | None:
        events = [await self._set_watch(path) for path in paths]
        began = time.perf_counter()
        transaction = self.zk.begin_transaction()
        for path in paths:
            transaction.set_data(path, DATA)
        await transaction.commit()
        await asyncio.gather(*events)
        return time.perf_counter() - began

    async def _set_watch(self, path: str) -> asyncio.Future[None]:
        from aiozk import WatchEvent

        event: asyncio.Future[None] = self.zk.wait_for_events([WatchEvent.DATA_CHANGED], path)
        await self.zk.get(path, watch=True)
        return event


# -- libraries whose callers are threads -----------------------------------------------------------


class ThreadLibrary(Library):
    """A library whose callers are threads. Its coroutines block, because the process runs nothing else."""

    operations: dict[str, Callable[[], object]]

    def __init__(self, hosts: str, stack: ExitStack) -> None:
        self._hosts = hosts
        self.zk = zk = self.open(stack)
        self.operations = {"get": lambda: zk.get(ROOT), "set": lambda: zk.set(ROOT, DATA)}

    @abstractmethod
    def open(self, stack: ExitStack) -> Any:
        """A client that is connected until `stack` is closed."""

    @asynccontextmanager
    async def more_clients(self, count: int) -> AsyncIterator[bool]:
        with ExitStack() as stack:
            for _ in range(count):
                self.open(stack)
            yield True

    async def sequential(self, operation: str, count: int) -> bool:
        self._calls(operation, count)
        return True

    def _calls(self, operation: str, count: int) -> None:
        call = self.operations[operation]
        for _ in range(count):
            call()

    async def concurrent(self, operation: str, per_caller: int) -> None:
        with ThreadPoolExecutor(CALLERS) as executor:
            futures = [executor.submit(self._calls, operation, per_caller) for _ in range(CALLERS)]
        for future in futures:
            future.result()  # raises if a call has failed


class CoordBlocking(ThreadLibrary):
    def open(self, stack: ExitStack) -> Any:
        return stack.enter_context(blocking.connect(self._hosts, timeout=SESSION_SECONDS))

    async def watch_latency(self) -> float | None:
        with ThreadPoolExecutor(1) as executor, self.zk.watch() as watch:
            self.zk.get(ROOT, watch=watch)

            def time_of_event() -> float:
                watch.wait()
                return time.perf_counter()

            ended = executor.submit(time_of_event)
            began = time.perf_counter()
            self.zk.set(ROOT, DATA)
            return ended.result() - began

    async def fire_watches(self, paths: list[str]) -> float | None:
        with self.zk.watch() as watch:
            for path in paths:
                self.zk.get(path, watch=watch)
            began = time.perf_counter()
            with self.zk.transaction() as tx:
                for path in paths:
                    tx.set(path, DATA)
            for _ in paths:
                watch.wait()
            return time.perf_counter() - began


class Kazoo(ThreadLibrary):
    def open(self, stack: ExitStack) -> Any:
        zk = KazooClient(self._hosts, timeout=SESSION_SECONDS)
        zk.start()
        stack.callback(zk.close)
        stack.callback(zk.stop)
        return zk

    async def watch_latency(self) -> float | None:
        ended = 0.0
        fired = threading.Event()

        def on_event(_: object) -> None:
            nonlocal ended
            ended = time.perf_counter()
            fired.set()

        self.zk.get(ROOT, watch=on_event)
        began = time.perf_counter()
        self.zk.set(ROOT, DATA)
        fired.wait()
        return ended - began

    async def fire_watches(self, paths: list[str]) -> float | None:
        left = len(paths)
        fired = threading.Event()

        def on_event(_: object) -> None:  # always called in the same thread of kazoo
            nonlocal left
            left -= 1
            if left == 0:
                fired.set()

        for path in paths:
            self.zk.get(path, watch=on_event)
        began = time.perf_counter()
        with self.zk.transaction() as tx:
            for path in paths:
                tx.set_data(path, DATA)
        fired.wait()
        return time.perf_counter() - began


class KazooAsync(Library):
    """kazoo's asynchronous API: one thread with a hundred pending requests."""

    def __init__(self, hosts: str, stack: ExitStack) -> None:
        zk = Kazoo(hosts, stack).zk
        self._operations: dict[str, Callable[[], Any]] = {
            "get": lambda: zk.get_async(ROOT),
            "set": lambda: zk.set_async(ROOT, DATA),
        }

    async def concurrent(self, operation: str, per_caller: int) -> None:
        call = self._operations[operation]
        for _ in range(per_caller):
            for result in [call() for _ in range(CALLERS)]:
                result.get()


# -- the list of libraries -------------------------------------------------------------------------


@dataclass(frozen=True)
class Kind:
    """How to connect with a library, and which event loop runs its coroutines."""

    connected: Callable[[str], AbstractAsyncContextManager[Library]]
    loop: str = "asyncio"
    needs: str = ""
    """The name of an optional package that the library requires."""


def _task_connector(make: Callable[[str, AsyncExitStack], Any]) -> Callable[[str], Any]:
    @asynccontextmanager
    async def connected(hosts: str) -> AsyncIterator[Library]:
        async with AsyncExitStack() as stack:
            library = make(hosts, stack)
            await library.start()
            yield library

    return connected


def _thread_connector(make: Callable[[str, ExitStack], Library]) -> Callable[[str], Any]:
    @asynccontextmanager
    async def connected(hosts: str) -> AsyncIterator[Library]:
        with ExitStack() as stack:
            yield make(hosts, stack)

    return connected


LIBRARIES: Final[dict[str, Kind]] = {
    "coord": Kind(_task_connector(lambda *arguments: CoordTrio(coord.connect, *arguments)), loop="trio"),
    "coord.aio": Kind(_task_connector(lambda *arguments: CoordAsyncio(aio.connect, *arguments))),
    "coord.blocking": Kind(_thread_connector(CoordBlocking)),
    "kazoo": Kind(_thread_connector(Kazoo)),
    "kazoo, async API": Kind(_thread_connector(KazooAsync)),
    "aiozk": Kind(_task_connector(Aiozk), needs="aiozk"),
}


def libraries() -> list[str]:
    """The names of the libraries that are installed."""
    return [name for name, kind in LIBRARIES.items() if not kind.needs or find_spec(kind.needs)]


async def prepare(hosts: str, sizes: Sizes) -> None:
    """Create the znodes that are read, set and watched."""
    async with coord.connect(hosts, timeout=SESSION_SECONDS) as zk:
        await zk.ensure_path(ROOT)
        await zk.set(ROOT, DATA)
        for path in watched_paths(sizes.watches):
            await zk.ensure_path(path)


def measure_by_name(name: str, hosts: str, sizes: Sizes) -> Figures:
    """Measure one of `LIBRARIES`, in this process."""
    kind = LIBRARIES[name]

    async def run() -> Figures:
        async with kind.connected(hosts) as library:
            return await measure_library(library, sizes)

    return trio.run(run) if kind.loop == "trio" else asyncio.run(run())
