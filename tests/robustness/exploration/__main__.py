"""Explore scenarios, or replay a way that was found.

Synopsis::

    python -m tests.robustness.exploration
    python -m tests.robustness.exploration crash --seconds 60
    python -m tests.robustness.exploration crash --replay way.txt

Exit status 1 if a promise is broken; the shortest way to it is printed.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from dataclasses import replace
from functools import partial
from math import inf
from pathlib import Path

from tests.robustness.exploration.explorer import Explorer, Outcome, explore
from tests.robustness.exploration.scenarios import LARGE, SCENARIOS, Scenario


def main(argv: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.robustness.exploration", description=__doc__.split("\n")[0]
    )
    known = SCENARIOS | LARGE
    parser.add_argument("names", nargs="*", metavar="scenario", help=f"of {', '.join(known)}")
    parser.add_argument("--large", action="store_true", help="those that are too large to see their end")
    parser.add_argument("--seconds", type=float, default=inf, help="give up each scenario after so many")
    parser.add_argument("--writes", type=int, help="in each scenario")
    parser.add_argument("--troubles", type=int, help="in each scenario")
    parser.add_argument("--elections", type=int, help="in each scenario")
    parser.add_argument("--members", type=int, help="of the ensemble")
    parser.add_argument("--processes", type=int, default=2)
    parser.add_argument("--replay", type=Path, help="a file with the way that one scenario is to take")
    arguments = parser.parse_args(argv)
    bounds = {one: getattr(arguments, one) for one in ("writes", "troubles", "elections", "members")}
    given = {name: value for name, value in bounds.items() if value is not None}
    names = arguments.names or (LARGE if arguments.large else SCENARIOS)
    chosen = {name: replace(known[name], **given) for name in names}
    if arguments.replay is not None:
        (scenario,) = chosen.values()
        for line in Explorer(scenario).replay(arguments.replay.read_text().splitlines()):
            print(line)
        return 0
    for name, (outcome, seconds) in outcomes(chosen, arguments.seconds, arguments.processes):
        print(f"{name}: {told(outcome)}; {seconds:.0f} s", flush=True)
        if outcome.failure is not None:
            print(*outcome.way, sep="\n")
            return 1
    return 0


def outcomes(
    chosen: dict[str, Scenario], seconds: float, processes: int
) -> Iterator[tuple[str, tuple[Outcome, float]]]:
    """In the order of the scenarios."""
    walk = partial(explore, seconds=seconds)
    if processes == 1:
        yield from zip(chosen, map(walk, chosen.values()), strict=True)
        return
    with ProcessPoolExecutor(processes) as pool:
        try:
            yield from zip(chosen, pool.map(walk, chosen.values()), strict=True)
        finally:
            pool.shutdown(cancel_futures=True)


def told(outcome: Outcome) -> str:
    if outcome.failure is not None:
        return f"BROKEN after {len(outcome.way)} steps: {outcome.failure}"
    if outcome.ended:
        ends = f", {outcome.dead_ends:,} of them without an election left" if outcome.dead_ends else ""
        return f"all {outcome.states:,} states, up to {outcome.steps} steps from the start{ends}"
    return f"{outcome.states:,} states, all up to {outcome.steps - 1} steps from the start, and some beyond"


if __name__ == "__main__":
    sys.exit(main())
