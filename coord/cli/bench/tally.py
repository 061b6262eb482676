"""Counts the latencies and errors of each operation. Sans-I/O.

Errors are counted by their kind. Their latencies are not included in those of the successful replies.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

from coord.cli.bench.histogram import Histogram
from coord.errors import ErrorCode

LOST: Final = "connection lost"
UNANSWERED: Final = "no answer"
OUT_OF_ORDER: Final = "reply out of order"
CONNECTION_ERRORS: Final = (LOST, UNANSWERED, OUT_OF_ORDER)
"""Errors that are not answers of a server."""


def kind_of(code: int) -> str:
    """Return the name of an error code, e.g. ``no node``."""
    try:
        return ErrorCode(code).name.lower().replace("_", " ")
    except ValueError:
        return f"error {code}"


@dataclass
class Count:
    """The results of one operation."""

    latencies: Histogram = field(default_factory=Histogram)
    errors: Counter[str] = field(default_factory=Counter)

    @property
    def failed(self) -> int:
        return self.errors.total()

    def add(self, other: Count) -> None:
        self.latencies.add(other.latencies)
        self.errors.update(other.errors)


class Tally:
    """Has a `Count` for each of `names`, in the same order."""

    def __init__(self, names: Iterable[str]) -> None:
        self.names = tuple(names)
        self.counts = [Count() for _ in self.names]

    @property
    def done(self) -> int:
        """The number of requests that are finished, successful or not."""
        return sum(one.latencies.count + one.failed for one in self.counts)

    def replied(self, operations: bytes, latency_ns: int) -> None:
        """Count successful replies after `latency_ns`. `operations` are indexes into `names`."""
        if len(self.counts) == 1:
            self.counts[0].latencies.record(latency_ns, len(operations))
            return
        for place, count in enumerate(self.counts):
            if times := operations.count(place):
                count.latencies.record(latency_ns, times)

    def failed(self, operations: bytes, kind: str) -> None:
        for place, count in enumerate(self.counts):
            if times := operations.count(place):
                count.errors[kind] += times

    def together(self) -> Count:
        whole = Count()
        for count in self.counts:
            whole.add(count)
        return whole
