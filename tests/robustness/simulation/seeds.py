"""Runs seeds of the simulator in worker processes.

This is separate from `__main__`, from which a spawned worker cannot import.
"""

from __future__ import annotations

import logging
import os
import traceback
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ProcessPoolExecutor
from typing import Final, NamedTuple

from tests.robustness.simulation.cluster import Cluster
from tests.robustness.simulation.full_stack.ensemble import Ensemble
from tests.robustness.simulation.full_stack.survivors import Survivors
from tests.robustness.simulation.recipes.caches import CacheRun
from tests.robustness.simulation.recipes.cyclic_barrier import BarrierRun
from tests.robustness.simulation.recipes.run import RecipeRun
from tests.robustness.simulation.stale_disks import StaleDisks

PARTS: Final[dict[str, Callable[[int, Callable[[str], None] | None], Cluster | RecipeRun]]] = {
    "peers": Cluster,
    "members": Ensemble,
    "survivors": Survivors,
    "stale": StaleDisks,
    "recipes": RecipeRun,
    "caches": CacheRun,
    "barriers": BarrierRun,
}


class Outcome(NamedTuple):
    part: str
    seed: int
    ticks: float
    counts: Counter[str]
    """Statistics: epochs, committed batches and client operations."""
    messages: Counter[str]
    faults: Counter[str]
    failure: str | None

    @property
    def replay(self) -> str:
        return f"python -m tests.robustness.simulation --part {self.part} --seed {self.seed} --trace"


def run_seed(part: str, seed: int) -> Outcome:
    cluster = PARTS[part](seed, None)
    failure = None
    try:
        cluster.run()
    except Exception as error:
        at = traceback.extract_tb(error.__traceback__)[-1]
        failure = f"{type(error).__name__}: {error} ({os.path.basename(at.filename)}:{at.lineno})"
    return Outcome(part, seed, cluster.now, cluster.totals(), cluster.messages, cluster.injected, failure)


def checked_events(part: str, seed: int) -> set[str]:
    """Run a seed that must pass, and return the kinds of events and messages that occurred."""
    outcome = run_seed(part, seed)
    assert outcome.failure is None, f"{outcome.failure}; replay: {outcome.replay}"
    return {kind for kind, count in outcome.counts.items() if count} | outcome.messages.keys()


def outcomes(part: str, seeds: Iterable[int], processes: int | None = None) -> Iterator[Outcome]:
    """Run the seeds, and yield their outcomes in order."""
    seeds = list(seeds)
    if processes == 1:
        yield from (run_seed(part, seed) for seed in seeds)
        return
    with ProcessPoolExecutor(processes, initializer=logging.disable) as pool:
        try:
            yield from pool.map(run_seed, [part] * len(seeds), seeds, chunksize=4)
        finally:
            pool.shutdown(cancel_futures=True)
