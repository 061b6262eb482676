"""``python -m benchmarks.recipes.stacks``: coord's lock on coord's servers, and kazoo's on Apache ZooKeeper.

These are the two stacks between which a user chooses. Each has three members. Every contender is a process
with one thread and one session, which is connected to a follower, either directly or through a relay that
adds a network's delay. Both ensembles keep running. The load alternates between them once the JVMs are warm,
and their order is reversed between rounds. coord's lock on one path is also measured on a standalone server
and on a ``local:`` server.
"""

from __future__ import annotations

import argparse
import multiprocessing
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import partial
from pathlib import Path
from threading import Barrier
from typing import Final, NamedTuple
from uuid import uuid4

from kazoo.client import KazooClient

from benchmarks.harness.delay import delayed
from benchmarks.harness.output import Figure, print_environment, print_table
from benchmarks.harness.servers import START_SECONDS, Ensemble, Implementation, installed, jvms_of
from benchmarks.harness.warm_up import WarmUp
from benchmarks.harness.wire import HOST, four_letter_word
from benchmarks.local.locks import local_server
from coord import blocking

MEMBERS: Final = 3
ROUNDS: Final = 3
SECONDS: Final = 2.0
ROUND_TRIP_MS: Final = 2
REQUEST_PAUSE_SECONDS: Final = 0.02
REQUEST: Final = "a web request"
REQUEST_WITHOUT_WAIT: Final = "wait_for_release=False"

LockFactory = Callable[[str], AbstractContextManager[object]]


class Workload(NamedTuple):
    name: str
    contenders: int
    new_paths: bool = False
    """Whether each acquisition uses a path of its own, as a lock per order does."""
    work_seconds: float = 0.0
    """How long a contender holds the lock, and how long it then stays away."""


ONE_PATH: Final = Workload("one path", 1)
WORKLOADS: Final = (
    ONE_PATH,
    Workload("new paths", 1, new_paths=True),
    Workload("8 contenders", 8, work_seconds=0.001),
)
WARM_UP: Final = (Workload("one path", 4), Workload("new paths", 4, new_paths=True))
"""These send the same requests as `WORKLOADS`, but without pauses."""
WARM_UP_FACTOR: Final = 3
"""A run of the warm-up is this many times as long as one that is measured."""


@contextmanager
def _lock_factory(
    implementation: Implementation, hosts: str, *, wait_for_release: bool = True
) -> Iterator[LockFactory]:
    """Connect with the client of this stack."""
    if implementation is Implementation.COORD:
        with blocking.connect(hosts) as zk:
            yield partial(blocking.Lock, zk, wait_for_release=wait_for_release)
        return
    client = KazooClient(hosts)
    client.start()
    try:
        yield client.Lock
    finally:
        client.stop()
        client.close()


def _contend(
    implementation: Implementation, hosts: str, workload: Workload, seconds: float, start: Barrier
) -> int:
    """Run one contender, in a process of its own. Return how often it got the lock within `seconds`."""
    with _lock_factory(implementation, hosts) as lock_at:
        lock = lock_at("/stacks/shared")
        with lock:  # this creates the parent, and finishes the imports
            pass
        start.wait(START_SECONDS)
        deadline = time.monotonic() + seconds
        acquisitions = 0
        while time.monotonic() < deadline:
            if workload.new_paths:
                lock = lock_at(f"/stacks/{uuid4().hex}")
            with lock:
                if time.monotonic() < deadline:
                    acquisitions += 1
                _work(workload.work_seconds)
            _work(workload.work_seconds)
        return acquisitions


def _work(seconds: float) -> None:
    if seconds:
        time.sleep(seconds)


def _rate(implementation: Implementation, hosts: str, workload: Workload, seconds: float) -> float:
    """Return the acquisitions per second of all contenders together."""
    context = multiprocessing.get_context("spawn")
    with context.Manager() as manager, ProcessPoolExecutor(workload.contenders, context) as processes:
        start = manager.Barrier(workload.contenders)
        contender = partial(_contend, implementation, hosts, workload, seconds, start)
        results = [processes.submit(contender) for _ in range(workload.contenders)]
        return sum(result.result() for result in results) / seconds


def _request_ms(
    implementation: Implementation, hosts: str, seconds: float, *, wait_for_release: bool = True
) -> float:
    """Return the median time that a lock on a new path adds to a request, with pauses between requests."""
    times: list[float] = []
    with _lock_factory(implementation, hosts, wait_for_release=wait_for_release) as lock_at:
        deadline = time.monotonic() + seconds
        while not times or time.monotonic() < deadline:
            began = time.perf_counter()
            with lock_at(f"/stacks/{uuid4().hex}"):
                pass
            times.append(time.perf_counter() - began)
            time.sleep(REQUEST_PAUSE_SECONDS)
    return statistics.median(times) * 1000


