"""Mutation tests: inject known bugs one at a time, and check that each is detected.

A mutant is one text replacement in the sources. ``mutants.txt`` and the recipes' own lists name them, each
with its *detector*: a seed of the simulator, a scenario of the model checker, or a test.

A change to the code can shift the schedule of a seed, so that it no longer detects its mutant. The first
seeds are then searched for another one. Finding one is not a failure, and ``--update`` records it.

Synopsis::

    python -m tests.robustness.simulation.mutants
    python -m tests.robustness.simulation.mutants --only "no Truncate" --seeds 500 --update
    python -m tests.robustness.simulation.mutants --check

Every run first checks that the mutants still match the sources and name a detector. The exit status is 1 if
one does not, if a mutant survives, or if a detector is broken.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from enum import StrEnum
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple

from tests.robustness.simulation.mutant_list import LISTS, ROOT, Mutant, mutants, problems, replace_seeds

SEARCHED_SEEDS: Final = 100
"""A mutant that needs more seeds than this should name a test instead."""
DETECTOR_SECONDS: Final = 600
"""The time limit for one mutant. Each further seed of a search extends it by `SEED_SECONDS`."""
SEED_SECONDS: Final = 5


class Result(StrEnum):
    DETECTED = "detected"
    NEW_SEED = "detected by a new seed"
    SURVIVED = "SURVIVED"
    BROKEN = "BROKEN DETECTOR"


class Verdict(NamedTuple):
    result: Result
    explanation: str
    seed: str = ""
    """The seed that detected the mutant, if any."""

    @property
    def is_detected(self) -> bool:
        return self.result in (Result.DETECTED, Result.NEW_SEED)


class BrokenDetector(Exception):
    """The detector crashed or hung, or it also fails without the mutant."""


def verdict(mutant: Mutant, seeds: int = SEARCHED_SEEDS) -> Verdict:
    """Run the mutant's detector. If that is a seed and it passes, also try the first `seeds` seeds."""
    try:
        return _seed_verdict(mutant, seeds) if mutant.seed else _named_verdict(mutant)
    except BrokenDetector as error:
        return Verdict(Result.BROKEN, str(error))


def _named_verdict(mutant: Mutant) -> Verdict:
    if mutant.test:
        failure = _run(mutant.file, mutant.source(), "tests", [mutant.test])
    else:
        failure = _run(mutant.file, mutant.source(), "scenario", [mutant.scenario, DETECTOR_SECONDS / 2])
    if not failure:
        return Verdict(Result.SURVIVED, f"{mutant.test or mutant.scenario} does not fail")
    return Verdict(Result.DETECTED, ": ".join(failure))


def _seed_verdict(mutant: Mutant, seeds: int) -> Verdict:
    part = mutant.simulated_by
    order = list(dict.fromkeys([int(mutant.seed), *range(seeds)]))
    seconds = DETECTOR_SECONDS + seeds * SEED_SECONDS
    failure = _run(mutant.file, mutant.source(), "seeds", [part, order], seconds)
    if not failure:
        advice = "search further with --seeds, or name a test"
        return Verdict(Result.SURVIVED, f"seed {mutant.seed} and the first {seeds} of {part} pass; {advice}")
    seed, message = failure
    if int(seed) == int(mutant.seed):
        return Verdict(Result.DETECTED, f"{part}, seed {seed}: {message}", seed)
    if _fails_without_mutant(part, int(seed)):
        raise BrokenDetector(f"{part}, seed {seed} also fails without the mutant")
    return Verdict(Result.NEW_SEED, f"{part}, seed {seed} instead of {mutant.seed}: {message}", seed)


@cache
def _fails_without_mutant(part: str, seed: int) -> bool:
    return bool(_run_unchanged("seeds", [part, [seed]]))


def _run_unchanged(detector: str, arguments: Sequence[object]) -> list[str]:
    file = Path("coord/version.py")
    return _run(file, (ROOT / file).read_text(), detector, arguments)


