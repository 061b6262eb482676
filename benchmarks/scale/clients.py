"""Measures the cost of many waiting clients: idle sessions, watches on one znode, and waiters for one lock.

The figures are the server's CPU time (100 % is one core), its memory, and the time until the last client is
notified. The first two benchmarks use raw sockets. The lock waiters use coord's client and `Lock`, each with
its own session.
"""

from __future__ import annotations

import selectors
import socket
import time
from collections.abc import Iterator
from functools import partial
from itertools import cycle
from pathlib import Path
from statistics import median
from types import TracebackType
from typing import Final, Self

import trio

import coord
from benchmarks.harness.output import Figure
from benchmarks.harness.servers import Implementation, Member, scale_servers
from benchmarks.harness.wire import (
    CLOSE,
    PING_FRAME,
    Connection,
    ReplyParser,
    Request,
    ServerError,
    connect_frame,
    create,
    exists,
    frame,
    set_data,
)
from benchmarks.scale.repetition import warm_figures
from coord.recipes import Lock

TIMEOUTS_MS: Final = (30_000, 6_000)
ROUNDS: Final = 3
LOCK_SESSION_SECONDS: Final = 40.0
POLL_SECONDS: Final = 0.05


def idle_sessions(
    implementation: Implementation, directory: Path, sessions: int, seconds: float
) -> Iterator[Figure]:
    for timeout_ms in TIMEOUTS_MS:
        with scale_servers(implementation, 1, directory / str(timeout_ms)) as (server,):
            yield from warm_figures([server], partial(_idle_sessions, server, sessions, timeout_ms, seconds))


def _idle_sessions(server: Member, sessions: int, timeout_ms: int, seconds: float) -> Iterator[Figure]:
    empty, began = server.memory_bytes(), time.monotonic()
    with IdleSessions(server.address, sessions, timeout_ms=timeout_ms) as idle:
        opened = time.monotonic() - began
        idle.keep_alive(min(timeout_ms / 3000, seconds))  # a first round, which is not counted
        cpu, began = server.cpu_seconds(), time.monotonic()
        idle.keep_alive(seconds)
        share = (server.cpu_seconds() - cpu) / (time.monotonic() - began)
        timeout = f"timeout {timeout_ms // 1000} s"
        yield Figure(f"CPU of the server, {timeout}", "% of a core", share * 100)
        if timeout_ms == TIMEOUTS_MS[0]:
            yield Figure("memory", "kB/session", (server.memory_bytes() - empty) / sessions / 1000)
            yield Figure("sessions opened", "/s", sessions / opened)


def watches(implementation: Implementation, directory: Path, count: int) -> Iterator[Figure]:
    with scale_servers(implementation, 1, directory) as (server,):
        yield from warm_figures([server], partial(_watches, server, count))


def _watches(server: Member, count: int) -> Iterator[Figure]:
    with (
        Connection(server.address) as writer,
        IdleSessions(server.address, count, timeout_ms=30_000) as idle,
    ):
        writer.call(create("/watched"))
        times, cpu = [], []
        for number in range(ROUNDS):
            idle.call_on_each(exists("/watched", watch=True))
            before, began = server.cpu_seconds(), time.monotonic()
            writer.call(set_data("/watched", str(number).encode()))
            idle.receive(count)
            times.append(time.monotonic() - began)
            cpu.append(server.cpu_seconds() - before)
    yield Figure("write until the last event", "ms", median(times) * 1000)
    yield Figure("CPU of the server", "us/event", median(cpu) / count * 1e6)


def lock_queue(implementation: Implementation, directory: Path, waiters: int) -> Iterator[Figure]:
    with scale_servers(implementation, 1, directory) as (server,):
        yield from warm_figures([server], partial(_lock_queue, server, waiters))


def _lock_queue(server: Member, waiters: int) -> Iterator[Figure]:
    joining, passing, cpu = trio.run(_queue_for_lock, server, waiters)
    yield Figure("all are queued", "s", joining)
    yield Figure("the queue drains", "s", passing)
    yield Figure("handovers", "/s", waiters / passing)
    yield Figure("CPU of the server", "us/handover", cpu / waiters * 1e6)


