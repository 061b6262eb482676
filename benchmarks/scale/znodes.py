"""Measures one server with many znodes: loading, memory, snapshots, garbage collection and restarts.

The znodes are spread over many parents, and are created by multi requests on one connection. The load is
timed on a server of its own, so that its warm-up does not lengthen the log that a restart replays.

- Memory is resident memory, minus that of the empty server.
- No snapshot is due while loading. The server is then restarted with a small ``snapCount``, so
  that the probe's writes trigger back-to-back snapshots.
- A restart is timed from ``kill -9`` until a session opens and the last znode is read.
"""

from __future__ import annotations

import re
import select
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from statistics import quantiles
from types import TracebackType
from typing import Final, NamedTuple, Self

from benchmarks.harness.output import Figure
from benchmarks.harness.servers import START_SECONDS, Implementation, Member, scale_servers
from benchmarks.harness.wire import Connection, Request, create, create_many, get_data, set_data
from benchmarks.scale.repetition import warm_figures

PER_MULTI: Final = 100
MULTIS_WINDOW: Final = 20
CHILDREN: Final = 1000
"""The number of children per parent."""
DATA: Final = bytes(100)
PROBE_SECONDS_MAX: Final = 120.0
"""The timeout for a million znodes. It grows with the number of znodes, like that of a restart."""
SNAPSHOTS: Final = 2
NO_SNAPSHOTS: Final = {"snapCount": "1000000000", "snapSizeLimitInKb": "1000000000"}
_SNAPSHOT_LOGGED: Final = re.compile(r"snapshot written|Snapshot taken in")
"""Matches the line that either server logs when a snapshot is complete."""


def measure(implementation: Implementation, directory: Path, znodes: int, seconds: float) -> Iterator[Figure]:
    """The figures, as they are measured."""
    with scale_servers(implementation, 1, directory / "load", NO_SNAPSHOTS) as (server,):
        yield from warm_figures([server], partial(_timed_load, server, znodes, seconds))
    with scale_servers(implementation, 1, directory / "restarts") as (server,):
        empty = server.memory_bytes()
        with Connection(server.address) as connection:
            _load(connection, znodes)
        server.configure(f"snapCount={max(2, int(seconds / WRITE_SECONDS / 2))}")
        yield from _restart(server, znodes, empty, "the log")
        snapshots = partial(_snapshots, server, PROBE_SECONDS_MAX * _timeout_factor(znodes))
        yield from warm_figures([server], snapshots, keep_znodes=True)
        yield from _restart(server, znodes, empty, "snapshot and log")


def _timed_load(server: Member, znodes: int, seconds: float) -> Iterator[Figure]:
    empty = server.memory_bytes()
    began, cpu = time.monotonic(), server.cpu_seconds()
    with Connection(server.address) as connection:
        _load(connection, znodes)
    yield Figure("load, multis of 100", "znodes/s", znodes / (time.monotonic() - began))
    yield Figure("CPU of the load", "us/znode", (server.cpu_seconds() - cpu) / znodes * 1e6)
    yield Figure("memory after the load", "bytes/znode", (server.memory_bytes() - empty) / znodes)
    with Probe(server.address, path_of(0), path_of(1)) as probe:
        until = time.monotonic() + seconds
        probe.run(until=lambda: time.monotonic() >= until)
    for kind, latencies in (("read", probe.reads), ("write", probe.writes)):
        yield Figure(f"{kind}, p99, no snapshot", "ms", p99(latencies) * 1000)
    yield from _pauses(server, "load", began)


