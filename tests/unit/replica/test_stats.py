"""The server's counters and distributions, and which values survive a reset."""

from __future__ import annotations

import math
from dataclasses import asdict

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.replica.stats import ConnectionStats, Distribution, ServerStats, Summary
from coord.wire.records import Op


def test_latency_has_minimum_maximum_and_average() -> None:
    latency = Summary()
    assert latency.average == 0.0
    for ms in (3, 1, 8):
        latency.add(ms)
    assert (latency.low, latency.high, latency.last, latency.count) == (1, 8, 8, 3)
    assert latency.average == 4.0
    latency.add(2, times=3)
    assert (latency.low, latency.high, latency.last, latency.count) == (1, 8, 2, 6)
    assert latency.average == 3.0


def test_quantiles_of_a_distribution() -> None:
    latency = Distribution()
    assert latency.quantile(0.99) is None
    for ms in range(1, 101):
        latency.add(ms)
    assert [latency.quantile(share) for share in (0.0, 0.5, 0.99, 1.0)] == [1, 50, 99, 100]
    latency.add(0, times=1900)
    assert [latency.quantile(share) for share in (0.5, 0.95, 0.99)] == [0, 0, 80]
    assert (latency.count, latency.total, latency.high) == (2000, 5050, 100)


@given(st.lists(st.integers(0, 1 << 40), min_size=1), st.floats(0, 1))
def test_a_quantile_is_exact_to_one_part_in_64(values: list[int], share: float) -> None:
    latency = Distribution()
    for value in values:
        latency.add(value)
    exact = sorted(values)[max(math.ceil(share * len(values)) - 1, 0)]
    assert exact * 63 / 64 <= (latency.quantile(share) or 0) <= exact


def test_recent_quantiles_forget_what_is_older() -> None:
    latency = Distribution()
    for ms in (100, 10, 1):
        latency.add(ms)
        latency.rotate_window()
    assert [latency.quantile(share, recent=True) for share in (0.0, 1.0)] == [1, 1]
    latency.add(3)
    assert [latency.quantile(share, recent=True) for share in (0.0, 1.0)] == [1, 3]
    assert latency.quantile(1.0) == 100
    latency.rotate_window()
    latency.rotate_window()
    assert latency.quantile(0.5, recent=True) is None


@pytest.mark.slow
def test_a_distribution_takes_little_memory() -> None:
    latency = Distribution()
    for value in range(0, 1 << 20, 3):
        latency.add(value)
    assert len(latency.counts) < 1000


def test_replies_to_writes_are_told_from_others() -> None:
    server = ServerStats()
    server.replied(3, times=5, updates=2)
    server.replied(7)
    server.replied(9, times=2, updates=2)
    assert (server.updatelatency.count, server.updatelatency.total) == (4, 24)
    assert (server.readlatency.count, server.readlatency.total) == (4, 16)
    assert (server.latency.count, server.latency.total) == (8, 40)


def test_resets_keep_only_the_time_of_connecting() -> None:
    server = ServerStats(received=3, looking_count=2)
    server.replied(5)
    server.fsynctime.add(8)
    assert (server.sent, server.latency.count) == (1, 1)
    server.reset()
    assert asdict(server) == asdict(ServerStats())
    connection = ConnectionStats(established_ms=17, received=2)
    connection.replied((Op.PING, -2, 9, 5000, 1), 1, 1)
    assert (connection.sent, connection.last_op, connection.last_reply_ms) == (1, Op.PING, 5000)
    assert (connection.last_xid, connection.last_zxid) == (-2, 9)
    connection.reset()
    assert asdict(connection) == asdict(ConnectionStats(established_ms=17))
