"""The spans and metrics of a client, as received by an SDK of OpenTelemetry."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from functools import partial
from importlib import import_module
from typing import Any

import pytest
import trio
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
from opentelemetry.sdk.trace import ReadableSpan, TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

import coord
from coord.opentelemetry import OpenTelemetry
from coord.recipes.errors import LockLost
from recipes import Lock, Topics
from tests.support.waiting import until
from tests.unit.client.live_server import LiveServer
from tests.unit.recipes.kafka.kafka_cluster import ORDERS, broker, controlled


class Sdk:
    """An SDK that stores what it receives."""

    def __init__(self) -> None:
        self._spans = InMemorySpanExporter()
        self._metrics = InMemoryMetricReader()
        self.tracers = TracerProvider()
        self.tracers.add_span_processor(SimpleSpanProcessor(self._spans))
        self.meters = MeterProvider([self._metrics])

    def observer(self, *paths: str) -> OpenTelemetry:
        return OpenTelemetry(self.tracers, self.meters, paths=paths)

    def spans(self, name: str) -> list[ReadableSpan]:
        return [span for span in self._spans.get_finished_spans() if span.name == name]

    def points(self, name: str) -> list[Any]:
        """Return the points of the metric with this name."""
        data: Any = self._metrics.get_metrics_data()
        metrics = data.resource_metrics[0].scope_metrics[0].metrics
        return [point for metric in metrics if metric.name == name for point in metric.data.data_points]


@pytest.fixture
def sdk() -> Iterator[Sdk]:
    sdk = Sdk()
    yield sdk
    sdk.tracers.shutdown()
    sdk.meters.shutdown()


async def test_a_request_is_a_span_below_the_callers(server: LiveServer, sdk: Sdk) -> None:
    async with coord.connect(server.connect_string, observer=sdk.observer()) as zk:
        with sdk.tracers.get_tracer("test").start_as_current_span("mine") as mine:
            await zk.create("/a")
            with pytest.raises(coord.NoNode):
                await zk.get("/b")
    (create,), (get,) = sdk.spans("create"), sdk.spans("get")
    assert create.parent is not None
    assert create.parent.span_id == mine.get_span_context().span_id
    assert dict(create.attributes or {}) == {
        "db.system.name": "zookeeper",
        "db.operation.name": "create",
        "coord.path": "/a",
    }
    assert create.status.is_unset
    assert get.attributes is not None
    assert get.attributes["error.type"] == "NoNode"
    assert not get.status.is_ok


async def test_waiting_and_holding_are_spans_with_their_length(server: LiveServer, sdk: Sdk) -> None:
    async with (
        coord.connect(server.connect_string, timeout=30) as other,
        coord.connect(server.connect_string, timeout=30, observer=sdk.observer()) as zk,
        trio.open_nursery() as nursery,
    ):

        async def work() -> None:
            async with Lock(zk, "/lock"):
                await trio.sleep(3)

        async with Lock(other, "/lock"):
            nursery.start_soon(work)
            await trio.sleep(2)
    (wait,), (hold,) = sdk.spans("wait Lock"), sdk.spans("hold Lock")
    for span, seconds in ((wait, 2), (hold, 3)):
        assert ((span.end_time or 0) - (span.start_time or 0)) / 1e9 == pytest.approx(seconds, abs=0.5)
        assert dict(span.attributes or {}) == {"coord.recipe": "Lock", "coord.path": "/lock"}


async def test_a_loss_is_an_error(server: LiveServer, sdk: Sdk, zk: coord.Client) -> None:
    async with coord.connect(server.connect_string, timeout=30, observer=sdk.observer()) as other:

        async def work() -> None:
            async with Lock(other, "/lock") as grant:
                await zk.delete(grant.path)
                await trio.sleep_forever()

        with pytest.raises(LockLost):
            await work()
    (hold,) = sdk.spans("hold Lock")
    assert "it was deleted" in (hold.status.description or "")
    (point,) = sdk.points("coord.hold.duration")
    assert point.attributes == {"coord.recipe": "Lock", "error.type": "lost"}


async def test_metrics_tell_only_named_paths_apart(server: LiveServer, sdk: Sdk) -> None:
    async with coord.connect(server.connect_string, observer=sdk.observer("/nightly")) as zk:
        async with Lock(zk, "/nightly"):
            (held,) = sdk.points("coord.active_holds")
            assert (held.value, held.attributes) == (1, {"coord.recipe": "Lock", "coord.path": "/nightly"})
        for user in range(5):
            async with Lock(zk, f"/users/{user}"):
                pass
        assert [point.value for point in sdk.points("coord.connections")] == [1]
    waits = sdk.points("coord.wait.duration")
    assert {point.attributes.get("coord.path"): point.count for point in waits} == {"/nightly": 1, None: 5}
    assert {point.value for point in sdk.points("coord.active_waits")} == {0}
    assert {point.value for point in sdk.points("coord.active_holds")} == {0}
    assert [point.value for point in sdk.points("coord.connections")] == [0]
    names = {name for point in sdk.points("db.client.operation.duration") for name in point.attributes}
    assert names <= {"db.system.name", "db.operation.name", "error.type"}
    states = {point.attributes["coord.session.state"] for point in sdk.points("coord.session.changes")}
    assert states == {"CONNECTED", "CLOSED"}


async def test_a_lock_that_is_not_free_is_no_error_of_the_span(
    server: LiveServer, sdk: Sdk, zk: coord.Client
) -> None:
    async with coord.connect(server.connect_string, observer=sdk.observer()) as other, Lock(zk, "/lock"):
        with pytest.raises(trio.WouldBlock):
            await Lock(other, "/lock").acquire(wait=False).__aenter__()
        with pytest.raises(trio.TooSlowError):
            await Lock(other, "/lock").acquire(timeout=1).__aenter__()
    tried, waited = sdk.spans("wait Lock")
    assert tried.attributes is not None
    assert tried.attributes["error.type"] == "WouldBlock"
    assert tried.status.is_unset
    assert waited.status.description == "TooSlowError"


def test_without_the_extra_it_says_what_is_missing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(sys.modules, "coord.opentelemetry")
    monkeypatch.setitem(sys.modules, "opentelemetry.metrics", None)
    with pytest.raises(ModuleNotFoundError, match=r"pip install opentelemetry-api"):
        import_module("coord.opentelemetry")


@pytest.mark.slow
async def test_the_controller_counts_degraded_and_moving_partitions(server: LiveServer, sdk: Sdk) -> None:
    def counts() -> list[int]:
        conditions = ("offline", "under_replicated", "moving")
        return [point.value for name in conditions for point in sdk.points(f"coord.partitions.{name}")]

    async with coord.connect(server.connect_string, observer=sdk.observer()) as zk, broker(zk, 1):
        topics = Topics(zk)
        async with broker(zk, 3):
            async with controlled(zk):
                await until(lambda: counts() == [0, 0, 0], counts)
                async with broker(zk, 2):
                    await topics.create("orders", {0: [1, 3], 1: [1, 2]})
                    await topics.create("single", {0: [2]})
                    await topics.wait_for_leaders("single")
                    await topics.reassign({ORDERS: [3, 2]})
                    await until(lambda: counts() == [0, 0, 1], counts)
                await until(lambda: counts() == [1, 2, 1], counts)
            assert counts() == [0, 0, 0]
        async with controlled(zk):
            await until(lambda: counts() == [1, 3, 1], counts)  # broker 3 has stopped, too
            await topics.delete("orders")
            await until(lambda: counts() == [1, 1, 0], counts)
    assert dict(sdk.points("coord.partitions.moving")[0].attributes) == {"coord.chroot": "/"}


async def test_the_count_of_partitions_follows_the_leaders_minimum(server: LiveServer, sdk: Sdk) -> None:
    def counts() -> list[int]:
        return [point.value for point in sdk.points("coord.partitions.under_min_isr")]

    def has_count(expected: int) -> bool:
        return counts() == [expected]

    async with coord.connect(server.connect_string, observer=sdk.observer()) as zk, controlled(zk) as topics:
        await topics.create("orders", {0: [1]})
        for minimum, expected in [(2, 1), (1, 0), (3, 1)]:
            async with broker(zk, 1, disk_id="first", min_in_sync=minimum):
                await topics.wait_for_leaders("orders")
                await until(partial(has_count, expected), counts)
        await until(lambda: counts() == [0], counts)
