"""A short run of the simulator, and tests of its checkers. ``make sim`` is the long run."""

from __future__ import annotations

from itertools import count
from random import Random

import pytest

from coord.wire.peer_messages import Ack, Proposal
from coord.zab.interfaces import Link, WriteBatch
from tests.robustness.simulation.cluster import Cluster
from tests.robustness.simulation.configurations import change_to
from tests.robustness.simulation.consensus_checker import Violation
from tests.robustness.simulation.disk import Disk, decode, encode
from tests.robustness.simulation.mutant_list import ROOT, Mutant, problems
from tests.robustness.simulation.mutants import Result, verdict
from tests.robustness.simulation.seeds import checked_events, run_seed
from tests.support.seed_search import run_until_seen

SEEDS = 10
"""`make sim` and `make nightly` run a thousand seeds."""


@pytest.mark.slow
def test_no_seed_fails() -> None:
    messages = {"Truncate", "Install", "AckNewLeader", "Commit"}
    run_until_seen(messages, lambda seed: checked_events("peers", seed), at_least=SEEDS)


@pytest.mark.slow
def test_followers_commit_during_catch_ups_that_go_wrong() -> None:
    cases = ("after a truncation", "at an observer", "and a crash", "and a change of leader")
    events = {f"catch-ups with commits {case}" for case in cases}
    run_until_seen(events, lambda seed: checked_events("peers", seed))


@pytest.mark.slow
def test_no_seed_fails_with_stale_disks() -> None:
    events = {"rollbacks with a refusal", "members that gave up their vote"}
    run_until_seen(events, lambda seed: checked_events("stale", seed), at_least=4)


@pytest.mark.slow
def test_a_seed_determines_the_run() -> None:
    first: list[str] = []
    second: list[str] = []
    Cluster(3, first.append).run()
    Cluster(3, second.append).run()
    assert first == second
    assert run_seed("peers", 3) == run_seed("peers", 3)


@pytest.mark.slow
def test_a_member_with_a_new_disk_does_not_bootstrap_a_second_ensemble() -> None:
    """The first configuration has only this member as a voter, so it would be a quorum by itself."""
    cluster = next(
        cluster
        for cluster in map(Cluster, count())
        if cluster.quorum.voters == {1} and cluster.observers == [11, 12]
    )
    founder, *others = cluster.members.values()
    cluster.heal()  # starts every member, and injects no faults
    cluster.timeline.run(500)
    founder.propose(change_to({1, 11, 12}), 1)
    cluster.timeline.run(500)
    assert founder.saved_configuration.quorum.voters == {1, 11, 12}
    for member in (*others, founder):
        member.crash(host_too=False)
    founder.disk.wipe()
    founder.start()
    cluster.timeline.run(500)
    assert not founder.peer.leading
    assert founder.disk.epochs.recovering


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, ""),
        ({"seed": "", "test": "test_a.py::test_a", "reason": "it needs a clock"}, ""),
        ({"module": "moved"}, "moved.py does not exist"),
        ({"old": "renamed = 1"}, "found it 0 times"),
        ({"old": " = "}, "found it 2 times"),
        ({"new": "a = 1"}, "changes nothing"),
        ({"new": "a ="}, "does not compile"),
        ({"seed": "", "scenario": "renamed"}, "no scenario 'renamed'"),
        ({"seed": "", "test": "test_a.py::test_a"}, "both `test` and `reason`"),
        ({"seed": "", "test": "test_a.py::test_b", "reason": "a clock"}, "test_a.py::test_b does not exist"),
        ({"seed": "", "test": "test_b.py::test_a", "reason": "a clock"}, "test_b.py::test_a does not exist"),
        ({"seed": "", "test": "test_a.py", "reason": "a clock"}, "test_a.py does not exist"),
        ({"seed": "", "test": "test_a.py::test_a[1]", "reason": "a clock"}, ""),
        ({"seed": "", "scenario": "crash"}, ""),
        ({"seed": ""}, "that detects it, but found 0"),
        ({"scenario": "crash"}, "that detects it, but found 2"),
        ({"seed": "any"}, "expected a number"),
        ({"part": "renamed"}, "no part 'renamed'"),
    ],
)
def test_an_outdated_mutant_is_reported(changes, expected, tmp_path):
    mutant = Mutant("example", "example", "a = 1", "a = 0", seed="0")
    (tmp_path / mutant.file).parent.mkdir(parents=True)
    (tmp_path / mutant.file).write_text("a = 1\nb = 2\n")
    (tmp_path / "test_a.py").write_text("def test_a(): ...\n")
    found = list(problems(mutant._replace(**changes), tmp_path))
    assert [expected in problem for problem in found] == ([True] if expected else []), found


