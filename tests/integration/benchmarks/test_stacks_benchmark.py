"""The comparison of coord's stack with kazoo's runs, and its relay delays. Speed is not tested."""

from __future__ import annotations

import socket
import time
from contextlib import ExitStack

import pytest

from benchmarks.harness.delay import delayed
from benchmarks.harness.servers import Implementation
from benchmarks.harness.wire import HOST
from benchmarks.recipes import stacks


def test_the_relay_delays_both_directions_and_keeps_the_order() -> None:
    with (
        socket.create_server((HOST, 0)) as listener,
        delayed(listener.getsockname()[1], 0.1) as port,
        socket.create_connection((HOST, port), 30) as client,
        listener.accept()[0] as server,
    ):
        began = time.monotonic()
        for number in range(100):
            client.sendall(bytes([number]))
        client.shutdown(socket.SHUT_WR)
        with server.makefile("rb") as received:
            assert received.read() == bytes(range(100))
        server.sendall(b"!")
        assert client.recv(1) == b"!"
        assert time.monotonic() - began >= 0.1


@pytest.mark.nightly
@pytest.mark.parametrize(
    "implementation", [Implementation.COORD, pytest.param(Implementation.ZOOKEEPER, marks=pytest.mark.java)]
)
def test_every_row_is_measured(implementation: Implementation) -> None:
    with ExitStack() as exit_stack:
        stack = stacks.Stack(implementation, 0.5, exit_stack, quick=True)
        stack.measure_round()
    rates = {figure.name: figure.value for figure in stack.medians()}
    assert len(rates) == 2 * len(stacks.WORKLOADS) + (4 if implementation is Implementation.COORD else 1)
    assert min(rates.values()) > 0
    assert rates["one path, 2 ms away"] <= 1000 / stacks.ROUND_TRIP_MS
