"""Run the model checker on scenarios, or replay a counterexample.

Synopsis::

    python -m tests.robustness.exploration
    python -m tests.robustness.exploration crash --seconds 60
    python -m tests.robustness.exploration crash --replay trace.txt

If an invariant is violated, the shortest trace to the violation is printed, and the exit status is 1.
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
    parser.add_argument("--large", action="store_true", help="run the scenarios that are too large to finish")
    parser.add_argument("--seconds", type=float, default=inf, help="the time limit for each scenario")
    parser.add_argument("--short", action="store_true", help="at most one write in each scenario")
    parser.add_argument("--writes", type=int, help="in each scenario")
    parser.add_argument("--faults", type=int, help="in each scenario")
    parser.add_argument("--elections", type=int, help="in each scenario")
    parser.add_argument("--members", type=int, help="of the ensemble")
    parser.add_argument("--processes", type=int, default=2)
    parser.add_argument("--replay", type=Path, help="a file with a trace of one scenario")
    arguments = parser.parse_args(argv)
    bounds = {name: getattr(arguments, name) for name in ("writes", "faults", "elections", "members")}
    overrides = {name: value for name, value in bounds.items() if value is not None}
    names = arguments.names or (LARGE if arguments.large else SCENARIOS)
    chosen = {name: replace(known[name], **overrides) for name in names}
    if arguments.short:
        chosen = {name: replace(each, writes=min(each.writes, 1)) for name, each in chosen.items()}
    if arguments.replay is not None:
        (scenario,) = chosen.values()
        for line in Explorer(scenario).replay(arguments.replay.read_text().splitlines()):
            print(line)
        return 0
    for name, (outcome, seconds) in outcomes(chosen, arguments.seconds, arguments.processes):
        print(f"{name}: {describe_outcome(outcome)}; {seconds:.0f} s", flush=True)
        if outcome.failure is not None:
            print(*outcome.trace, sep="\n")
            return 1
    return 0


def outcomes(
    chosen: dict[str, Scenario], seconds: float, processes: int
) -> Iterator[tuple[str, tuple[Outcome, float]]]:
    """Yield the outcomes in the order of the scenarios."""
    walk = partial(explore, seconds=seconds)
    if processes == 1:
        yield from zip(chosen, map(walk, chosen.values()), strict=True)
        return
    with ProcessPoolExecutor(processes) as pool:
        try:
            yield from zip(chosen, pool.map(walk, chosen.values()), strict=True)
        finally:
            pool.shutdown(cancel_futures=True)


def describe_outcome(outcome: Outcome) -> str:
    if outcome.failure is not None:
        return f"BROKEN after {len(outcome.trace)} steps: {outcome.failure}"
    if outcome.ended:
        ends = f", {outcome.dead_ends:,} of them without an election left" if outcome.dead_ends else ""
        return f"all {outcome.states:,} states, up to {outcome.steps} steps from the start{ends}"
    return f"{outcome.states:,} states, all up to {outcome.steps - 1} steps from the start, and some beyond"


if __name__ == "__main__":
    sys.exit(main())
