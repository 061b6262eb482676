"""Reconfiguration: which votes count before, during and after a change of the voters."""

from __future__ import annotations

import pytest

from coord.wire.peer_messages import Ack, Append, Commit, MemberRole, Vote
from coord.zab.configuration import Configuration, ConfigurationLog, Majority
from coord.zab.following import Following
from coord.zab.interfaces import Epochs, PeerPolicy
from coord.zab.peer import Peer
from tests.robustness.simulation.configurations import change_to
from tests.unit.zab.cluster import Cluster, Host


def five_hosts(*voters: int) -> Cluster:
    """The voters have `a`. The others are known, but not members yet."""
    cluster = Cluster(voters, [member for member in range(1, 6) if member not in voters])
    cluster.start(1, 2, 3, 4, 5)
    cluster.run_until(cluster.serves)
    cluster.propose(cluster.leader, b"a")
    cluster.run_until_idle()
    return cluster


def change(cluster: Cluster, *voters: int) -> None:
    """Complete a change: the entry that settles it follows at once."""
    leader = cluster.leader
    cluster.propose(leader, change_to(voters))
    cluster.run_until_idle()
    assert cluster.peer(leader).needs_entry_for_reconfig
    cluster.propose(leader, b"settled")
    cluster.run_until_idle()


# -- whose votes count ------------------------------------------------------------------------------------

OLD, NEW = Configuration(Majority([1, 2, 3])), Configuration(Majority([3, 4, 5]))


def test_a_change_at_the_end_of_the_log_needs_both_quorums() -> None:
    configurations = ConfigurationLog(OLD, [], 5)
    assert configurations.quorum.reached([1, 2])
    configurations.logged(6, NEW)
    assert configurations.is_joint
    assert not configurations.quorum.reached([1, 2])
    assert not configurations.quorum.reached([4, 5])
    assert configurations.quorum.reached([1, 3, 4])
    configurations.logged(7, None)
    assert configurations.quorum.reached([4, 5])
    assert not configurations.quorum.reached([1, 2])
    configurations.truncated(6)
    assert configurations.is_joint
    configurations.truncated(5)
    assert configurations.quorum.reached([1, 2])


@pytest.mark.parametrize(("last_zxid", "undecided"), [(6, True), (7, False)])
def test_a_restart_finds_the_same_configuration(last_zxid: int, undecided: bool) -> None:
    configurations = ConfigurationLog(OLD, [(6, NEW)], last_zxid)
    assert configurations.is_joint == undecided
    assert configurations.quorum.reached([4, 5]) != undecided


def test_the_configuration_in_a_snapshot_is_committed() -> None:
    configurations = ConfigurationLog(OLD, [(6, NEW)], 6)
    configurations.installed(NEW)
    assert not configurations.is_joint
    assert configurations.quorum.reached([4, 5])


# -- changes ----------------------------------------------------------------------------------------------


def test_three_members_become_five_and_two_others() -> None:
    cluster = five_hosts(1, 2, 3)
    change(cluster, 1, 2, 3, 4, 5)
    cluster.crash(1, 2)
    cluster.propose(cluster.leader, b"b")
    cluster.run_until_idle()
    assert cluster.log(4) == cluster.log(5) == cluster.log(3)
    cluster.start(1, 2)
    cluster.run_until(cluster.serves)
    change(cluster, 4, 5)
    cluster.run_until(lambda: any(cluster.peer(member).leading for member in (4, 5)))
    cluster.crash(1, 2, 3)
    cluster.propose(cluster.leader, b"c")
    cluster.run_until_idle()
    assert cluster.peer(cluster.leader).committed == cluster.peer(cluster.leader).history.logged


def test_nothing_is_proposed_until_both_quorums_have_the_change() -> None:
    cluster = five_hosts(1, 2, 3)
    cluster.held = lambda sender, to, message: sender in (4, 5) and isinstance(message, Ack)
    cluster.propose(3, change_to([3, 4, 5]))
    cluster.run_until_idle()
    peer = cluster.peer(3)
    assert (peer.leading, peer.may_propose, peer.needs_entry_for_reconfig) == (True, False, False)
    with pytest.raises(AssertionError):
        cluster.propose(3, b"b")
    cluster.held = lambda sender, to, message: False
    cluster.run_until_idle()
    assert peer.may_propose
    assert peer.needs_entry_for_reconfig


def test_a_change_is_committed_with_what_follows_it() -> None:
    """The operator may switch off the old members as soon as the change is reported as done."""
    cluster = five_hosts(1, 2, 3)
    before = cluster.peer(3).committed
    cluster.propose(3, change_to([3, 4, 5]))
    cluster.run_until_idle()
    assert cluster.peer(3).committed == before
    cluster.held = lambda sender, to, message: sender in (4, 5) and isinstance(message, Ack)
    cluster.propose(3, b"settled")
    cluster.run_until_idle()
    assert cluster.peer(3).committed == before
    cluster.held = lambda sender, to, message: False
    cluster.run_until_idle()
    assert cluster.peer(3).committed == cluster.peer(3).history.logged


