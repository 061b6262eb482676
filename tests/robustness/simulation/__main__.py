"""Run many seeds of the simulator on all cores, or replay one seed with its trace.

Each seed runs in seven parts: consensus peers alone (`cluster`), full members with simulated clients
(`full_stack.ensemble`), full members of which some end for good (`full_stack.survivors`), peers whose disks
are rolled back (`stale_disks`), the real recipes and clients on a real ensemble (`recipes.run`), caches that
resume on such an ensemble (`recipes.caches`), and cyclic barriers on it (`recipes.cyclic_barrier`).

Synopsis::

    python -m tests.robustness.simulation --seeds 1000
    python -m tests.robustness.simulation --part members --seed 7 --trace
    python -m tests.robustness.simulation --replay crash way.txt

The exit status is 1 if a seed fails. The first failure is printed with the command that replays it.
"""

from __future__ import annotations

import argparse
import logging
import os
import sys
import time
from collections import Counter

from tests.robustness.exploration import __main__ as exploration
from tests.robustness.simulation.seeds import PARTS, outcomes

HOURS_PER_TICK = 0.05 / 3600


def main(argv: list[str] | None = None) -> int:
    logging.getLogger().addHandler(logging.NullHandler())  # warnings are expected here
    parser = argparse.ArgumentParser(
        prog="python -m tests.robustness.simulation", description=__doc__.split("\n")[0]
    )
    parser.add_argument("--part", choices=PARTS, action="append", help="run only this part; repeatable")
    parser.add_argument("--seeds", type=int, default=1000, help="the number of seeds (default 1000)")
    parser.add_argument("--barrier-seeds", type=int, help="replaces --seeds for the part `barriers`")
    parser.add_argument("--first", type=int, default=0, help="the first seed (default 0)")
    parser.add_argument("--seed", type=int, help="run only this seed")
    parser.add_argument("--processes", type=int, help="the number of workers (default: one for each core)")
    parser.add_argument("--trace", action="store_true", help="print what happens (with --seed)")
    parser.add_argument("--keep-going", action="store_true", help="continue after a failure")
    parser.add_argument(
        "--replay", nargs=2, metavar=("SCENARIO", "FILE"), help="a counterexample from the model checker"
    )
    arguments = parser.parse_args(argv)
    if arguments.replay is not None:
        scenario, file = arguments.replay
        return exploration.main([scenario, "--replay", file])
    parts = arguments.part or list(PARTS)
    if arguments.seed is not None:
        for part in parts:
            PARTS[part](arguments.seed, print if arguments.trace else None).run()
            print(f"{part}, seed {arguments.seed}: passed")
        return 0
    seeds = dict.fromkeys(parts, range(arguments.first, arguments.first + arguments.seeds))
    if arguments.barrier_seeds is not None:
        seeds["barriers"] = range(arguments.first, arguments.first + arguments.barrier_seeds)
    # Every part runs, even if an earlier one has failed.
    failed = [
        run_many(part, seeds[part], arguments.processes, keep_going=arguments.keep_going) for part in parts
    ]
    return 1 if any(failed) else 0


def run_many(part: str, seeds: range, processes: int | None, *, keep_going: bool) -> int:
    """Run the seeds of one part, print statistics, and return the number of failures."""
    began = time.monotonic()
    done, failures, ticks = 0, 0, 0.0
    counts: Counter[str] = Counter()
    messages: Counter[str] = Counter()
    faults: Counter[str] = Counter()
    for outcome in outcomes(part, seeds, processes):
        done += 1
        ticks += outcome.ticks
        counts += outcome.counts
        messages += outcome.messages
        faults += outcome.faults
        if outcome.failure is not None:
            failures += 1
            print(f"{part}, seed {outcome.seed} FAILED: {outcome.failure}")
            print(f"  replay: {outcome.replay}", flush=True)
            if not keep_going:
                break
        if done % 100 == 0:
            print(f"{part}: {done} seeds, {time.monotonic() - began:.0f} s", flush=True)
    print("  sent:", _listed(messages))
    print("  faults:", _listed(faults))
    print("  done:", _listed(counts))
    print(
        f"{part}: {done} seeds, {failures} failed; {ticks * HOURS_PER_TICK:.1f} hours simulated "
        f"in {time.monotonic() - began:.0f} s",
        flush=True,
    )
    return failures


def _listed(counts: Counter[str]) -> str:
    return ", ".join(f"{count} {kind}" for kind, count in counts.most_common())


if __name__ == "__main__":
    if "PYTHONHASHSEED" not in os.environ:  # the order of sets of strings must repeat, too
        os.execve(sys.executable, sys.orig_argv, {**os.environ, "PYTHONHASHSEED": "0"})
    sys.exit(main())
