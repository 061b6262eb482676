"""A few seeds of the recipes on an ensemble, and planted bugs of the client. ``make sim`` runs 1,000.

The seeds run in a process of the simulator, which fixes the hash seed so that a failure can be replayed.
"""

from __future__ import annotations

import re
import subprocess
import sys

import pytest

from tests.robustness.simulation.mutant_list import ROOT, mutants
from tests.robustness.simulation.mutants import verdict
from tests.robustness.simulation.recipes.pipeline import FAULT_WEIGHTS
from tests.robustness.simulation.recipes.scenarios import SCENARIOS
from tests.support.extent import extent, nightly_only
from tests.support.seed_search import run_until_seen

pytestmark = pytest.mark.slow

QUICK_BUG = "recipes: a guard outlasts its session"
PLANTED_BUGS = {mutant.name: mutant for mutant in mutants() if mutant.part == "recipes"}


def simulate(*arguments):
    command = [sys.executable, "-m", "tests.robustness.simulation", "--part=recipes", *arguments]
    run = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert run.returncode == 0, run.stdout[-2000:] + run.stderr[-2000:]
    return run.stdout


@pytest.mark.timeout(600)  # it takes several batches until the rarest event has occurred
def test_every_recipe_keeps_its_guarantee():
    seeds = extent(10) * len(SCENARIOS)

    def run_batch(number):
        report = simulate("--processes=1", f"--first={number * seeds}", f"--seeds={seeds}")
        assert f"recipes: {seeds} seeds, 0 failed" in report
        return [event for event in events if re.search(rf"\d {event}\b", report)]

    faults = ["lag", "move after an event", "move after a reply", "move after a request", "isolated leader"]
    results = ["exclusive grants", "shared grants", "permits", "transactions", "resumed sessions"]
    events = [*faults, *results, "barrier passages", "double barrier passages", "leader writes"]
    events += ["renewals", "replaced hung holders", "voluntary moves"]
    events += ["joint grants", "refunds", "excesses", "pauses"]
    events += ["pipeline results", "jobs enqueued without a reply", "refused commits of a frozen leader"]
    for role in ("leader", "first stage", "second stage"):
        events += [f"{fault} of a {role}" for fault in FAULT_WEIGHTS if fault != "none"]
    run_until_seen(events, run_batch, at_most=10)


def test_a_seed_repeats_exactly():
    trace = simulate("--seed=2", "--trace")
    assert trace.count("\n") > 100
    assert simulate("--seed=2", "--trace") == trace


@pytest.mark.parametrize("name", [name if name == QUICK_BUG else nightly_only(name) for name in PLANTED_BUGS])
def test_a_planted_bug_is_found(name):
    found = verdict(PLANTED_BUGS[name], seeds=1000)
    assert found.is_detected, found.explanation
    assert "AssertionError" in found.explanation
