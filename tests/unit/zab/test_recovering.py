"""Voters with empty disks: they bootstrap an ensemble together, or recover until a leader admits them."""

from __future__ import annotations

from coord.wire.peer_messages import (
    Ack,
    AckEpoch,
    Admit,
    Append,
    Commit,
    Hello,
    MemberRole,
    NewEpoch,
    NewLeader,
    TransferLeadership,
    Vote,
)
from coord.zab.configuration import Hierarchical, Majority
from coord.zab.election import Looking
from coord.zab.following import Following
from coord.zab.interfaces import Epochs, Link, PeerPolicy
from coord.zab.leading import Leading
from coord.zab.peer import Peer
from coord.zab.timing import Timing
from tests.unit.zab.cluster import Cluster

RECOVERING = Epochs(0, 0, recovering=True)


def empty_cluster(voters: int = 3) -> Cluster:
    cluster = Cluster(range(1, voters + 1))
    for host in cluster.hosts.values():
        host.disk.wipe()
    return cluster


def with_a_wiped_follower(*others: bytes) -> Cluster:
    """3 leads, and all have `a`. Then 1 loses its disk and restarts."""
    cluster = Cluster([1, 2, 3])
    cluster.start(1, 2, 3)
    cluster.run_until(cluster.serves)
    cluster.propose(3, b"a", *others)
    cluster.run_until_idle()
    cluster.crash(1)
    cluster.hosts[1].disk.wipe()
    cluster.start(1)
    cluster.run_until(cluster.serves)
    return cluster


def is_recovering(cluster: Cluster, member: int) -> bool:
    return cluster.hosts[member].disk.saved.recovering


# -- a new ensemble ---------------------------------------------------------------------------------------


def test_voters_that_are_all_empty_bootstrap_an_ensemble() -> None:
    cluster = empty_cluster()
    cluster.start(1, 2, 3)
    cluster.run_until(cluster.serves)
    assert not any(is_recovering(cluster, member) for member in (1, 2, 3))


def test_one_that_may_have_an_ensemble_listens_first() -> None:
    peer = Peer(1, Majority({1}), last_zxid=0, epochs=RECOVERING, timing=Timing(bootstrap_delay=3))
    for _ in range(2):
        peer.tick()
    assert not peer.ready.writes
    peer.tick()
    work = peer.take_writes()
    assert work is not None
    assert work.epochs == Epochs(0, 0)
    peer.persisted(work.ticket)
    peer.tick()
    assert peer.leader == 1


def test_a_member_does_not_bootstrap_with_members_that_do_not_list_it() -> None:
    """1 is to begin alone. By their own lists, 2 and 3 would bootstrap an ensemble with it."""
    cluster = empty_cluster()
    cluster.start(1, 2, 3)
    for member in (2, 3):
        cluster.peer(member).update_policy(PeerPolicy(can_bootstrap_with=lambda other: other != 1))
    cluster.peer(1).update_policy(PeerPolicy(can_bootstrap_with=lambda other: False))
    cluster.run(ticks=100)
    assert all(is_recovering(cluster, member) for member in (1, 2, 3))


def test_empty_voters_wait_for_the_last_voter() -> None:
    """The last one may be the only one with a history."""
    cluster = empty_cluster()
    cluster.start(1, 2)
    cluster.run(ticks=200)
    assert all(isinstance(cluster.peer(member).role, Looking) for member in (1, 2))
    cluster.start(3)
    cluster.run_until(cluster.serves)


def test_two_empty_members_do_not_overrule_one_with_a_history() -> None:
    cluster = Cluster([1, 2, 3])
    cluster.start(1, 2, 3)
    cluster.run_until(cluster.serves)
    cluster.propose(3, b"a")
    cluster.run_until_idle()
    cluster.crash(1, 2, 3)
    cluster.hosts[2].disk.wipe()
    cluster.hosts[3].disk.wipe()
    cluster.start(1, 2, 3)
    cluster.run(ticks=300)
    assert all(isinstance(cluster.peer(member).role, Looking) for member in (1, 2, 3))


