"""A sample of the operators' sequences. ``make verify ONLY=operators`` plays 200 of them."""

import pytest

from tests.robustness.file_faults.children import linux_only
from tests.robustness.operators.indistinguishable import INDISTINGUISHABLE, unexpected_violations
from tests.robustness.operators.sequences import generate, play, replay_command

pytestmark = [pytest.mark.slow, linux_only]

SEEDS = range(30)


@pytest.mark.parametrize("seed", SEEDS)
def test_a_sequence_violates_no_rule(seed):
    violations = unexpected_violations(seed)
    assert not violations, f"To replay the sequence, run: {replay_command(generate(seed))}"


@pytest.mark.parametrize("case", INDISTINGUISHABLE.values(), ids=INDISTINGUISHABLE)
def test_a_listed_sequence_has_only_its_listed_violation(case):
    actions = case.actions.split()
    assert list(play(actions)) == [case.kind], f"To replay the sequence, run: {replay_command(actions)}"


def test_a_young_server_does_not_start_without_its_linked_snapshots():
    """Its log is still complete, but it would purge that log for snapshots below the mount point."""
    without_volume = "write write link:snapshots:absolute unmount:snapshots:empty write write"
    assert not play(f"{without_volume} link:log:absolute write write".split())


@pytest.mark.parametrize("start", ["write logdir:moved write", "write write logdir:moved start"])
def test_a_young_server_does_not_start_from_its_separate_log_alone(start):
    """It would purge that log, too, and the snapshots in dataDir need it."""
    assert not play(f"{start} unmount:data:empty write write link:log:absolute write write".split())
