"""Short runs of the model checker, which also show that it detects bugs. ``make explore`` is the full run."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from coord.zab import leading
from coord.zab.learner import Learner
from tests.robustness.exploration.__main__ import main
from tests.robustness.exploration.explorer import Explorer
from tests.robustness.exploration.scenarios import SCENARIOS
from tests.robustness.simulation.__main__ import main as simulate


@pytest.mark.slow
def test_a_small_scenario_is_explored_completely() -> None:
    outcome = Explorer(replace(SCENARIOS["lost link"], writes=1)).explore()
    assert outcome.failure is None, outcome.trace
    assert outcome.ended
    assert outcome.states > 1000


@pytest.mark.slow
def test_a_short_run_has_one_write(capsys: pytest.CaptureFixture[str]) -> None:
    states = Explorer(replace(SCENARIOS["crash"], writes=1, faults=0)).explore().states
    assert main(["crash", "--short", "--faults=0", "--processes=1"]) == 0
    assert f"crash: all {states:,} states" in capsys.readouterr().out


@pytest.mark.slow
def test_replies_to_a_client_match_the_log() -> None:
    outcome = Explorer(replace(SCENARIOS["client"], faults=0)).explore()
    assert outcome.failure is None, outcome.trace
    assert outcome.ended


@pytest.mark.slow
def test_a_violation_comes_with_the_shortest_trace(monkeypatch: pytest.MonkeyPatch) -> None:
    scenario = replace(SCENARIOS["crash"], writes=1)
    monkeypatch.setattr(leading, "quorum_zxid", lambda quorum, acknowledged: max(acknowledged.values()))
    outcome = Explorer(scenario).explore()
    assert outcome.failure == "[1:1 1:2] was committed, but only the disks of [3] have it"
    assert outcome.trace == ["3 propose 1", "3 written"]
    with pytest.raises(AssertionError, match="only the disks of"):
        list(Explorer(scenario).replay(outcome.trace))


@pytest.mark.slow
def test_members_that_follow_one_leader_need_no_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    explorer = Explorer(replace(SCENARIOS["lost link"], writes=1))
    monkeypatch.setattr(Learner, "send_commit", lambda learner, peer: None)
    assert explorer.explore().failure == "all follow one leader, and only a timeout helps"


@pytest.mark.slow
def test_the_simulator_replays_a_trace(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "trace.txt").write_text("3 propose 2\n3 written\n")
    assert simulate(["--replay", "crash", str(tmp_path / "trace.txt")]) == 0
    assert "3 leading, epochs 1 1, 1:2 on disk, 1:1 committed" in capsys.readouterr().out
