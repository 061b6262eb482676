"""Explore the orders of requests of a few contenders, with a bounded number of changes and troubles.

Synopsis::

    python -m tests.robustness.recipe_exploration
    python -m tests.robustness.recipe_exploration lock --contenders 3 --changes 2 --troubles 2 --seconds 600

Exit status 1 if a recipe breaks its promise. What was unusual about that way is printed, with the fewest
steps that are enough.
"""

from __future__ import annotations

import argparse
import logging
import sys
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from math import inf

from tests.robustness.recipe_exploration.contenders import CONTENDERS
from tests.robustness.recipe_exploration.play import explore


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.robustness.recipe_exploration", description=__doc__.split("\n")[0]
    )
    parser.add_argument("recipes", nargs="*", metavar="recipe", help=f"of {', '.join(CONTENDERS)}")
    parser.add_argument("--contenders", type=int, default=0, help="default: as many as each scenario needs")
    parser.add_argument("--changes", type=int, default=2, help="how often somebody else's request is first")
    parser.add_argument(
        "--troubles", type=int, default=1, help="how many replies, requests or sessions are lost"
    )
    parser.add_argument("--seconds", type=float, default=inf, help="give up each recipe after so many")
    parser.add_argument("--processes", type=int, default=2)
    arguments = parser.parse_args()
    options = {name: getattr(arguments, name) for name in ("contenders", "changes", "troubles", "seconds")}
    recipes = arguments.recipes or list(CONTENDERS)
    failed = False
    with ProcessPoolExecutor(arguments.processes, initializer=logging.disable) as pool:
        for recipe, outcome in zip(recipes, pool.map(partial(explore, **options), recipes), strict=True):
            all_or_some = "all" if outcome.ended and not outcome.failure else "the first"
            broken = "BROKEN after " if outcome.failure else ""
            print(
                f"{recipe}: {broken}{all_or_some} {outcome.ways:,} ways; {outcome.seconds:.0f} s", flush=True
            )
            if outcome.failure:
                print(outcome.failure)
                failed = True
    return failed


if __name__ == "__main__":
    sys.exit(main())