def test_a_member_that_has_accepted_an_epoch_is_not_new() -> None:
    """Its history is empty, but another leader may rely on its accepted epoch."""
    peer = Peer(1, Majority({1, 2, 3}), last_zxid=0, epochs=RECOVERING)
    peer.receive_vote(2, Vote(1, 0, -1, -1, MemberRole.LOOKING, is_new=True))
    peer.receive_vote(3, Vote(1, 3, 0, 0, MemberRole.LOOKING, is_new=False))
    assert peer.epochs.recovering
    promised = Peer(2, Majority({1, 2, 3}), last_zxid=0, epochs=Epochs(1, 0))
    votes = [message for _, message in promised.ready.take_messages() if isinstance(message, Vote)]
    assert votes
    assert not any(vote.is_new for vote in votes)


def test_a_member_that_is_no_longer_new_does_not_count_for_a_bootstrap() -> None:
    peer = Peer(1, Majority({1, 2, 3}), last_zxid=0, epochs=RECOVERING)
    peer.receive_vote(2, Vote(1, 0, -1, -1, MemberRole.LOOKING, is_new=True))
    peer.receive_vote(2, Vote(1, 2, 0, 0, MemberRole.LOOKING))
    peer.receive_vote(3, Vote(1, 0, -1, -1, MemberRole.LOOKING, is_new=True))
    assert peer.epochs.recovering


def test_a_sole_empty_voter_bootstraps_an_ensemble() -> None:
    peer = Peer(1, Majority({1}), last_zxid=0, epochs=RECOVERING)
    bootstrap = peer.take_writes()
    assert bootstrap is not None
    assert bootstrap.epochs == Epochs(0, 0)
    peer.persisted(bootstrap.ticket)
    peer.tick()
    assert isinstance(peer.role, Leading)
    work = peer.take_writes()
    assert work is not None
    assert work.epochs == Epochs(1, 0)


def test_no_epoch_is_accepted_before_a_quorum_has_persisted_the_bootstrap() -> None:
    """Otherwise a crash could leave one that has accepted an epoch, and two that keep recovering forever."""
    cluster = empty_cluster()
    for member in (1, 2):
        cluster.hosts[member].disk_hangs = True
    cluster.start(1, 2, 3)
    cluster.run(ticks=300)  # several elections
    assert [host.disk.saved.accepted for host in cluster.hosts.values()] == [0, 0, 0]
    cluster.crash(1, 2, 3)
    for member in (1, 2):
        cluster.hosts[member].disk_hangs = False
    cluster.start(1, 2, 3)
    cluster.run_until(cluster.serves)


def test_a_member_that_was_just_admitted_does_not_lead_when_told_to() -> None:
    follower = Peer(1, Majority({1, 2, 3}), last_zxid=0, epochs=RECOVERING)
    follower.follow(3)
    assert isinstance(follower.role, Following)
    follower.link_opened(Link(3, 1))
    for message in (NewEpoch(1), NewLeader(1, 0), Commit(0), Admit(), TransferLeadership(1)):
        follower.receive(Link(3, 1), message)
    assert isinstance(follower.role, Looking)


def test_a_standalone_server_becomes_an_ensemble_with_a_member_that_may_vote_at_once() -> None:
    """Two new members together could begin without the old one."""
    alone = Cluster([1])
    alone.start(1)
    alone.run_until(alone.serves)
    alone.propose(1, b"a")
    alone.run_until_idle()
    cluster = Cluster([1, 2, 3])
    cluster.hosts[1].disk = alone.hosts[1].disk
    cluster.hosts[3].disk.wipe()
    cluster.start(2, 3)
    cluster.run(ticks=100)
    assert not any(cluster.peer(member).has_live_leader for member in (2, 3))
    cluster.start(1)
    cluster.run_until(cluster.serves)
    cluster.propose(cluster.leader, b"b")
    cluster.run_until(lambda: not is_recovering(cluster, 3))
    assert cluster.log(2) == cluster.log(3) == [b"a", b"b"]


def test_a_voter_that_misses_the_bootstrap_is_admitted() -> None:
    """2 and 3 have received all votes and continued; 1 has missed one."""
    cluster = empty_cluster()
    cluster.held = lambda sender, to, message: to == 1 and isinstance(message, Vote) and message.is_new
    cluster.start(1, 2, 3)
    cluster.run_until(lambda: cluster.serves([2, 3]))
    cluster.held = lambda sender, to, message: False
    cluster.run_until(cluster.serves)
    cluster.propose(cluster.leader, b"a")
    cluster.run_until(lambda: not is_recovering(cluster, 1))


# -- a wiped voter ----------------------------------------------------------------------------------------