@pytest.mark.slow
def test_a_member_that_lacks_the_change_cannot_continue_with_the_old_members() -> None:
    cluster = five_hosts(1, 2, 3)
    for member in (4, 5, 3):
        cluster.cut(1, member)
    cluster.run_until(lambda: cluster.serves([2, 3, 4, 5]))
    change(cluster, 3, 4, 5)
    for member in (3, 4, 5):
        cluster.cut(2, member)
    cluster.run(ticks=300)
    assert not any(cluster.peer(member).has_live_leader for member in (1, 2))
    assert cluster.serves([3, 4, 5])


def test_a_member_follows_one_that_it_does_not_know_yet() -> None:
    """2 was away when 4 replaced 3. Then 1 dies. 2 and 4 are a quorum, but only 4's log says so."""
    cluster = five_hosts(1, 2, 3)
    cluster.crash(2)
    cluster.run_until(lambda: cluster.serves([1, 3, 4, 5]))
    change(cluster, 1, 2, 4)
    cluster.crash(1, 3, 5)
    cluster.start(2)
    cluster.run_until(lambda: cluster.serves([2, 4]))
    assert cluster.log(2) == cluster.log(4)


def test_a_candidate_that_a_log_does_not_name_gets_its_vote() -> None:
    """As above, but 2 has never seen a list of the members with 4 in it, and votes before 4 leads."""
    cluster = Cluster([1, 2, 3])
    cluster.hosts[4] = Host()
    cluster.start(1, 2, 3, 4)
    cluster.run_until(cluster.serves)
    cluster.crash(2)
    change(cluster, 1, 2, 4)
    cluster.crash(1, 3, 4)
    cluster.start(2, 4)
    cluster.run_until(lambda: cluster.serves([2, 4]))
    assert cluster.log(2) == cluster.log(4)


def test_a_sender_that_the_log_does_not_name_receives_the_vote() -> None:
    """Or else it might lead, and never hear of a member whose vote it needs."""
    peer = Peer(1, Majority({1, 2, 3}), last_zxid=7, epochs=Epochs(0, 0))
    peer.update_policy(PeerPolicy(is_known=lambda _: True))
    peer.ready.take_messages()
    peer.receive_vote(4, Vote(0, 0, -1, -1, MemberRole.LOOKING, False))
    peer.ready.take_messages()
    for _ in range(peer._core.timing.revote_max):
        peer.tick()
    assert {to for to, message in peer.ready.take_messages()} == {2, 3, 4}


def test_a_removed_leader_transfers_the_leadership() -> None:
    cluster = five_hosts(1, 2, 3)
    change(cluster, 1, 2)
    cluster.run_until(lambda: cluster.peer(2).leading)
    assert any("TransferLeadership leader=2" in line for line in cluster.delivered)
    assert isinstance(cluster.peer(3).role, Following)
    assert not cluster.peer(3).is_voter


def test_a_removed_leader_that_alone_has_what_follows_the_change_leads_once_more() -> None:
    """No other member can, since its history is the longest and may be committed."""
    cluster = five_hosts(1, 2, 3)
    cluster.crash(5)
    cluster.propose(3, change_to([1, 2, 4]))
    cluster.run_until_idle()
    cluster.held = lambda sender, to, message: isinstance(message, Append)
    cluster.propose(3, b"settled")
    cluster.run(ticks=1)
    cluster.write(3)
    cluster.crash(3, 1)
    cluster.held = lambda sender, to, message: False
    cluster.start(3)
    cluster.run_until(lambda: cluster.serves([2, 3, 4]))
    cluster.run_until(lambda: any(cluster.peer(member).leading for member in (2, 4)))
    assert cluster.log(2)[-1] == cluster.log(4)[-1] == b"settled"


def test_a_change_that_was_not_committed_is_forgotten() -> None:
    cluster = five_hosts(1, 2, 3)
    cluster.held = lambda sender, to, message: isinstance(message, Append)
    cluster.propose(3, change_to([3, 4, 5]))
    cluster.run(ticks=1)
    cluster.crash(3)
    cluster.held = lambda sender, to, message: False
    cluster.run_until(lambda: cluster.serves([1, 2]))
    cluster.propose(cluster.leader, b"b")
    cluster.start(3)
    cluster.run_until(cluster.serves)
    assert cluster.log(3)[-1] == b"b"
    assert cluster.peer(3).quorum.reached([1, 2])


def test_a_new_leader_commits_a_change_that_it_has_inherited() -> None:
    cluster = five_hosts(1, 2, 3)
    cluster.held = lambda sender, to, message: isinstance(message, Ack | Commit)
    cluster.propose(3, change_to([2, 3, 4]))
    cluster.run_until_idle()
    cluster.crash(3)
    cluster.held = lambda sender, to, message: False
    cluster.run_until(lambda: cluster.serves([1, 2, 4]))
    leader = cluster.peer(cluster.leader)
    assert leader.committed == leader.history.logged
    assert leader.needs_entry_for_reconfig
    cluster.propose(cluster.leader, b"settled")
    cluster.run_until_idle()
    assert cluster.peer(cluster.leader).quorum.reached([2, 4])