def _rows(
    implementation: Implementation, hosts: str, distant_hosts: str, seconds: float
) -> dict[str, Callable[[], float]]:
    """Return a function that measures each row of this stack, by the row's name."""
    rows: dict[str, Callable[[], float]] = {}
    for workload in WORKLOADS:
        distant_name = f"{workload.name}, {ROUND_TRIP_MS} ms away"
        rows[workload.name] = partial(_rate, implementation, hosts, workload, seconds)
        rows[distant_name] = partial(_rate, implementation, distant_hosts, workload, seconds)
    request = partial(_request_ms, implementation, distant_hosts, seconds)
    rows[REQUEST] = request
    if implementation is Implementation.COORD:
        rows[REQUEST_WITHOUT_WAIT] = partial(request, wait_for_release=False)
    return rows


def _single_server_rows(seconds: float, exit_stack: ExitStack) -> dict[str, Callable[[], float]]:
    """Return the rows for a standalone and a ``local:`` server, which run until `exit_stack` closes."""
    standalone = exit_stack.enter_context(Ensemble.temporary(Implementation.COORD, 1))
    directory = exit_stack.enter_context(tempfile.TemporaryDirectory(prefix="local-"))
    local = exit_stack.enter_context(local_server(Path(directory, "served")))
    return {
        f"{ONE_PATH.name}, {name}": partial(_rate, Implementation.COORD, hosts, ONE_PATH, seconds)
        for name, hosts in (("standalone server", standalone.hosts), ("local: server", local))
    }


class Stack:
    """An ensemble with its client library, and the results of the rounds so far."""

    def __init__(
        self, implementation: Implementation, seconds: float, exit_stack: ExitStack, *, quick: bool = False
    ) -> None:
        """Start the ensemble and its relay, which run until `exit_stack` closes, and warm them up."""
        self._ensemble = exit_stack.enter_context(Ensemble.temporary(implementation, MEMBERS))
        leader = self._ensemble.leader()
        port = next(member.port for member in self._ensemble.members if member is not leader)
        print(four_letter_word(port, "srvr").splitlines()[0], file=sys.stderr)
        distant_port = exit_stack.enter_context(delayed(port, ROUND_TRIP_MS / 1000))
        hosts = f"{HOST}:{port}"
        self._rows = _rows(implementation, hosts, f"{HOST}:{distant_port}", seconds)
        if implementation is Implementation.COORD:
            self._rows |= _single_server_rows(seconds, exit_stack)
        self._results: dict[str, list[float]] = {name: [] for name in self._rows}

        self._warm_up = WarmUp(jvms_of(self._ensemble.members), quick=quick)
        self._warm_up.run_steady_load(self._ensemble.addresses)
        for _ in self._warm_up.until_settled():
            for workload in WARM_UP:
                _rate(implementation, hosts, workload, WARM_UP_FACTOR * seconds)
            self._ensemble.delete_all_znodes()

    def measure_round(self) -> None:
        for name, measure_row in self._rows.items():
            for _ in self._warm_up.until_valid():
                result = measure_row()
            self._results[name].append(result)
        self._ensemble.delete_all_znodes()  # kazoo leaves the parent of each lock behind

    def medians(self) -> list[Figure]:
        units = {REQUEST: "ms", REQUEST_WITHOUT_WAIT: "ms"}
        medians = [
            Figure(name, units.get(name, "per second"), statistics.median(results))
            for name, results in self._results.items()
        ]
        return [*medians, *self._warm_up.figures()]


def main(argv: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.recipes.stacks",
        description="Compare coord's lock on coord with kazoo's lock on Apache ZooKeeper.",
    )
    parser.add_argument("--rounds", type=int, default=ROUNDS, metavar="N", help=f"default: {ROUNDS}")
    parser.add_argument("--seconds", type=float, default=SECONDS, help=f"of each run; default: {SECONDS:g}")
    options = parser.parse_args(argv)
    if options.rounds < 1 or not options.seconds > 0:
        parser.error(f"--rounds and --seconds must be positive, got {options.rounds} and {options.seconds}")
    if Implementation.ZOOKEEPER not in installed():
        parser.error("Apache ZooKeeper cannot run here: install Java, and Debian's package zookeeper")
    print_environment(" ".join([parser.prog, *argv]), ("coord", "kazoo", "trio"))
    try:
        print_table("lock", _compare(options.rounds, options.seconds))
    except OSError as error:
        print(f"benchmarks: {error}", file=sys.stderr)
        return 1
    return 0


def _compare(rounds: int, seconds: float) -> dict[str, list[Figure]]:
    with ExitStack() as exit_stack:
        ours = Stack(Implementation.COORD, seconds, exit_stack)
        theirs = Stack(Implementation.ZOOKEEPER, seconds, exit_stack)
        order = [ours, theirs]
        for _ in range(rounds):
            for stack in order:
                stack.measure_round()
            order.reverse()
    return {"coord": ours.medians(), "kazoo": theirs.medians()}


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
