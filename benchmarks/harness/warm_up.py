"""Ensures that Apache ZooKeeper is measured only after its JVM has compiled the code that a workload runs.

A cold JVM can have half the speed of a warm one, and no fixed number of requests warms it on every machine.
`WarmUp` therefore measures the *compiler share*: the part of a JVM's CPU time that its compiler threads use.
Its methods are iterators, so that they can repeat both synchronous and async code.

Synopsis::

    warm_up = WarmUp(jvms_of(ensemble.members))
    for _ in warm_up.until_settled():
        run_workload()
    for _ in warm_up.until_valid():
        result = run_workload()
    print(result, warm_up.summary())
"""

from __future__ import annotations

import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final, NamedTuple, Protocol

from benchmarks.harness.output import Figure
from benchmarks.harness.wire import Connection, create, delete, exists, get_children, get_data, set_data

COMPILER_SHARE: Final = "highest compiler share"
COMPILER_SHARE_MAX: Final = 0.05
ROUND_SECONDS: Final = 5.0
"""The minimum duration of a warm-up round. A shorter one could fall between two compilations."""
TIMEOUT_SECONDS: Final = 900.0
_COMPILER_THREAD: Final = "CompilerThre"  # Linux truncates "C2 CompilerThread0" to 15 characters


class ColdJVMError(OSError):
    """A JVM is not known to be warm, so its results are invalid."""


class Process(Protocol):
    @property
    def pid(self) -> int: ...


class WarmUp:
    """Repeats workloads until each of some JVMs is warm. If there is no JVM, each workload runs once."""

    def __init__(
        self, jvms: Sequence[Process] = (), *, quick: bool = False, timeout: float = TIMEOUT_SECONDS
    ) -> None:
        """A `quick` run checks no JVM and records no share, so its results cannot be published."""
        self._jvms = () if quick else jvms
        self._quick = quick
        self._timeout = timeout
        self.shares: list[float] = []
        """The compiler share of each valid measurement, in the JVM where it was highest."""

    @property
    def is_needed(self) -> bool:
        return bool(self._jvms)

    def until_settled(self) -> Iterator[None]:
        """Repeat the loop's body, which is not measured, until compilation has settled under it.

        Raise `ColdJVMError` if that does not happen within the timeout.
        """
        return self._repeat(ROUND_SECONDS, [])

    def until_valid(self) -> Iterator[None]:
        """Repeat a measurement if a compilation has disturbed it. Only the last repetition counts.

        Raise `ColdJVMError` if none is valid within the timeout.
        """
        return self._repeat(0.0, self.shares)

    def before_event(self) -> Iterator[None]:
        """Like `until_settled`, but record the last round's share, for an event that cannot be repeated."""
        return self._repeat(ROUND_SECONDS, self.shares)

    def run_steady_load(self, addresses: Sequence[tuple[str, int]]) -> None:
        """Warm up any JVMs with common requests, because a light workload would need too long for that."""
        if self.is_needed:
            for _ in self.until_settled():
                steady_load(addresses)

    def figures(self) -> list[Figure]:
        """Return the highest compiler share as a row of a table, or no row if no JVM was checked."""
        return [Figure(COMPILER_SHARE, "%", 100 * max(self.shares))] if self.shares else []

    def summary(self) -> str:
        return describe_shares(self.shares, quick=self._quick)

    def _repeat(self, round_seconds: float, shares: list[float]) -> Iterator[None]:
        """Yield until a round has a low compiler share, and append that share to `shares`."""
        if not self.is_needed:
            yield
            return
        deadline = time.monotonic() + self._timeout
        while True:
            before = [_threads_of(jvm) for jvm in self._jvms]
            round_end = time.monotonic() + round_seconds
            yield
            while time.monotonic() < round_end:
                yield
            after = [_threads_of(jvm) for jvm in self._jvms]
            share = max(map(_compiler_share, before, after))
            if share <= COMPILER_SHARE_MAX:
                shares.append(share)
                return
            if time.monotonic() > deadline:
                raise ColdJVMError(
                    f"expected a JVM's compiler threads to use at most {COMPILER_SHARE_MAX:.0%} of its CPU "
                    f"time, but they still used {share:.1%} after {self._timeout:g} s: "
                    "use an idle machine or a larger workload"
                )
            print(f"warm-up: a JVM spent {share:.1%} of its CPU time on compilation", file=sys.stderr)


def describe_shares(shares: Sequence[float], *, quick: bool) -> str:
    """Describe a warm-up, for the header of a benchmark's results."""
    if quick:
        return "skipped, so the results of this quick run must not be published"
    if not shares:
        return "no JVM was checked"
    return f"the compiler threads used at most {max(shares):.1%} of a JVM's CPU time"


class _Thread(NamedTuple):
    id: int
    is_compiler: bool


def _threads_of(jvm: Process) -> dict[_Thread, int]:
    """Return the CPU time of each thread, in nanoseconds."""
    threads = {}
    for directory in Path(f"/proc/{jvm.pid}/task").iterdir():
        with suppress(FileNotFoundError, ProcessLookupError):  # the thread has just ended
            name = (directory / "comm").read_text()
            thread = _Thread(int(directory.name), _COMPILER_THREAD in name)
            threads[thread] = int((directory / "schedstat").read_text().split()[0])
    if not any(thread.is_compiler for thread in threads):
        raise ColdJVMError(
            f"expected compiler threads in process {jvm.pid}, but it has none: "
            "use a HotSpot JVM, such as OpenJDK's"
        )
    return threads


def _compiler_share(before: dict[_Thread, int], after: dict[_Thread, int]) -> float:
    """Threads that have ended are omitted, which can only raise the share: compiler threads never end."""
    used = {thread: total - before.get(thread, 0) for thread, total in after.items()}
    compiling = sum(nanoseconds for thread, nanoseconds in used.items() if thread.is_compiler)
    return compiling / max(1, sum(used.values()))


# -- the steady load -------------------------------------------------------------------------------

SESSIONS_PER_SERVER: Final = 16
CYCLES: Final = 100
_DATA: Final = bytes(100)


def steady_load(addresses: Sequence[tuple[str, int]]) -> None:
    """Send each server some thousand requests of the common kinds. No znode or session remains."""
    with ExitStack() as stack:
        cycles = {}
        for address in list(addresses) * SESSIONS_PER_SERVER:
            connection = Connection(address)
            stack.callback(connection.close_session)
            path = f"/warm-up-{connection.session.id:x}"
            cycles[connection] = [
                create(path, _DATA, ephemeral=True),
                set_data(path, _DATA),
                get_data(path),
                get_children(path),
                exists(path, watch=True),
                delete(path),
            ]
        for _ in range(CYCLES):
            for connection, requests in cycles.items():
                connection.send(requests)
            for connection, requests in cycles.items():
                connection.replies(len(requests))
