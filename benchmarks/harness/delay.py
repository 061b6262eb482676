"""A TCP relay that stands for a network between a client and its server. It needs no privileges."""

from __future__ import annotations

import socket
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from socketserver import BaseRequestHandler, ThreadingTCPServer
from threading import Thread
from typing import Final

from benchmarks.harness.wire import HOST

CHUNK_BYTES: Final = 64 * 1024


@contextmanager
def delayed(port: int, round_trip_seconds: float) -> Iterator[int]:
    """Yield a port whose connections lead to `port`, with a longer round trip."""

    class Relay(BaseRequestHandler):
        def handle(self) -> None:
            with socket.create_connection((HOST, port)) as server, ThreadPoolExecutor(2) as directions:
                directions.submit(_forward, self.request, server, round_trip_seconds / 2)
                directions.submit(_forward, server, self.request, round_trip_seconds / 2)

    with ThreadingTCPServer((HOST, 0), Relay, bind_and_activate=False) as relay:
        relay.request_queue_size = socket.SOMAXCONN
        relay.server_bind()
        relay.server_activate()
        Thread(target=relay.serve_forever, name="relay").start()
        try:
            yield relay.server_address[1]
        finally:
            relay.shutdown()


def _forward(source: socket.socket, destination: socket.socket, seconds: float) -> None:
    """Copy until the source closes. Reading continues during the delay, so pipelined requests share it."""

    def deliver(data: bytes, due: float) -> None:
        time.sleep(max(0.0, due - time.monotonic()))
        destination.sendall(data)

    destination.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    with ThreadPoolExecutor(1) as in_order, suppress(OSError):
        while data := source.recv(CHUNK_BYTES):
            in_order.submit(deliver, data, time.monotonic() + seconds)
    with suppress(OSError):
        destination.shutdown(socket.SHUT_WR)