def test_a_wiped_voter_has_no_vote() -> None:
    cluster = with_a_wiped_follower()
    cluster.crash(2)
    cluster.run(ticks=100)
    assert not cluster.peer(3).has_live_leader, "1 alone makes no quorum with it"
    assert cluster.log(1) == [b"a"]
    assert is_recovering(cluster, 1)


def test_a_wiped_voter_is_admitted_once_others_have_committed_something_new() -> None:
    cluster = with_a_wiped_follower()
    assert cluster.peer(3).needs_entry_for_admission
    assert is_recovering(cluster, 1)
    cluster.propose(3, b"b")
    assert not cluster.peer(3).needs_entry_for_admission
    cluster.run_until_idle()
    assert not is_recovering(cluster, 1)
    assert cluster.peer(1).status().may_vote
    cluster.crash(2)
    cluster.propose(3, b"c")
    cluster.run(ticks=100)
    assert cluster.peer(3).has_live_leader
    assert cluster.log(1) == cluster.log(3) == [b"a", b"b", b"c"]


def test_what_only_the_wiped_voter_acknowledges_is_not_committed() -> None:
    cluster = with_a_wiped_follower()
    cluster.held = lambda sender, to, message: sender == 2 and isinstance(message, Ack)
    cluster.propose(3, b"b")
    cluster.run_until_idle()
    assert cluster.log(1) == [b"a", b"b"]
    assert cluster.peer(3).committed < cluster.peer(3).history.logged
    assert is_recovering(cluster, 1)


def test_proposals_from_before_it_connected_do_not_admit_a_wiped_voter() -> None:
    cluster = Cluster([1, 2, 3])
    cluster.start(1, 2, 3)
    cluster.run_until(cluster.serves)
    cluster.crash(1)
    cluster.hosts[1].disk.wipe()
    cluster.held = lambda sender, to, message: sender == 2 and isinstance(message, Ack)
    cluster.propose(3, b"a")
    cluster.run_until_idle()
    cluster.start(1)
    cluster.run_until(cluster.serves)
    cluster.held = lambda sender, to, message: False
    cluster.run_until_idle()
    assert cluster.peer(1).committed == cluster.peer(3).committed == cluster.peer(3).history.logged
    assert is_recovering(cluster, 1)


def test_a_wiped_voter_is_recovering_until_its_admission_is_durable() -> None:
    cluster = with_a_wiped_follower()
    cluster.held = lambda sender, to, message: isinstance(message, Admit)
    cluster.propose(3, b"b")
    cluster.run_until_idle()
    cluster.crash(1)
    cluster.held = lambda sender, to, message: False
    cluster.start(1)
    cluster.run_until(cluster.serves)
    assert is_recovering(cluster, 1)
    cluster.propose(3, b"c")
    cluster.run_until_idle()
    assert not is_recovering(cluster, 1)


def test_a_wiped_voter_reports_its_recovery_in_hello() -> None:
    peer = Peer(1, Majority({1, 2, 3}), last_zxid=0, epochs=RECOVERING)
    peer.follow(3)
    peer.link_opened(Link(3, 1))
    assert (Link(3, 1), Hello(0, observer=False, recovering=True)) in peer.ready.take_messages()


def test_a_wiped_observer_is_admitted_too() -> None:
    """It may have been a voter before, and may become one again."""
    cluster = Cluster([1, 2, 3], [4])
    cluster.hosts[4].disk.wipe()
    cluster.start(1, 2, 3, 4)
    cluster.run_until(cluster.serves)
    assert cluster.peer(3).needs_entry_for_admission
    cluster.propose(3, b"a")
    cluster.run_until_idle()
    assert not cluster.peer(3).needs_entry_for_admission
    assert not is_recovering(cluster, 4)
    assert not cluster.peer(4).is_voter


def test_acknowledgements_before_the_admission_is_durable_do_not_count() -> None:
    """Otherwise a power failure could leave a disk without a vote, and committed entries without a quorum."""
    cluster = with_a_wiped_follower()
    c = cluster.peer(3).as_leader().next_zxid + 1
    late = (Ack(c), Admit())
    cluster.held = lambda sender, to, message: message in late or (sender == 1 and isinstance(message, Ack))
    cluster.propose(3, b"b", b"c")
    cluster.run_until_idle()
    assert cluster.peer(3).committed == c - 1, "b, with 2's help"
    cluster.held = lambda sender, to, message: message == Admit() or (sender, message) == (2, Ack(c))
    cluster.run_until_idle()
    assert cluster.peer(3).committed == c - 1, "1 has c, and no vote on its disk"
    cluster.held = lambda sender, to, message: (sender, message) == (2, Ack(c))
    cluster.run_until_idle()
    assert not is_recovering(cluster, 1)
    assert cluster.peer(3).committed == c


