"""Checks that nothing grows with history: after more churn, the same live state takes the same resources.

    python -m tests.robustness.aging MODULE [SCENARIO ...]

MODULE is a module of this package, such as ``scenarios.servers``. The program runs its scenarios, or the
named ones, and exits with 1 if something grows without a reason. It lowers limits and freezes objects, and
its census covers the whole process, so it must not run inside another program.
"""

from __future__ import annotations

import argparse
import logging
import sys
import time
from importlib import import_module

import recipes
from coord.server.disk.code_version import code_hash
from tests.robustness.aging.census import Census
from tests.robustness.aging.lowered_limits import LOWERED_LIMITS, lower_limit
from tests.robustness.aging.scenario import Scenario


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("module", metavar="MODULE")
    parser.add_argument("names", metavar="SCENARIO", nargs="*")
    options = parser.parse_args()
    module = import_module(f"{__package__}.{options.module}")
    scenarios = {name: value for name, value in vars(module).items() if isinstance(value, Scenario)}
    names = options.names or list(scenarios)
    if not names or not scenarios.keys() >= set(names):
        parser.error(f"expected some of the module's scenarios {list(scenarios)}, got {names}")

    logging.basicConfig(handlers=[logging.NullHandler()])  # the scenarios cause many warnings
    for name, value in LOWERED_LIMITS.items():
        lower_limit(name, value)
    for name in recipes.__all__:
        getattr(recipes, name)  # imports the recipe before the census freezes the code
    code_hash()  # Otherwise a server's thread could be reading the source files during a census.
    census = Census()
    results = [check(name, scenarios[name], census) for name in names]
    return 0 if all(results) else 1


def check(name: str, scenario: Scenario, census: Census) -> bool:
    """Run a scenario, print its result, and return whether it has passed."""
    print(f"{name}: ", end="", flush=True)
    began = time.process_time()
    violations = scenario.check(census)
    verdict = "FAILED" if violations else "passed"
    print(f"{verdict} in {time.process_time() - began:.1f} s of CPU time", *violations, sep="\n    ")
    return not violations


if __name__ == "__main__":
    sys.exit(main())
