"""Send well-formed requests with odd values to sans-I/O members, and report every exception.

Synopsis::

    python -m tests.robustness.odd_requests --seeds 300
    python -m tests.robustness.odd_requests --first 100000 --seconds 1200
    python -m tests.robustness.odd_requests --seed 7

The exit status is 1 if a seed fails. See docs/design/testing.md ("Requests with odd values").
"""

from __future__ import annotations

import argparse
import sys
import time
import traceback
from collections import Counter
from collections.abc import Iterable
from itertools import count, takewhile

from tests.robustness.odd_requests.run import run_seed

PROGRAM = "python -m tests.robustness.odd_requests"


def main(argv: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog=PROGRAM, description=__doc__.split("\n")[0])
    parser.add_argument("--first", type=int, default=0, help="the first seed (default 0)")
    extent = parser.add_mutually_exclusive_group()
    extent.add_argument("--seeds", type=int, default=200, help="the number of seeds (default 200)")
    extent.add_argument("--seconds", type=float, help="run seeds until this time has passed")
    extent.add_argument("--seed", type=int, help="replay this seed, and print its requests and faults")
    arguments = parser.parse_args(argv)
    if arguments.seed is not None:
        run_seed(arguments.seed, print)
        return 0
    if arguments.seconds is None:
        return run_seeds(range(arguments.first, arguments.first + arguments.seeds))
    deadline = time.monotonic() + arguments.seconds
    return run_seeds(takewhile(lambda _: time.monotonic() < deadline, count(arguments.first)))


def run_seeds(seeds: Iterable[int]) -> int:
    """Print the first failure at each place in the code, and a summary. Return the exit status."""
    events: Counter[str] = Counter()
    failures: Counter[str] = Counter()
    for seed in seeds:
        events["seeds"] += 1
        try:
            events += run_seed(seed)
        except Exception as error:
            frames = traceback.extract_tb(error.__traceback__)[-3:]
            place = " > ".join(f"{frame.name}:{frame.lineno}" for frame in frames)
            if place not in failures:
                print(f"seed {seed} FAILED in {place}: {error!a:.200}")
                print(f"  replay: {PROGRAM} --seed {seed}", flush=True)
            failures[place] += 1
    print(", ".join(f"{name}: {number}" for name, number in sorted(events.items())))
    print(f"{failures.total()} of {events['seeds']} seeds failed")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
