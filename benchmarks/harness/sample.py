"""Measures a batch of client operations: elapsed time, CPU time, requests and watch events.

Requests and events are derived from the server's packet counters, so this works with any client library. Each
received packet is a request. Each sent packet beyond one reply per request is a watch event.

- The counters cover the whole server. Idle sessions add a few pings, and other active clients make the counts
  wrong.
- If the four-letter word mntr is not in the server's whitelist, the counts are None.

Synopsis::

    counters = Counters("127.0.0.1:2181")
    with counters.window() as window:
        ...
    Sample.of(window, operations=100, seconds=1.5)
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from operator import add
from statistics import median, quantiles
from time import perf_counter, process_time
from typing import NamedTuple, Self

from benchmarks.harness.wire import four_letter_word
from coord.wire.server_status import ServerStatus, parse_status

REPLY_TIMEOUT_SECONDS = 5.0


class Counts(NamedTuple):
    """A server's counters since its start; `watches` is the number that are set now."""

    received: int
    sent: int
    watches: int


@dataclass
class Window:
    """The counts before and after a block; None if the server does not report them."""

    before: Counts | None
    after: Counts | None = None
    cpu_seconds: float = 0.0
    """The CPU time of all threads of this process."""


class Counters:
    """Reads the sum of the counters of all servers in `hosts`, on a new connection each time."""

    def __init__(self, hosts: str) -> None:
        self._addresses = []
        for address in hosts.partition("/")[0].split(","):
            host, _, port = address.rpartition(":")
            self._addresses.append((host, int(port)))

    def read(self) -> Counts | None:
        """Read the counters. Blocks for about a millisecond, so do not call it while measuring time."""
        total = Counts(0, 0, 0)
        for address in self._addresses:
            status = self._status(address)
            if status.received is None or status.sent is None or status.watches is None:
                return None
            total = Counts(*map(add, total, (status.received, status.sent, status.watches)))
        return total

    def server(self) -> str:
        """The version string of the first server."""
        return self._status(self._addresses[0]).version or "unknown"

    def _status(self, address: tuple[str, int]) -> ServerStatus:
        """Parse the server's answer to mntr."""
        host, port = address
        return parse_status("", four_letter_word(port, "mntr", REPLY_TIMEOUT_SECONDS, host))

    @contextmanager
    def window(self) -> Iterator[Window]:
        """Count what happens during the block."""
        idle, before = self.read(), self.read()
        if idle is not None and before is not None:
            # Apache ZooKeeper counts mntr commands as packets. Exclude the one that ends the window.
            before = Counts(*(2 * second - first for first, second in zip(idle, before, strict=True)))
        window = Window(before)
        began = process_time()
        yield window
        window.cpu_seconds = process_time() - began
        window.after = self.read()


@dataclass(frozen=True)
class Sample:
    """The total time and counts of a batch of operations."""

    operations: int
    seconds: float
    cpu_seconds: float = 0.0
    """The CPU time of the client process."""
    requests: int | None = None
    events: int | None = None
    latencies: tuple[float, ...] = ()
    """The seconds that each operation took, if they were timed individually."""

    @classmethod
    def of(cls, window: Window, *, operations: int, seconds: float, latencies: Sequence[float] = ()) -> Self:
        before, after = window.before, window.after
        if before is None or after is None:
            return cls(operations, seconds, window.cpu_seconds, latencies=tuple(latencies))
        requests = after.received - before.received
        events = after.sent - before.sent - requests
        return cls(operations, seconds, window.cpu_seconds, requests, events, tuple(latencies))

    @classmethod
    def sum(cls, parts: Sequence[Sample]) -> Sample:
        """Add up several measurements."""
        requests = [part.requests for part in parts if part.requests is not None]
        events = [part.events for part in parts if part.events is not None]
        return Sample(
            sum(part.operations for part in parts),
            sum(part.seconds for part in parts),
            sum(part.cpu_seconds for part in parts),
            sum(requests) if len(requests) == len(parts) else None,
            sum(events) if len(events) == len(parts) else None,
            tuple(latency for part in parts for latency in part.latencies),
        )

    @property
    def rate(self) -> float:
        """Operations per second."""
        return self.operations / self.seconds

    @property
    def cpu_each(self) -> float:
        """The client's CPU seconds per operation."""
        return self.cpu_seconds / self.operations

    @property
    def requests_each(self) -> float | None:
        return None if self.requests is None else self.requests / self.operations

    @property
    def events_each(self) -> float | None:
        return None if self.events is None else self.events / self.operations

    def percentile(self, percent: int) -> float:
        """A percentile of the latencies, in seconds."""
        return quantiles(self.latencies, n=100, method="inclusive")[percent - 1]


def time_lock(lock: AbstractContextManager[object], counters: Counters, count: int) -> Sample:
    """Acquire and release a free lock `count` times in this thread, after one use that is not counted."""
    return time_new_locks(lambda: lock, counters, count)


def time_new_locks(
    make_lock: Callable[[], AbstractContextManager[object]], counters: Counters, count: int
) -> Sample:
    """Like `time_lock`, but call `make_lock` for each use."""
    with make_lock():
        pass
    latencies = []
    with counters.window() as window:
        for _ in range(count):
            began = perf_counter()
            with make_lock():
                pass
            latencies.append(perf_counter() - began)
    return Sample.of(window, operations=count, seconds=sum(latencies), latencies=latencies)


def median_or_none(values: Sequence[float | None]) -> float | None:
    """The median of the values that were measured; None if there are none."""
    known = [value for value in values if value is not None]
    return median(known) if known else None
