"""Runs seeds until certain events have occurred, because each change alters what a given seed does."""

from __future__ import annotations

from collections.abc import Callable, Iterable


def run_until_seen(
    events: Iterable[str], run: Callable[[int], Iterable[str]], *, at_least: int = 1, at_most: int = 200
) -> None:
    """Call `run` with the seeds from 0 on. It checks one seed, and returns the events that occurred."""
    missing = set(events)
    for seed in range(at_most):
        missing.difference_update(run(seed))
        if not missing and seed + 1 >= at_least:
            return
    raise AssertionError(f"the runs are too calm: {at_most} seeds did not show {sorted(missing)}")