def test_leadership_is_not_transferred_to_a_wiped_voter() -> None:
    cluster = Cluster([1, 2, 3, 4, 5])
    cluster.start(1, 2, 3, 4, 5)
    cluster.run_until(cluster.serves)
    cluster.crash(4)
    cluster.hosts[4].disk.wipe()
    cluster.start(4)
    cluster.run_until(cluster.serves)
    cluster.peer(5).transfer_leadership()
    cluster.run_until(lambda: cluster.peer(3).leading)
    assert "5 -> 3  TransferLeadership leader=3" in cluster.delivered


def test_an_older_leader_cannot_use_an_epoch_accepted_before_the_wipe() -> None:
    """A member accepts X's epoch and then loses its disk. Another leader admits it, and it helps to commit an
    entry that X lacks. Then X receives the last `AckEpoch` that it needs."""
    cluster = Cluster([1, 2, 3, 4, 5])
    cluster.start(1, 2, 3, 4, 5)
    cluster.run_until(cluster.serves)
    cluster.propose(5, b"a")
    cluster.run_until_idle()
    for other in (2, 3, 4, 5):
        cluster.cut(1, other)
    cluster.crash(2)
    x = cluster.peer(1)
    x._core.lead()
    for link, accepted in ((Link(2, 99), 1), (Link(3, 98), 1)):
        x.link_opened(link)
        x.receive(link, Hello(accepted))
    promises = [(to, message) for to, message in x.ready.take_messages() if isinstance(message, NewEpoch)]
    assert [to for to, _ in promises] == [Link(2, 99), Link(3, 98)]
    cluster.write(1)  # X's own acknowledgement, and 2's, before its disk is lost
    assert isinstance(x.role, Leading)
    epoch, a = x.role.epoch, x.history.ends
    x.receive(Link(2, 99), AckEpoch(epoch, 1, a))
    cluster.hosts[2].disk.wipe()
    cluster.start(2)
    cluster.run_until(lambda: cluster.serves([2, 3, 4, 5]))
    cluster.propose(5, b"b")
    cluster.run_until_idle()
    assert not is_recovering(cluster, 2)
    cluster.crash(3)
    cluster.propose(5, b"c")
    cluster.run_until_idle()
    assert cluster.peer(5).committed == cluster.peer(5).history.logged, "2 counts again"
    x.receive(Link(3, 98), AckEpoch(epoch, 1, tuple(cluster.hosts[3].disk.ends())))
    assert isinstance(x.role, Looking)


# -- voters without weight --------------------------------------------------------------------------------


def test_a_voter_without_weight_does_not_lead() -> None:
    cluster = Cluster([1, 2, 3, 4, 5], quorum=Hierarchical({1: [1, 2, 3, 4], 2: [5]}, {4: 0, 5: 0}))
    cluster.start(1, 2, 3, 4, 5)
    cluster.run_until(cluster.serves)
    assert cluster.leader == 3
    cluster.propose(3, b"a")
    cluster.run_until_idle()
    cluster.peer(3).transfer_leadership()
    cluster.run_until(lambda: cluster.peer(2).leading)


def test_the_history_of_a_voter_without_weight_delays_nobody() -> None:
    """It connects to a new leader faster than the voter that has weight."""
    cluster = Cluster([1, 2, 3, 4], quorum=Hierarchical({1: [1, 2, 3, 4]}, {4: 0}))
    cluster.start(1, 2, 3, 4)
    cluster.run_until(cluster.serves)
    cluster.held = lambda sender, to, message: to in (1, 2) and isinstance(message, Append)
    cluster.propose(3, b"a")
    cluster.run_until_idle()
    assert cluster.log(4) == [b"a"]
    cluster.crash(3)
    cluster.held = lambda sender, to, message: False
    cluster.hosts[1].disk_hangs = True
    for _ in range(300):
        cluster.run(ticks=1)
        cluster.write(1)
    assert cluster.serves()
    assert cluster.log(4) == []