def _run(
    file: Path, source: str, detector: str, arguments: Sequence[object], seconds: float = DETECTOR_SECONDS
) -> list[str]:
    """Run a detector of `mutant_process` with `source` in place of `file`, and return its report."""
    task = {"file": str(file), "source": source, "detector": detector, "arguments": arguments}
    settings = {"PYTHONPATH": str(ROOT), "PYTHONHASHSEED": "0", "COORD_TEST_EXTENT": "usual"}
    try:
        run = subprocess.run(
            [sys.executable, "-m", "tests.robustness.simulation.mutant_process"],
            input=json.dumps(task),
            cwd=ROOT,
            env=os.environ | settings,
            capture_output=True,
            text=True,
            timeout=seconds,
            check=False,
        )
    except subprocess.TimeoutExpired:
        raise BrokenDetector(f"it did not end within {seconds} seconds") from None
    if run.returncode:
        raise BrokenDetector(f"its exit status is {run.returncode}\n{run.stdout[-1000:]}{run.stderr[-1000:]}")
    return json.loads(run.stdout.splitlines()[-1])


def check(lists: Sequence[Path]) -> bool:
    """Print which mutants are out of date or have no detector. Return True if there are none."""
    listed = [(file.name, mutant) for file in lists for mutant in mutants(file)]
    found = [f"{file}: {mutant.name}: {problem}" for file, mutant in listed for problem in problems(mutant)]
    names = Counter(mutant.name for _, mutant in listed)
    found += [f"{count} mutants have the name {name!r}" for name, count in names.items() if count > 1]
    summary = f"All {len(listed)} mutants match the sources and name a detector."
    print(*found, "Update these entries." if found else summary, sep="\n", flush=True)
    return not found


def tests_pass(chosen: Sequence[Mutant]) -> bool:
    """Run the named tests without a mutant, because a test that always fails would seem to detect one."""
    tests = sorted({mutant.test for mutant in chosen if mutant.test})
    failure = tests and _run_unchanged("tests", tests)
    if failure:
        print(f"{Result.BROKEN}: {failure[0]} fails without a mutant", flush=True)
    return not failure


def judge(chosen: Sequence[Mutant], seeds: int, processes: int) -> dict[str, Verdict]:
    """Print each mutant's verdict, and return the verdicts by name."""

    def timed_verdict(mutant: Mutant) -> tuple[Verdict, float]:
        began = time.monotonic()
        return verdict(mutant, seeds), time.monotonic() - began

    verdicts = {}
    with ThreadPoolExecutor(processes) as pool:
        for mutant, (found, seconds) in zip(chosen, pool.map(timed_verdict, chosen), strict=True):
            verdicts[mutant.name] = found
            print(f"{found.result}: {mutant.name}: {found.explanation} ({seconds:.0f} s)", flush=True)
    return verdicts


def main(argv: Sequence[str] | None = None, lists: Sequence[Path] = LISTS) -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.robustness.simulation.mutants", description=__doc__.split("\n")[0]
    )
    parser.add_argument(
        "--seeds",
        type=int,
        default=SEARCHED_SEEDS,
        help=f"how many seeds to search if the named one passes (default {SEARCHED_SEEDS})",
    )
    parser.add_argument("--update", action="store_true", help="write the new seeds to the list of mutants")
    parser.add_argument("--only", default="", help="run only the mutants with this in their name")
    parser.add_argument("--processes", type=int, default=2)
    parser.add_argument("--check", action="store_true", help="only check the entries, and run no mutant")
    arguments = parser.parse_args(argv)
    if not check(lists):
        return 1
    if arguments.check:
        return 0
    chosen = [mutant for file in lists for mutant in mutants(file) if arguments.only in mutant.name]
    if not chosen:
        parser.error(f"no mutant has {arguments.only!r} in its name")
    if not tests_pass(chosen):
        return 1
    verdicts = judge(chosen, arguments.seeds, arguments.processes)
    new_seeds = {name: found.seed for name, found in verdicts.items() if found.result is Result.NEW_SEED}
    if new_seeds and arguments.update:
        for file in lists:
            replace_seeds(file, new_seeds)
    elif new_seeds:
        print("Run this command with --update to record the new seeds.")
    results = Counter(found.result for found in verdicts.values())
    print(f"{len(chosen)} mutants:", ", ".join(f"{count} {result}" for result, count in results.items()))
    return 0 if all(found.is_detected for found in verdicts.values()) else 1


if __name__ == "__main__":
    sys.exit(main())