@pytest.mark.slow
def test_a_mutant_survives_unless_its_checker_detects_it() -> None:
    """This mutant appends to a module, so that it does not depend on the module's text."""
    source = (ROOT / "coord/zab/leading.py").read_text()
    mutant = Mutant("one disk is a quorum", "leading", source, source, seed="0")
    bug = "quorum_zxid = lambda quorum, acknowledged: max(acknowledged.values())\n"
    detected = verdict(mutant._replace(new=source + bug), seeds=1)
    assert detected.result is Result.DETECTED
    assert detected.explanation.startswith("peers, seed 0: Violation: ")
    assert verdict(mutant, seeds=1).result is Result.SURVIVED


@pytest.mark.slow
def test_the_checker_reports_planted_violations() -> None:
    """After a complete run, plant several violations and expect the checker to report each."""
    cluster = Cluster(5)
    cluster.run()
    checker, members = cluster.checker, list(cluster.members.values())
    assert len(checker.committed) > 10
    ahead = Proposal(1 << 40, 1 << 40, b"")
    checker.proposed(members[0], ahead)
    with pytest.raises(Violation, match="not on its disk"):
        checker.sent(members[0], Link(2, 1), Ack(ahead.last_zxid))
    with pytest.raises(Violation, match="a second time"):
        checker.proposed(members[0], Proposal(1 << 40, 1 << 40, b"other"))
    for member in members:
        del member.disk.history[3:]
    with pytest.raises(Violation, match="still hold"):
        checker.disk_changed()


@pytest.mark.slow
def test_histories_that_differ_are_noticed() -> None:
    cluster = Cluster(5)
    cluster.run()
    member = next(iter(cluster.members.values()))
    true = member.view[4]
    member.view[4] = Proposal(true.first_zxid, true.last_zxid, b"other")
    member.applied = 4
    with pytest.raises(Violation, match="in place of"):
        cluster.checker.progress(member)


def test_a_disk_reads_from_its_log_as_far_as_that_goes_back() -> None:
    disk = Disk()
    disk.history = [Proposal(zxid, zxid, b"%d" % zxid) for zxid in range(1, 8)]
    assert disk.read(3) == (None, disk.history[3:])
    disk.snapshot = disk.purged = 5
    snapshot, proposals = disk.read(3)
    assert snapshot is not None
    assert [decode(chunk) for chunk in snapshot.chunks] == disk.history[:5]
    assert proposals == disk.history[5:]
    assert decode(encode(disk.history[0])) == disk.history[0]


def test_a_failed_write_is_lost_in_a_power_failure_unless_rewritten() -> None:
    disk, work, random = Disk(), WriteBatch(1, proposals=[Proposal(2, 2, b"b")]), Random(1)
    disk.history = [Proposal(1, 1, b"a")]
    for written_again in (False, True):
        while disk.last_zxid < 2:  # a failed write may leave nothing visible
            disk.fail([work], random)
        if written_again:
            disk.write_again()
        disk.lose_power()
        assert disk.last_zxid == 1 + written_again
