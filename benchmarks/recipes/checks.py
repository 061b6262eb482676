"""``python -m benchmarks.recipes.checks``: the cost of checking a grant from a thread.

The CPU time includes that of the trio thread. A loop's speed is relative to the same loop without checks.
"""

from __future__ import annotations

import argparse
import itertools
import statistics
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Final

from benchmarks.harness.output import Figure, print_environment, print_table
from benchmarks.harness.servers import add_server_options, chosen_server
from coord import blocking

ROUNDS: Final = 3

Check = Callable[[], object]


def _count_calls(fn: Check, seconds: float) -> int:
    deadline = time.perf_counter() + seconds
    count = 0
    while not count or time.perf_counter() < deadline:
        fn()
        count += 1
    return count


def _cpu_microseconds(check: Check, seconds: float) -> float:
    began = time.process_time()
    count = _count_calls(check, seconds)
    return (time.process_time() - began) / count * 1e6


def _step() -> None:
    sum(range(2000))


def _loop_percent(check: Check, seconds: float) -> float:
    def checked_step() -> None:
        check()
        _step()

    return 100 * _count_calls(checked_step, seconds) / _count_calls(_step, seconds)


@contextmanager
def _busy_thread() -> Iterator[None]:
    stopped = threading.Event()

    def compute() -> None:
        while not stopped.is_set():
            _step()

    thread = threading.Thread(target=compute)
    thread.start()
    try:
        yield
    finally:
        stopped.set()
        thread.join()


def _measure(zk: blocking.Client, seconds: float) -> Iterator[Figure]:
    def median(measure: Callable[[Check, float], float], check: Check) -> float:
        return statistics.median(measure(check, seconds) for _ in range(ROUNDS))

    queue = blocking.Queue(zk, "/checks/queue")
    queue.put(b"")
    with (
        blocking.Lock(zk, "/checks/a") as grant,
        blocking.Lock(zk, "/checks/b") as other,
        queue.take() as item,
    ):
        both = itertools.cycle([grant, other])
        checks: dict[str, Check] = {
            "grant.ensure()": grant.ensure,
            "grant.lost": lambda: grant.lost,
            "grant.stopping": lambda: grant.stopping,
            "two grants in turn": lambda: next(both).ensure(),
            "item.ensure()": item.ensure,
            "one step of the loop": _step,
        }
        for name, check in checks.items():
            yield Figure(name, "CPU µs", median(_cpu_microseconds, check))
        yield Figure("loop, alone", "% of speed", median(_loop_percent, grant.ensure))
        with _busy_thread():
            yield Figure("loop, beside a busy thread", "% of speed", median(_loop_percent, grant.ensure))


def main(argv: Sequence[str]) -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.recipes.checks", description=__doc__)
    parser.add_argument("--seconds", type=float, default=0.5, help="of each run; default: %(default)s")
    add_server_options(parser)
    options = parser.parse_args(argv)
    print_environment(" ".join([parser.prog, *argv]))
    with chosen_server(options, quick=True) as (server, _), blocking.connect(server) as zk:
        print_table("repeated check", {"coord": list(_measure(zk, options.seconds))})


if __name__ == "__main__":
    main(sys.argv[1:])