async def _queue_for_lock(server: Member, waiters: int) -> tuple[float, float, float]:
    """Return the seconds to enqueue all waiters, the seconds until all have held the lock, and the server's
    CPU seconds for the latter."""
    hosts = f"{server.address[0]}:{server.address[1]}"

    async def keep_connected(task_status: trio.TaskStatus[coord.Client]) -> None:
        async with coord.connect(hosts, timeout=LOCK_SESSION_SECONDS) as zk:
            task_status.started(zk)
            await trio.sleep_forever()

    async with trio.open_nursery() as sessions:  # one task each, because trio cannot nest that many scopes
        first, *clients = [await sessions.start(keep_connected) for _ in range(waiters + 1)]
        passed: list[int] = []

        async def acquire(zk: coord.Client, number: int) -> None:
            async with Lock(zk, "/line"):
                passed.append(number)

        async with trio.open_nursery() as nursery, Lock(first, "/line"):
            began = time.monotonic()
            for number, zk in enumerate(clients):
                nursery.start_soon(acquire, zk, number)
            while len(await first.children("/line")) <= waiters:  # noqa: ASYNC110 - polls the server
                await trio.sleep(POLL_SECONDS)
            joined = time.monotonic()
            cpu = server.cpu_seconds()
        assert len(passed) == waiters
        result = joined - began, time.monotonic() - joined, server.cpu_seconds() - cpu
        sessions.cancel_scope.cancel()
    return result


# -- the idle sessions -----------------------------------------------------------------------------

BATCH_SIZE: Final = 50
"""The number of concurrent handshakes or requests. Apache ZooKeeper closes a connection whose handshake has
waited for ten seconds."""
RECEIVE_BYTES: Final = 1 << 18
TIMEOUT_SECONDS: Final = 30.0


class _IdleConnection:
    __slots__ = ("frames", "socket")

    def __init__(self, address: tuple[str, int]) -> None:
        self.socket = socket.create_connection(address, TIMEOUT_SECONDS)
        self.frames = ReplyParser()

    def receive(self) -> int:
        """Read from the socket, and return the number of complete replies and events."""
        data = self.socket.recv(RECEIVE_BYTES)
        if not data:
            raise ServerError("the server closed a connection")
        return len(self.frames.feed(data))


class IdleSessions:
    """Thousands of sessions in one process, each on its own connection, with one selector.

    Pings are spread evenly over a third of the timeout, like those of clients that connected at different
    times. Methods raise `ServerError` if the server closes a connection.
    """

    def __init__(self, address: tuple[str, int], size: int, *, timeout_ms: int) -> None:
        """Open all connections. Raises `OSError`."""
        self._timeout_ms = timeout_ms
        self._selector = selectors.DefaultSelector()
        self._connections: list[_IdleConnection] = []
        try:
            for first in range(0, size, BATCH_SIZE):
                self._open(address, min(BATCH_SIZE, size - first))
        except BaseException:
            self.close()
            raise

    def _open(self, address: tuple[str, int], count: int) -> None:
        new: list[_IdleConnection] = []
        for _ in range(count):
            new.append(_IdleConnection(address))
            self._connections.append(new[-1])
            new[-1].socket.sendall(connect_frame(self._timeout_ms))
        for connection in new:
            while connection.frames.session is None:
                connection.receive()
            self._selector.register(connection.socket, selectors.EVENT_READ, connection)

    def keep_alive(self, seconds: float) -> None:
        """Send the heartbeats of all sessions for `seconds`, and wait until all are answered."""
        interval = self._timeout_ms / 3000 / len(self._connections)
        began, sent, answered = time.monotonic(), 0, 0
        order = cycle(self._connections)
        while (passed := time.monotonic() - began) < seconds:
            while sent * interval <= passed:
                next(order).socket.sendall(PING_FRAME)
                sent += 1
            answered += self._poll(timeout=0.005)
        self.receive(sent - answered)

    def call_on_each(self, request: Request) -> None:
        """Send the same request on all connections, and wait for all replies."""
        data = frame(1, request)
        for first in range(0, len(self._connections), BATCH_SIZE):
            batch = self._connections[first : first + BATCH_SIZE]
            for connection in batch:
                connection.socket.sendall(data)
            self.receive(len(batch))

    def receive(self, count: int) -> None:
        """Wait for `count` replies and events. Raises `TimeoutError`."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while count > 0:
            count -= self._poll(timeout=1.0)
            if time.monotonic() > deadline:
                raise TimeoutError(f"{count} answers have not come")

    def _poll(self, timeout: float) -> int:
        return sum(key.data.receive() for key, _ in self._selector.select(timeout))

    def _close_sessions(self) -> None:
        """Sessions that were left to expire would disturb a repetition."""
        for connection in self._connections:
            connection.socket.sendall(frame(1, CLOSE))
        for connection in self._connections:
            connection.socket.recv(RECEIVE_BYTES)

    def close(self) -> None:
        for connection in self._connections:
            connection.socket.close()
        self._selector.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            if error is None:
                self._close_sessions()
        finally:
            self.close()
