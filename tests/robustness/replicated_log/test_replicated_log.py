"""A few seeds of the replicated log's model, and the planted bugs that it must detect.

The seeds run in a process with a fixed hash seed, so that a failure can be replayed. The exceptions are the
tests that detect mutants, because a mutant exists only in the test's own process.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.robustness.replicated_log.eligible_model import EligibleRun
from tests.robustness.replicated_log.model import ModelRun, Program
from tests.robustness.replicated_log.planted_bugs import BUGS, CLEANUP_BUGS, program_with
from tests.support.extent import extent, nightly_only
from tests.support.seed_search import run_until_seen

ROOT = Path(__file__).parents[3]
FAULTS = ("kills", "quick restarts", "pauses", "controller changes", "reassignments", "outdated views")
METADATA_FAULTS = ("empty servers", "restores", "damaged records", "lost states", "drained brokers")
RECOVERIES = ("recoveries with a backup", "recoveries without a backup", "crashes before a truncation")
DISK_FAULTS = ("replaced last disks", "replaced other disks", "further restarts", "elections by the operator")
REGISTRY_BUGS = ("no-caught-up",)


def run_model(*arguments):
    command = [sys.executable, "-m", "tests.robustness.replicated_log", *arguments]
    environment = {**os.environ, "PYTHONHASHSEED": "0"}
    return subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)


def counts_of(*arguments):
    """Run seeds that must pass, and return how often each event occurred."""
    run = run_model(*arguments)
    assert run.returncode == 0, run.stdout + run.stderr
    return {what: int(count) for count, what in re.findall(r"(\d+) ([a-z ]+)", run.stdout)}


@pytest.mark.slow
@pytest.mark.parametrize("first", range(0, 3 * extent(5), 3))
def test_no_acknowledged_message_is_lost(first):
    def run_batch(number):
        counts = counts_of(f"--first={first + 3 * number}", "--seeds=3")
        assert counts["checked messages"] > counts.get("excused messages", 0)
        return counts

    run_until_seen([*FAULTS, "elected standbys"], run_batch, at_most=10)


@pytest.mark.parametrize("seed", [nightly_only(seed) for seed in range(12)])
def test_the_tracker_follows_the_replication_rules(seed):
    run = ModelRun(seed, Program())
    run.run()
    assert run.counts["checked messages"] > 0


@pytest.mark.slow
def test_the_cluster_recovers_although_batches_exceed_the_servers_limit():
    """The limit allows the end of one move (about 580 bytes), but not the first states of two partitions."""

    def run_batch(number):
        return counts_of("--limit=640", f"--first={3 * number}", "--seeds=3")

    run_until_seen(["checked messages", "oversized requests", "reassignments"], run_batch, at_most=10)


@pytest.mark.slow
@pytest.mark.parametrize("bug", [bug if bug in REGISTRY_BUGS else nightly_only(bug) for bug in BUGS])
def test_a_planted_bug_loses_a_message(bug):
    run = run_model(f"--bug={bug}", "--seeds=30")
    assert re.match(r"seed \d+: orders-\d on broker \d has lost ", run.stdout), run.stdout + run.stderr
    assert run.returncode == 1


@pytest.mark.slow
@pytest.mark.parametrize("first", range(0, 2 * extent(2), 2))
def test_faults_in_the_metadata_discard_the_right_replicas(first):
    def run_batch(number):
        return counts_of("--metadata", f"--first={first + 2 * number}", "--seeds=2")

    run_until_seen(
        ["checked messages", "discarded replicas", *METADATA_FAULTS, *RECOVERIES], run_batch, at_most=10
    )


@pytest.mark.slow
@pytest.mark.parametrize(("bug", "finding"), [("no-discard", "kept"), ("discard-whole-topic", "discarded")])
def test_a_planted_bug_in_the_cleanup_is_found(bug, finding):
    run = run_model("--metadata", f"--bug={bug}", "--seeds=10")
    assert re.match(rf"seed \d+: broker \d has {finding} ", run.stdout), run.stdout + run.stderr


@pytest.mark.slow
@pytest.mark.parametrize("first", range(0, 4 * extent(1), 4))
def test_a_replaced_disk_loses_no_message_that_another_disk_has(first):
    def run_batch(number):
        return counts_of("--disks", f"--first={first + 4 * number}", "--seeds=4")

    run_until_seen(["checked messages", *DISK_FAULTS], run_batch, at_most=10)


@pytest.mark.slow
def test_a_replaced_disk_with_the_same_id_loses_messages():
    run = run_model("--reused-disk-ids", "--seeds=30")
    assert re.match(r"seed \d+: orders-\d on broker \d has lost ", run.stdout), run.stdout + run.stderr


@pytest.mark.slow
@pytest.mark.parametrize("first", range(0, 2 * extent(1), 2))
@pytest.mark.parametrize(
    ("mode", "events"), [("--eligible", ()), ("--mixed-minimums", ("starts without a minimum",))]
)
def test_no_automatic_election_loses_a_committed_entry(mode, events, first):
    def run_batch(number):
        return counts_of(mode, f"--first={first + 2 * number}", "--seeds=2")

    run_until_seen(["checked messages", "eligible elections", *events], run_batch, at_most=10)


@pytest.mark.parametrize("seed", [nightly_only(seed) for seed in range(6)])
def test_an_eligible_leader_has_every_entry_that_was_readable(seed):
    run = EligibleRun(seed, Program())
    run.run()
    assert run.counts["checked messages"] > 0


@pytest.mark.parametrize("bug", BUGS | CLEANUP_BUGS)
def test_a_planted_bug_still_matches_the_source(bug):
    assert program_with(bug) != Program()
