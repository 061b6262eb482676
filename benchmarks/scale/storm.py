"""``python -m benchmarks.scale.storm``: measures a reconnection storm, in which all clients reconnect at
once.

Each client resumes its session and restores its watches. A client that is rejected or times out retries
within a second, as the Java client does. Meanwhile a probe process stays connected and measures read latency.
With ``--writer``, another process keeps `WRITER_DEPTH` transactions in flight. With ``--members``, each
session resumes at another member of an ensemble, and reads once.

Synopsis::

    python -m benchmarks.scale.storm --clients 10000 --server coord --server zookeeper
    python -m benchmarks.scale.storm --clients 2000 --watches 400 --writer --server coord --server zookeeper
    python -m benchmarks.scale.storm --clients 2000 --members 3
"""

from __future__ import annotations

import argparse
import random
import selectors
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from heapq import heappop, heappush
from itertools import count
from pathlib import Path
from typing import Final

from benchmarks.harness.output import Figure
from benchmarks.harness.servers import Implementation, jvms_of, scale_servers
from benchmarks.harness.warm_up import WarmUp
from benchmarks.harness.wire import (
    HOST,
    NEW_SESSION,
    Connection,
    ReplyParser,
    connect_frame,
    create_many,
    exists,
    frame,
    multi,
    set_data,
)
from coord.wire.records import Op, SetWatchesRequest, StatReply, Xid

TIMEOUT_MS: Final = 30_000
TIMEOUT_SECONDS: Final = 10.0
PROBE_PAUSE_SECONDS: Final = 0.001
WRITER_DEPTH: Final = 1000
WRITER_OPERATIONS: Final = 10
"""The number of setData operations in each of the writer's transactions."""
_WRITTEN: Final = "/written"


class _Client:
    __slots__ = ("began", "frames", "member", "session", "socket")

    def __init__(self, member: int) -> None:
        self.member = member  # the index of the server to connect to
        self.socket: socket.socket | None = None
        self.session, self.frames = NEW_SESSION, ReplyParser()
        self.began = 0.0


class Storm:
    def __init__(self, addresses: list[tuple[str, int]], size: int, watches: SetWatchesRequest) -> None:
        self._addresses = addresses
        self._restore = frame(Xid.SET_WATCHES, (Op.SET_WATCHES, watches.encode()))
        self._last_xid: int = Xid.SET_WATCHES
        if len(addresses) > 1:
            self._last_xid = 1
            self._restore += frame(self._last_xid, exists("/watched"))
        self._clients = [_Client(number % len(addresses)) for number in range(size)]
        self._selector = selectors.DefaultSelector()
        self._numbers = count()
        self._due: list[tuple[float, int, _Client]] = []  # a heap, by the time of the next attempt
        self._waiting: dict[_Client, None] = {}  # connected, not served yet; oldest first
        self._served: set[_Client] = set()
        self.lost = self.retries = 0

    def connect_all(self, concurrency: int) -> float:
        """Connect all clients, `concurrency` at a time. Return the seconds until all have their replies."""
        began = time.monotonic()
        self._due = [(0.0, next(self._numbers), client) for client in self._clients]
        self._served.clear()
        while len(self._served) < len(self._clients):
            now = time.monotonic()
            while self._due and self._due[0][0] <= now and len(self._waiting) < concurrency:
                self._connect(heappop(self._due)[2])
            while self._waiting and (oldest := next(iter(self._waiting))).began < now - TIMEOUT_SECONDS:
                self._retry(oldest)
            for key, mask in self._selector.select(0.05):
                if mask & selectors.EVENT_WRITE:
                    self._send_handshake(key.data)
                else:
                    self._receive(key.data)
        return time.monotonic() - began

    def disconnect_all(self) -> None:
        """Close all connections without closing the sessions. Each client moves on to the next member."""
        for client in self._clients:
            self._disconnect(client)
            client.member = (client.member + 1) % len(self._addresses)

    def _connect(self, client: _Client) -> None:
        client.socket = sock = socket.socket()
        sock.setblocking(False)
        sock.connect_ex(self._addresses[client.member])
        client.frames, client.began = ReplyParser(), time.monotonic()
        self._waiting[client] = None
        self._selector.register(sock, selectors.EVENT_WRITE, client)

    def _send_handshake(self, client: _Client) -> None:
        assert client.socket is not None
        try:
            client.socket.send(connect_frame(TIMEOUT_MS, client.session))
        except OSError:
            pass  # reading shows the error, too
        self._selector.modify(client.socket, selectors.EVENT_READ, client)

    def _receive(self, client: _Client) -> None:
        assert client.socket is not None
        try:
            data = client.socket.recv(4096)
        except OSError:
            data = b""
        if not data:
            self._retry(client)
            return
        before = client.frames.session
        replies = client.frames.feed(data)
        if before is None and (session := client.frames.session) is not None:
            if client.session.id not in (0, session.id):
                self.lost += 1
                client.session = NEW_SESSION
                self._retry(client)
                return
            client.session = session
            client.socket.settimeout(TIMEOUT_SECONDS)  # many watches may not fit into the send buffer
            with suppress(OSError):  # reading shows the error, too
                client.socket.sendall(self._restore)
            client.socket.setblocking(False)
        if any(reply.xid == self._last_xid for reply in replies):
            self._waiting.pop(client, None)
            self._served.add(client)

    def _retry(self, client: _Client) -> None:
        self._disconnect(client)
        self._waiting.pop(client, None)
        self._served.discard(client)
        self.retries += 1
        heappush(self._due, (time.monotonic() + random.random(), next(self._numbers), client))

    def _disconnect(self, client: _Client) -> None:
        if client.socket is not None:
            self._selector.unregister(client.socket)
            client.socket.close()
            client.socket = None


