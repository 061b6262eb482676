"""Finds the sites of a scenario, and repeats the scenario with a fault at each of them.

Synopsis::

    sites = find_sites(trial, tmp_path / "trace")
    sweep(trial, plan_faults(sites, sample_size=10))

A *trial* runs the scenario once from its initial state, lets an observer see its file operations, and raises
an exception if the outcome is wrong.
"""

from __future__ import annotations

import random
import signal
import traceback
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

import pytest

from tests.robustness.file_faults.children import Child
from tests.robustness.file_faults.faults import ERRORS, KILL, Fault
from tests.robustness.file_faults.interception import Observer, Site

Trial = Callable[[Observer], None]

SEED = 0
FAILURE_STATUSES = (1, 2)
"""The statuses for a failure and for an unreadable zoo.cfg. The status 3 would mean "no connection"."""


def tiers(sample_size: int) -> pytest.MarkDecorator:
    """Parametrize `sample_size`: the slow tests inject that many faults, and the nightly ones all."""
    sample = pytest.param(sample_size, id="sample", marks=pytest.mark.slow)
    every_site = pytest.param(None, id="every-site", marks=[pytest.mark.nightly, pytest.mark.timeout(600)])
    return pytest.mark.parametrize("sample_size", [sample, every_site])


def find_sites(trial: Trial, trace: Path) -> Counter[Site]:
    """Run the trial without a fault, and count the occurrences of each site. `trace` is a scratch file."""

    def record(site: Site) -> None:
        with trace.open("a") as file:
            file.write("\t".join(site) + "\n")

    trace.write_text("")
    trial(record)
    return Counter(Site(*line.split("\t")) for line in trace.read_text().splitlines())


def plan_faults(sites: Mapping[Site, int], sample_size: int | None) -> list[Fault]:
    """Plan one error for each site, and a kill for each that changes the disk. Return all, or a sample."""
    chance = random.Random(SEED)
    faults = []
    for site, occurrences in sorted(sites.items()):
        errors = [error for error in ERRORS if site.operation in error.operations]
        faults.append(Fault(chance.choice(errors), site, chance.randint(1, occurrences)))
        if site.operation in KILL.operations:
            faults.append(Fault(KILL, site, chance.randint(1, occurrences)))
    if sample_size is None or sample_size >= len(faults):
        return faults
    return chance.sample(faults, sample_size)


def sweep(trial: Trial, faults: Sequence[Fault], *, missed_share_max: float = 0) -> None:
    """Run the trial with each fault, and then fail with all violations.

    The sweep also fails if more than `missed_share_max` of the faults have never struck.
    """
    assert faults, "expected at least one site, but the scenario has no file operations"
    violations = []
    for fault in faults:
        try:
            trial(fault)
        except Exception as violation:
            violations.append(f"{fault}\n{''.join(traceback.format_exception(violation, limit=-1))}")
    missed = [f"never struck: {fault}" for fault in faults if not fault.has_struck]
    sites = {fault.site for fault in faults}
    print(f"{len(sites)} sites, {len(faults)} faults, {len(missed)} missed", *missed, sep="\n")
    if len(missed) > missed_share_max * len(faults):
        violations += missed
    if violations:
        pytest.fail("\n".join(violations), pytrace=False)


def check_exit(child: Child, observer: Observer, root: Path) -> None:
    """Check that the process has succeeded, was killed by the fault, or has named a file below `root`."""
    outcome = f"the status is {child.status}, and the output is:\n{child.stderr}"
    assert "Traceback" not in child.stderr, f"expected no traceback, but {outcome}"
    if child.status == 0:
        return
    has_struck = isinstance(observer, Fault) and observer.has_struck
    assert has_struck, f"expected success without a fault, but {outcome}"
    if observer.failure is KILL and child.status == -signal.SIGKILL:
        return
    assert child.status in FAILURE_STATUSES, f"expected a status in {FAILURE_STATUSES}, but {outcome}"
    last_line = child.stderr.rstrip().rpartition("\n")[2]
    assert str(root) in last_line, f"expected the error to name a file, but {outcome}"
