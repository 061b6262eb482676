"""An observer that reports to OpenTelemetry. It needs the extra ``opentelemetry``.

It creates spans and metrics through the API only; the program's SDK decides where they go. Requests have the
standard names and attributes for database clients. A *grant* is something that a recipe lets a task hold,
such as a lock.

- A span is created when its operation has ended, with the start time set back, so nothing is stored
  meanwhile.
- Metric attributes have low cardinality: they are the names of operations, recipes and errors. Paths may
  contain numbers or user names, so they are included only if the program lists them. Spans have all
  attributes.

Synopsis::

    async with coord.connect("127.0.0.1:2181", observer=OpenTelemetry()) as zk:
        ...
"""

from __future__ import annotations

import time
from collections.abc import Collection
from typing import Final

from coord import Observer, SessionState

try:
    from opentelemetry.metrics import Histogram, MeterProvider, get_meter
    from opentelemetry.trace import SpanKind, StatusCode, TracerProvider, get_tracer
except ModuleNotFoundError as error:
    raise ModuleNotFoundError(f"{error}: pip install opentelemetry-api", name=error.name) from error

__all__ = ["OpenTelemetry"]

REQUEST_SECONDS: Final = (0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1, 5, 10)
"""The histogram boundaries that OpenTelemetry recommends for requests."""
HOLD_SECONDS: Final = (0.01, 0.1, 1, 10, 60, 600, 3600, 86400)
EXPECTED: Final = "WouldBlock"
"""The error of a caller that did not want to wait. Its span is not marked as failed."""
LOST: Final = "lost"
"""The error type of a grant that was lost instead of released."""

Attributes = dict[str, str]


class OpenTelemetry(Observer):
    """Creates spans and metrics for requests, and for waiting for and holding grants. Clients can share one.

    Uses the global providers unless others are given. Metrics distinguish only the recipes' paths in `paths`.
    """

    def __init__(
        self,
        tracer_provider: TracerProvider | None = None,
        meter_provider: MeterProvider | None = None,
        *,
        paths: Collection[str] = (),
    ) -> None:
        self._paths = frozenset(paths)
        self._tracer = get_tracer("coord", tracer_provider=tracer_provider)
        meter = get_meter("coord", meter_provider=meter_provider)

        def durations(name: str, description: str, boundaries: Collection[float]) -> Histogram:
            return meter.create_histogram(
                name, "s", description, explicit_bucket_boundaries_advisory=[*boundaries]
            )

        request = "db.client.operation.duration"
        self._requests = durations(request, "Duration of requests.", REQUEST_SECONDS)
        self._waits = durations("coord.wait.duration", "Time that recipes waited for a grant.", HOLD_SECONDS)
        self._holds = durations("coord.hold.duration", "Time for which grants were held.", HOLD_SECONDS)
        self._waiting = meter.create_up_down_counter(
            "coord.active_waits", "{wait}", "Number of waits for a grant that are in progress."
        )
        self._holding = meter.create_up_down_counter(
            "coord.active_holds", "{grant}", "Number of grants that are currently held."
        )
        self._connections = meter.create_up_down_counter("coord.connections", "{connection}", "Connections.")
        self._changes = meter.create_counter(
            "coord.session.changes", "{change}", "Number of session state changes."
        )
        self._partitions = {
            condition: meter.create_up_down_counter(
                f"coord.partitions.{condition}",
                "{partition}",
                f"Number of partitions that are {condition.replace('_', '-')}.",
            )
            for condition in ("offline", "under_replicated", "moving")
        }
        self._under_min_isr = meter.create_up_down_counter(
            "coord.partitions.under_min_isr",
            "{partition}",
            "Number of partitions with fewer in-sync replicas than their leader's minimum.",
        )

    # -- the client -----------------------------------------------------------------------------------

    def connected(self, server: str) -> None:
        self._connections.add(1)

    def disconnected(self, server: str, why: str) -> None:
        self._connections.add(-1)

    def session_changed(self, state: SessionState) -> None:
        self._changes.add(1, {"coord.session.state": state.name})

    def request_ended(self, operation: str, path: str, seconds: float, error: str) -> None:
        attributes = {"db.system.name": "zookeeper", "db.operation.name": operation, **_type_of(error)}
        self._requests.record(seconds, attributes)
        self._span(operation, seconds, {**attributes, "coord.path": path}, error, SpanKind.CLIENT)

    # -- recipes --------------------------------------------------------------------------------------

    def wait_began(self, recipe: str, path: str) -> None:
        self._waiting.add(1, self._label(recipe, path))

    def not_granted(self, recipe: str, path: str, waited: float, error: str) -> None:
        self._end_wait(recipe, path, waited, error)

    def granted(self, recipe: str, path: str, waited: float) -> None:
        self._end_wait(recipe, path, waited, "")
        self._holding.add(1, self._label(recipe, path))

    def released(self, recipe: str, path: str, held: float) -> None:
        self._end_hold(recipe, path, held, "", "")

    def lost(self, recipe: str, path: str, held: float, why: str) -> None:
        self._end_hold(recipe, path, held, LOST, why)

    def partitions_counted(self, chroot: str, condition: str, count: int, change: int) -> None:
        self._partitions[condition].add(change, {"coord.chroot": chroot})

    def under_min_isr_counted(self, chroot: str, count: int, change: int) -> None:
        self._under_min_isr.add(change, {"coord.chroot": chroot})

    def _end_wait(self, recipe: str, path: str, waited: float, error: str) -> None:
        label = self._label(recipe, path)
        error_type = _type_of(error)
        self._waiting.add(-1, label)
        self._waits.record(waited, label | error_type)
        self._span(
            f"wait {recipe}", waited, {"coord.recipe": recipe, "coord.path": path, **error_type}, error
        )

    def _end_hold(self, recipe: str, path: str, held: float, error: str, why: str) -> None:
        label = self._label(recipe, path)
        error_type = _type_of(error)
        self._holding.add(-1, label)
        self._holds.record(held, label | error_type)
        self._span(f"hold {recipe}", held, {"coord.recipe": recipe, "coord.path": path, **error_type}, why)

    def _label(self, recipe: str, path: str) -> Attributes:
        return {"coord.recipe": recipe, **({"coord.path": path} if path in self._paths else {})}

    def _span(
        self,
        name: str,
        seconds: float,
        attributes: Attributes,
        error: str,
        kind: SpanKind = SpanKind.INTERNAL,
    ) -> None:
        """Create a span that ends now. `error` describes a failure, or is ""."""
        end = time.time_ns()
        span = self._tracer.start_span(
            name, kind=kind, attributes=attributes, start_time=end - round(seconds * 1e9)
        )
        if error not in ("", EXPECTED):
            span.set_status(StatusCode.ERROR, error)
        span.end(end)


def _type_of(error: str) -> Attributes:
    return {"error.type": error} if error else {}