def probe(port: int) -> None:
    """Read a znode in a loop. For each line on standard input, print the new latencies in milliseconds.

    An empty line ends the loop.
    """
    request = exists("/watched")
    waiting = selectors.DefaultSelector()
    waiting.register(sys.stdin, selectors.EVENT_READ)
    with Connection(("127.0.0.1", port)) as connection:
        times: list[float] = []
        while True:
            began = time.monotonic()
            connection.call(request)
            times.append((time.monotonic() - began) * 1000)
            if waiting.select(PROBE_PAUSE_SECONDS):
                if not sys.stdin.readline().strip():
                    return
                print(" ".join(f"{latency:.2f}" for latency in times), flush=True)
                times.clear()


def write(port: int) -> None:
    """Keep `WRITER_DEPTH` transactions in flight until the process is killed."""
    half = [multi([set_data(_WRITTEN, bytes(50))] * WRITER_OPERATIONS)] * (WRITER_DEPTH // 2)
    with Connection((HOST, port), seconds=600) as connection:
        connection.send(half)
        while True:
            connection.send(half)
            connection.replies(len(half))


@contextmanager
def _writing(port: int) -> Iterator[None]:
    with subprocess.Popen(
        [sys.executable, "-m", "benchmarks.scale.storm", "--write-to", str(port)]
    ) as writer:
        try:
            while writer.poll() is None and not _transactions_written((HOST, port)):
                time.sleep(0.1)
            yield
            if writer.poll() is not None:
                raise RuntimeError("the writer has failed, so the measurement is invalid")
        finally:
            writer.kill()


def _transactions_written(address: tuple[str, int]) -> float:
    with Connection(address) as connection:
        stat = StatReply.from_bytes(connection.call(exists(_WRITTEN)).body).stat
        connection.close_session()
    return stat.version / WRITER_OPERATIONS


def _create_znodes(address: tuple[str, int], watches: int) -> SetWatchesRequest:
    """Return the request that restores this many watches: a data and a child watch on each znode."""
    paths = [f"/watched/state-of-collection-{number:05}" for number in range((watches + 1) // 2)]
    with Connection(address) as connection:
        reply = connection.call(create_many((path, b"") for path in ("/watched", _WRITTEN, *paths)))
    return SetWatchesRequest(reply.zxid, paths, [], paths[: watches // 2])


def storm(
    implementation: Implementation, directory: Path, size: int, watches: int, writer: bool, members: int
) -> Iterable[Figure]:
    with scale_servers(implementation, members, directory) as servers, ExitStack() as stack:
        server = servers[0]
        addresses = [member.address for member in servers]
        warm_up = WarmUp(jvms_of(servers))
        warm_up.run_steady_load(addresses)
        clients = Storm(addresses, size, _create_znodes(server.address, watches))
        stack.callback(clients.disconnect_all)
        command = [sys.executable, "-m", "benchmarks.scale.storm", "--probe", str(server.address[1])]
        prober = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        stack.enter_context(prober)
        clients.connect_all(50)
        if writer:
            stack.enter_context(_writing(server.address[1]))
        for _ in warm_up.before_event():
            clients.disconnect_all()
            clients.connect_all(50)
        clients.retries = 0
        _latencies(prober)
        time.sleep(2)
        yield from _latency_figures("before", _latencies(prober))
        written = _transactions_written(server.address)
        clients.disconnect_all()
        cpu, began = server.cpu_seconds(), time.monotonic()
        yield Figure("until all are back", "s", clients.connect_all(size))
        yield from _latency_figures("meanwhile", _latencies(prober))
        yield Figure("the first server's CPU time", "s", server.cpu_seconds() - cpu)
        if writer:
            rate = (_transactions_written(server.address) - written) / (time.monotonic() - began)
            yield Figure("the writer's transactions meanwhile", "/s", rate)
        yield Figure("sessions lost", "", float(clients.lost))
        yield Figure("connections tried again", "", float(clients.retries))
        yield from warm_up.figures()
        prober.communicate("\n")


def _latencies(prober: subprocess.Popen[str]) -> list[float]:
    """Return the probe's latencies since the last call, sorted and in milliseconds."""
    assert prober.stdin is not None
    assert prober.stdout is not None
    print("now", file=prober.stdin, flush=True)
    return sorted(map(float, prober.stdout.readline().split()))


def _latency_figures(when: str, times: list[float]) -> Iterable[Figure]:
    for name, value in (
        ("median", times[len(times) // 2]),
        ("p99", times[len(times) * 99 // 100]),
        ("longest", times[-1]),
    ):
        yield Figure(f"latency {when}, {name}", "ms", value)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--clients", type=int, default=10_000)
    parser.add_argument("--watches", type=int, default=1, help="how many watches each client restores")
    parser.add_argument("--members", type=int, default=1, help="the size of the ensemble")
    parser.add_argument("--writer", action="store_true", help="saturate the server with transactions")
    parser.add_argument(
        "--server", action="append", choices=[implementation.value for implementation in Implementation]
    )
    parser.add_argument("--probe", type=int, help=argparse.SUPPRESS)
    parser.add_argument("--write-to", type=int, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.probe:
        probe(options.probe)
        return
    if options.write_to:
        write(options.write_to)
    for name in options.server or ["coord"]:
        with tempfile.TemporaryDirectory() as directory:
            figures = storm(
                Implementation(name),
                Path(directory),
                options.clients,
                options.watches,
                options.writer,
                options.members,
            )
            for figure in figures:
                print(f"{name:10} {figure.name:40} {figure.value:10.2f} {figure.unit}", flush=True)


if __name__ == "__main__":
    main()
