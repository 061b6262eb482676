"""The history that a server applies before it serves counts in no latency, and new writes do count."""

from __future__ import annotations

from coord.replica.stats import ServerStats
from coord.wire.peer_messages import Ack, Append
from coord.wire.records import Op, SetDataRequest
from tests.unit.replica.member import Member
from tests.unit.replica.voter import BOOTSTRAP_ENTRIES, Voter, batch

NOOP = (0, 0, Op.NOOP, b"")


def commit_latency_counts(stats: ServerStats) -> tuple[int, int]:
    return stats.propagation_latency.count, stats.quorum_ack_latency.count


def test_a_standalone_server_does_not_measure_its_log() -> None:
    member = Member()
    ann = member.open_client()
    ann.send(Op.SET_DATA, SetDataRequest("/", b"old", -1))
    member.run_iteration()

    restarted = Member(member.log)
    stats = restarted.replica.stats
    assert commit_latency_counts(stats) == (0, 0)
    assert (stats.latency.count, stats.readlatency.count, stats.updatelatency.count) == (0, 0, 0)
    restarted.open_client()
    assert commit_latency_counts(restarted.replica.stats) == (1, 1)


def test_a_follower_does_not_measure_the_history_of_its_leader() -> None:
    voter = Voter()
    link = voter.follow(3, epoch=1, history=[BOOTSTRAP_ENTRIES, batch(1, 3, NOOP)])
    assert commit_latency_counts(voter.replica.stats) == (0, 0)
    voter.commit(link, batch(1, 4, NOOP))
    assert commit_latency_counts(voter.replica.stats) == (1, 0)


def test_a_new_leader_does_not_measure_the_entries_that_it_inherits() -> None:
    voter = Voter()
    link = voter.follow(3, epoch=1, history=[BOOTSTRAP_ENTRIES])
    voter.receive(link, Append(batch(1, 3, NOOP)))
    voter.replica.stats.reset()
    links = voter.lead()
    assert commit_latency_counts(voter.replica.stats) == (0, 0)

    voter.replica.submitted.add_leader_request(Op.NOOP, b"")
    voter.run_iteration()
    voter.receive(links[2], Ack(voter.peer.history.logged))
    proposed = voter.replica.stats.commit_count
    assert proposed > 0
    assert commit_latency_counts(voter.replica.stats) == (proposed, proposed)
