"""Check that one log gives the same state with several Pythons, hash seeds and locales.

Synopsis::

    python -m tests.robustness.same_state [--seed N] [--requests N] [PYTHON ...]

Each PYTHON needs coord's dependencies, and is compared with the one that runs this program. The exit status
is 1 if a result differs or a Python fails. See docs/design/testing.md ("One log, one state").
"""

from __future__ import annotations

import argparse
import json
import os
import pickle
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from itertools import product
from pathlib import Path
from typing import NamedTuple

from tests.robustness.same_state.workload import write_log

ROOT = Path(__file__).parents[3]


class Variant(NamedTuple):
    """One way to apply the log."""

    name: str
    options: Sequence[str]
    variables: Mapping[str, str]


REFERENCE = Variant("with replies", [], {"PYTHONHASHSEED": "0", "LC_ALL": "C.UTF-8", "TZ": "UTC"})
VARIANTS = (
    REFERENCE,
    Variant(
        "from snapshots",
        ["--restore"],
        {
            "PYTHONHASHSEED": "1",
            "LC_ALL": "tr_TR.UTF-8",
            "TZ": "Asia/Kathmandu",
            "PYTHONINTMAXSTRDIGITS": "640",
        },
    ),
    Variant(
        "without replies",
        ["--no-replies"],
        {
            "PYTHONHASHSEED": "2",
            "LC_ALL": "C",
            "PYTHONUTF8": "0",
            "PYTHONINTMAXSTRDIGITS": "0",
            "PYTHONOPTIMIZE": "2",
        },
    ),
)


def replay(python: str, variant: Variant, log_file: Path) -> dict[str, str]:
    """Return the checksum of each result, in the order of the log. Raises `CalledProcessError`."""
    command = [python, "-m", "tests.robustness.same_state.replay", *variant.options, str(log_file)]
    variables = {**os.environ, **variant.variables, "PYTHONPATH": str(ROOT)}
    return json.loads(subprocess.check_output(command, env=variables))


def first_difference(expected: Mapping[str, str], found: Mapping[str, str]) -> str | None:
    """Describe the first result that differs. `found` may lack the replies."""
    return next((result for result, checksum in found.items() if checksum != expected[result]), None)


def main(argv: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.robustness.same_state", description=__doc__.split("\n")[0]
    )
    parser.add_argument("pythons", nargs="*", metavar="PYTHON", help="another Python to compare")
    parser.add_argument("--seed", type=int, default=1, help="the seed of the requests (default 1)")
    parser.add_argument("--requests", type=int, default=5000, help="the number of requests (default 5000)")
    arguments = parser.parse_args(argv)
    _, *runs = product(
        dict.fromkeys([sys.executable, *arguments.pythons]), VARIANTS
    )  # The first is the reference.
    failures = 0
    with tempfile.TemporaryDirectory() as directory:
        log_file = Path(directory, "log")
        log_file.write_bytes(pickle.dumps(write_log(arguments.seed, arguments.requests), protocol=5))
        expected = replay(sys.executable, REFERENCE, log_file)
        for python, variant in runs:
            difference = first_difference(expected, replay(python, variant, log_file))
            verdict = f"FAILED: {difference} differs" if difference else "passed"
            print(f"{python}, {variant.name}: {verdict}", flush=True)
            failures += difference is not None
    print(f"{failures} of {len(runs)} runs differ from the reference, with seed {arguments.seed}")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
