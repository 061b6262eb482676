"""``python -m benchmarks.recipes.stacks``: coord's lock on coord's servers, and kazoo's on Apache ZooKeeper.

These are the two stacks between which a user chooses. Each has three members. Every contender is a process
with one thread and one session, which is connected to a follower, either directly or through a relay that
adds a network's delay. The stacks alternate, and their order is reversed between rounds.
"""

from __future__ import annotations

import argparse
import multiprocessing
import statistics
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from threading import Barrier
from typing import Final, NamedTuple
from uuid import uuid4

from kazoo.client import KazooClient

from benchmarks.harness.delay import delayed
from benchmarks.harness.output import Figure, print_environment, print_table
from benchmarks.harness.servers import START_SECONDS, Ensemble, Flavour, installed
from benchmarks.harness.wire import HOST, four_letter_word
from coord import blocking

MEMBERS: Final = 3
ROUNDS: Final = 3
SECONDS: Final = 2.0
ROUND_TRIP_MS: Final = 2
REQUEST_PAUSE_SECONDS: Final = 0.02
REQUEST: Final = "a web request"
REQUEST_WITHOUT_WAIT: Final = "wait_for_release=False"
WARM_UP_RUNS: Final = 4
"""A JVM needs some thousand requests to compile its code."""

LockFactory = Callable[[str], AbstractContextManager[object]]


class Workload(NamedTuple):
    name: str
    contenders: int
    new_paths: bool = False
    """Whether each acquisition uses a path of its own, as a lock per order does."""
    work_seconds: float = 0.0
    """How long a contender holds the lock, and how long it then stays away."""


WORKLOADS: Final = (
    Workload("one path", 1),
    Workload("new paths", 1, new_paths=True),
    Workload("8 contenders", 8, work_seconds=0.001),
)
WARM_UP: Final = Workload("warm-up", 4, new_paths=True)


@contextmanager
def _lock_factory(flavour: Flavour, hosts: str, *, wait_for_release: bool = True) -> Iterator[LockFactory]:
    """Connect with the client of this stack."""
    if flavour is Flavour.COORD:
        with blocking.connect(hosts) as zk:
            yield partial(blocking.Lock, zk, wait_for_release=wait_for_release)
        return
    client = KazooClient(hosts)
    client.start()
    try:
        yield client.Lock
    finally:
        client.stop()


def _contend(flavour: Flavour, hosts: str, workload: Workload, seconds: float, start: Barrier) -> int:
    """Run one contender, in a process of its own. Return how often it got the lock within `seconds`."""
    with _lock_factory(flavour, hosts) as lock_at:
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


def _rate(flavour: Flavour, port: int, workload: Workload, seconds: float) -> float:
    """Return the acquisitions per second of all contenders together."""
    context = multiprocessing.get_context("spawn")
    with context.Manager() as manager, ProcessPoolExecutor(workload.contenders, context) as processes:
        start = manager.Barrier(workload.contenders)
        contender = partial(_contend, flavour, f"{HOST}:{port}", workload, seconds, start)
        results = [processes.submit(contender) for _ in range(workload.contenders)]
        return sum(result.result() for result in results) / seconds


def _request_ms(flavour: Flavour, port: int, seconds: float, *, wait_for_release: bool = True) -> float:
    """Return the median time that a lock on a new path adds to a request, with pauses between requests."""
    times: list[float] = []
    with _lock_factory(flavour, f"{HOST}:{port}", wait_for_release=wait_for_release) as lock_at:
        deadline = time.monotonic() + seconds
        while not times or time.monotonic() < deadline:
            began = time.perf_counter()
            with lock_at(f"/stacks/{uuid4().hex}"):
                pass
            times.append(time.perf_counter() - began)
            time.sleep(REQUEST_PAUSE_SECONDS)
    return statistics.median(times) * 1000


def measure(flavour: Flavour, workloads: Sequence[Workload], seconds: float) -> dict[str, float]:
    """Return the rate of each workload and the milliseconds of a request, on a new ensemble."""
    figures = {}
    with Ensemble.temporary(flavour, MEMBERS) as ensemble:
        leader = ensemble.leader()
        follower = next(member for member in ensemble.members if member is not leader)
        print(four_letter_word(follower.port, "srvr").splitlines()[0], file=sys.stderr)
        for _ in range(WARM_UP_RUNS):
            _rate(flavour, follower.port, WARM_UP, seconds)
        with delayed(follower.port, ROUND_TRIP_MS / 1000) as distant_port:
            for workload in workloads:
                figures[workload.name] = _rate(flavour, follower.port, workload, seconds)
                distant_name = f"{workload.name}, {ROUND_TRIP_MS} ms away"
                figures[distant_name] = _rate(flavour, distant_port, workload, seconds)
            figures[REQUEST] = _request_ms(flavour, distant_port, seconds)
            if flavour is Flavour.COORD:
                figures[REQUEST_WITHOUT_WAIT] = _request_ms(
                    flavour, distant_port, seconds, wait_for_release=False
                )
    return figures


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
    order = installed()
    if Flavour.ZOOKEEPER not in order:
        parser.error("Apache ZooKeeper cannot run here: install Java, and Debian's package zookeeper")
    print_environment(" ".join([parser.prog, *argv]), ("coord", "kazoo", "trio"))
    rounds: dict[Flavour, list[dict[str, float]]] = {flavour: [] for flavour in order}
    for _ in range(options.rounds):
        for flavour in order:
            rounds[flavour].append(measure(flavour, WORKLOADS, options.seconds))
        order.reverse()
    print_table(
        "lock", {"coord": _medians(rounds[Flavour.COORD]), "kazoo": _medians(rounds[Flavour.ZOOKEEPER])}
    )
    return 0


def _medians(rounds: Sequence[dict[str, float]]) -> list[Figure]:
    medians = {name: statistics.median(figures[name] for figures in rounds) for name in rounds[0]}
    units = {REQUEST: "ms", REQUEST_WITHOUT_WAIT: "ms"}
    return [Figure(name, units.get(name, "per second"), median) for name, median in medians.items()]


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
