"""Run the soak test of the recipes.

If a guarantee is violated, the exit status is 1 and the files are kept.

Synopsis::

    python -m tests.robustness.recipe_soak --seconds 300 --contenders 20 --seed 7
    python -m tests.robustness.recipe_soak --ensemble zookeeper  # Apache ZooKeeper, from Debian's package
    python -m tests.robustness.recipe_soak --end-with-process always

The faults depend on the timing as well as on the seed, so keep the whole output of a failed run.
"""

from __future__ import annotations

import argparse
import random
import shutil
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

import trio

from benchmarks.harness.java import missing_zookeeper
from tests.interop.curator.driver import missing_curator
from tests.robustness.histories.edn import write
from tests.robustness.recipe_soak.soak import Soak, assign_roles
from tests.robustness.recipe_soak.store import history
from tests.support.servers import Implementation


def main(argv: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(
        prog="tests.robustness.recipe_soak", description=(__doc__ or "").partition("\n")[0]
    )
    parser.add_argument(
        "--seconds", type=float, default=300, help="the duration of the faults (default: 300)"
    )
    parser.add_argument(
        "--contenders",
        type=int,
        default=20,
        help="how many processes use locks, permits and items (default: 20)",
    )
    parser.add_argument(
        "--timeout", type=float, default=2, help="the session timeout, in seconds (default: 2)"
    )
    parser.add_argument("--ensemble", choices=[choice.value for choice in Implementation], default="coord")
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1_000_000))
    parser.add_argument("--history", type=Path, help="a file for all increments, as Jepsen writes it")
    parser.add_argument(
        "--end-with-process", choices=["always"], default=True, help="pass this option to coord's clients"
    )
    options = parser.parse_args(argv)
    implementation = Implementation(options.ensemble)
    if implementation is Implementation.ZOOKEEPER and (reason := missing_zookeeper()):
        parser.error(reason)
    began = time.monotonic()

    def emit(line: str) -> None:
        print(f"{time.monotonic() - began:6.1f} {line}", flush=True)

    if reason := missing_curator():
        emit(f"without Curator: {reason}")
    roles = assign_roles(options.contenders, curator=not reason)
    emit(f"{len(roles)} contenders, --seed {options.seed}")
    directory = Path(tempfile.mkdtemp(prefix="coord-soak-"))
    soak = Soak(
        directory,
        roles,
        implementation=implementation,
        seed=options.seed,
        timeout=options.timeout,
        end_with_process=options.end_with_process,
        emit=emit,
    )
    trio.run(soak.run, options.seconds)
    print(soak.report(), flush=True)
    if options.history:
        print(f"{options.history}: {write(options.history, history(soak.store.counters))} operations")
    for problems in soak.problems:
        print(f"WRONG (--seed {options.seed}): {problems}")
    print(f"the processes' files: {directory}" if soak.problems else "passed", flush=True)
    if not soak.problems:
        shutil.rmtree(directory)
    return 1 if soak.problems else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