def _load(connection: Connection, znodes: int) -> None:
    connection.call(create("/scale"))
    for number in range(-(-znodes // CHILDREN)):
        connection.call(create(_parent(number)))
    multis = (
        create_many((path_of(number), DATA) for number in range(first, min(first + PER_MULTI, znodes)))
        for first in range(0, znodes, PER_MULTI)
    )
    for _ in connection.pipeline(multis, MULTIS_WINDOW):
        pass


def _parent(number: int) -> str:
    return f"/scale/{number:04d}"


def path_of(znode: int) -> str:
    """The path of a loaded znode."""
    return f"{_parent(znode // CHILDREN)}/{znode:07d}"


def _restart(server: Member, znodes: int, empty: int, source: str) -> Iterator[Figure]:
    server.kill()
    began = time.monotonic()
    server.start()
    server.wait(START_SECONDS * _timeout_factor(znodes))
    with Connection(server.address) as connection:
        connection.call(get_data(path_of(znodes - 1)))
    yield Figure(f"kill -9 until it serves again, from {source}", "s", time.monotonic() - began)
    yield Figure("memory after that", "bytes/znode", (server.memory_bytes() - empty) / znodes)


def _timeout_factor(znodes: int) -> float:
    return max(1.0, znodes / 1_000_000)


def _snapshots(server: Member, seconds: float) -> Iterator[Figure]:
    with Probe(server.address, path_of(0), path_of(1)) as during:
        made, began = _snapshots_made(server), time.monotonic()
        during.run(until=_throttled(lambda: _snapshots_made(server) >= made + SNAPSHOTS, began + seconds))
    yield Figure("back-to-back snapshots", "s each", (time.monotonic() - began) / SNAPSHOTS)
    for kind, latencies in (("read", during.reads), ("write", during.writes)):
        yield Figure(f"{kind}, p99, while one is made", "ms", p99(latencies) * 1000)
        yield Figure(f"{kind}, longest, while one is made", "ms", worst(latencies) * 1000)
    yield from _pauses(server, "snapshots", began)


def _snapshots_made(server: Member) -> int:
    return len(_SNAPSHOT_LOGGED.findall(server.log()))


def _throttled(happened: Callable[[], bool], deadline: float) -> Callable[[], bool]:
    """Wrap `happened` to run at most ten times per second, and to raise `TimeoutError` at `deadline`."""
    next_check = 0.0

    def check() -> bool:
        nonlocal next_check
        now = time.monotonic()
        if now < next_check:
            return False
        next_check = now + 0.1
        if now > deadline:
            raise TimeoutError("no snapshots were made")
        return happened()

    return check


def _pauses(server: Member, when: str, since: float) -> Iterator[Figure]:
    if server.implementation == Implementation.COORD:
        longest = max(server.gc_pauses(since, time.monotonic()), default=0.0)
        yield Figure(f"longest pause of the collector ({when})", "ms", longest * 1000)


# -- the latency probe -----------------------------------------------------------------------------

READ_SECONDS: Final = 0.002
WRITE_SECONDS: Final = 0.005
"""The intervals between the probe's reads and between its writes."""


class Latency(NamedTuple):
    due: float
    """The time at which the request was scheduled, on the monotonic clock."""
    seconds: float


class _Stream:
    def __init__(self, connection: Connection, request: Request, interval: float) -> None:
        self.connection, self.request, self.interval = connection, request, interval
        self.due = time.monotonic()
        self.in_flight = False
        self.latencies: list[Latency] = []

    def send(self) -> None:
        self.connection.send([self.request])
        self.in_flight = True

    def receive(self) -> None:
        replies = self.connection.poll()
        if replies:
            self.latencies.append(Latency(self.due, time.monotonic() - self.due))
            self.due += self.interval
            self.in_flight = False


class Probe:
    """Sends reads and writes at a steady rate, on one connection each, and records their latencies.

    Each connection has at most one request in flight. A request that is delayed by the previous one is timed
    from when it was due. If the server stalls for a second, all requests of that second therefore show it (no
    coordinated omission).
    """

    def __init__(self, address: tuple[str, int], read_path: str, write_path: str) -> None:
        self._connections = [Connection(address), Connection(address)]
        reads = _Stream(self._connections[0], get_data(read_path), READ_SECONDS)
        writes = _Stream(self._connections[1], set_data(write_path, b"probe"), WRITE_SECONDS)
        self._streams = {self._connections[0].socket: reads, self._connections[1].socket: writes}
        self.reads, self.writes = reads.latencies, writes.latencies

    def run(self, until: Callable[[], bool]) -> None:
        """Run until `until()` is true, which is checked after each request."""
        for stream in self._streams.values():
            stream.due = time.monotonic()
        while not until():
            now = time.monotonic()
            for stream in self._streams.values():
                if not stream.in_flight and stream.due <= now:
                    stream.send()
            waiting = [sock for sock, stream in self._streams.items() if stream.in_flight]
            next_due = min((s.due for s in self._streams.values() if not s.in_flight), default=now + 1)
            ready, _, _ = select.select(waiting, [], [], max(0.0, next_due - time.monotonic()))
            for sock in ready:
                self._streams[sock].receive()
        for stream in self._streams.values():
            while stream.in_flight:
                stream.receive()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for connection in self._connections:
            connection.close()


def p99(latencies: Sequence[Latency]) -> float:
    """The 99th percentile, in seconds."""
    return quantiles([latency.seconds for latency in latencies], n=100, method="inclusive")[98]


def worst(latencies: Sequence[Latency]) -> float:
    return max(latency.seconds for latency in latencies)
