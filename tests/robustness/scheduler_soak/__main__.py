"""Kill and restart the processes of several schedulers, and check their runs.

If a guarantee is violated, the exit status is 1 and the files are kept.

Synopsis::

    python -m tests.robustness.scheduler_soak --seconds 600 --seed 7
    python -m tests.robustness.scheduler_soak --seconds 60 --only beat --action restart

The faults depend on the timing as well as on the seed, so keep the whole output of a failed run.
"""

from __future__ import annotations

import argparse
import logging
import random
import shutil
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

import trio

from tests.robustness.scheduler_soak.faults import ACTIONS
from tests.robustness.scheduler_soak.soak import KINDS, Soak


def main(argv: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(
        prog="tests.robustness.scheduler_soak", description=(__doc__ or "").partition("\n")[0]
    )
    parser.add_argument(
        "--seconds", type=float, default=600, help="the duration of the faults (default: 600)"
    )
    parser.add_argument("--only", choices=KINDS, action="append", help="this kind of process")
    parser.add_argument("--action", choices=ACTIONS, action="append", help="do only this to the processes")
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1_000_000))
    options = parser.parse_args(argv)
    logging.basicConfig(level=logging.ERROR)  # warnings about server outages are expected
    began = time.monotonic()

    def emit(line: str) -> None:
        print(f"{time.monotonic() - began:6.1f} {line}", flush=True)

    emit(f"--seed {options.seed}")
    directory = Path(tempfile.mkdtemp(prefix="coord-schedulers-"))
    soak = Soak(
        directory,
        kinds=options.only or KINDS,
        actions=options.action or ACTIONS,
        seed=options.seed,
        emit=emit,
    )
    trio.run(soak.run, options.seconds)
    print(soak.report(), flush=True)
    for problems in soak.problems:
        print(f"WRONG (--seed {options.seed}): {problems}")
    print(f"the processes' files: {directory}" if soak.problems else "passed", flush=True)
    if not soak.problems:
        shutil.rmtree(directory)
    return 1 if soak.problems else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
