"""Members that were seeded with a copy of the data serve only together with the member that has the rest."""

from __future__ import annotations

import pytest

from coord.wire.peer_messages import AckEpoch, Hello, MemberRole, NewEpoch, Proposal, Vote
from coord.zab.configuration import Majority
from coord.zab.election import Looking
from coord.zab.following import Following
from coord.zab.interfaces import Epochs, Link, PeerPolicy
from coord.zab.peer import Peer
from tests.unit.zab.cluster import Cluster

P = 7 << 32
COPY, REST = Proposal(P + 1, P + 1, b"copy"), Proposal(P + 2, P + 2, b"rest")


def seeded_cluster(voters: int = 3) -> Cluster:
    """1 has everything, and the others are seeded."""
    cluster = Cluster(range(1, voters + 1))
    for host in cluster.hosts.values():
        host.disk.seed(COPY)
    first = cluster.hosts[1].disk
    first.history.append(REST)
    first.saved = Epochs(7, 7)
    return cluster


def stays_leaderless(cluster: Cluster) -> bool:
    """Whether nobody serves for long."""
    cluster.run(ticks=300)
    return all(isinstance(cluster.peer(member).role, Looking) for member in cluster.running)


def test_seeded_members_wait_for_the_member_with_the_full_history() -> None:
    cluster = seeded_cluster()
    cluster.start(2, 3)
    assert stays_leaderless(cluster)
    cluster.start(1)
    cluster.run_until(cluster.serves)
    assert cluster.leader == 1
    assert all(cluster.log(member) == [b"copy", b"rest"] for member in (1, 2, 3))
    assert all(cluster.hosts[member].disk.saved == (8, 8, False, False) for member in (2, 3)), "they vote"
    cluster.crash(1)
    cluster.run_until(cluster.serves)


def test_one_seeded_member_completes_a_quorum() -> None:
    cluster = seeded_cluster()
    cluster.start(1, 3)
    cluster.run_until(cluster.serves)
    assert cluster.leader == 1


@pytest.mark.slow
@pytest.mark.parametrize("survive", range(4))
def test_seeded_members_survive_a_crash_while_they_join(survive: int) -> None:
    """Whatever is on the disks by then."""
    for steps in range(40):
        cluster = seeded_cluster()
        cluster.start(1, 2)
        for _ in range(3):
            cluster.tick()
        for _ in range(steps):
            cluster.move()
        cluster.crash(1, 2, survive=survive)
        cluster.start(1, 2)
        cluster.run_until(cluster.serves)
        assert cluster.log(2)[:2] == [b"copy", b"rest"]


def test_a_seeded_member_that_knows_of_later_writes_withholds_its_vote() -> None:
    cluster = seeded_cluster()
    cluster.start(1, 2)
    cluster.peer(2).update_policy(PeerPolicy(may_vote_for=lambda member: False))
    assert stays_leaderless(cluster)
    cluster.start(3)
    cluster.run_until(lambda: cluster.serves([1, 3]))
    cluster.propose(1, b"a")
    cluster.run_until(cluster.serves)  # of the others, one would know it, too, if it had been acknowledged


def wiped(cluster: Cluster, member: int) -> None:
    cluster.crash(member)
    cluster.hosts[member].disk.seed(COPY)
    cluster.start(member)


def test_a_disk_that_is_seeded_again_cannot_lose_a_commit() -> None:
    """2 and 1 have committed something that 3 lacks."""
    cluster = seeded_cluster()
    cluster.start(1, 2, 3)
    cluster.run_until(cluster.serves)
    cluster.crash(3)
    cluster.propose(1, b"a")
    cluster.run_until_idle()
    cluster.crash(1)
    cluster.start(3)
    wiped(cluster, 2)
    assert stays_leaderless(cluster), "3 and 2 would continue without it"
    cluster.start(1)
    cluster.run_until(cluster.serves)
    assert b"a" in cluster.log(2)
    cluster.propose(cluster.leader, b"b")
    cluster.run(ticks=30)
    assert not cluster.hosts[2].disk.saved.recovering, "it was admitted"


def test_the_first_leader_has_its_epoch_on_disk_before_it_passes_on_what_it_has() -> None:
    """Otherwise the others could continue while it is down, and it could start over with a reseeded disk."""
    cluster = seeded_cluster()
    cluster.hosts[1].disk_hangs = True
    cluster.start(1, 2, 3)
    for _ in range(8):
        cluster.run(ticks=1)
        cluster.read(1)  # it can read, and does not write
    assert cluster.hosts[2].disk.saved.accepted == 8
    assert cluster.log(2) == cluster.log(3) == [b"copy"]
    cluster.hosts[1].disk_hangs = False
    cluster.run_until(cluster.serves)


def test_a_late_follower_also_waits_for_the_first_leaders_disk() -> None:
    """A quorum has accepted the epoch, but the leader has not made it its current one yet."""
    cluster = seeded_cluster()
    cluster.held = lambda sender, to, message: isinstance(message, AckEpoch)
    cluster.start(1, 2, 3)
    cluster.run_until(lambda: all(host.disk.saved.accepted == 8 for host in cluster.hosts.values()))
    cluster.hosts[1].disk_hangs = True
    cluster.held = lambda sender, to, message: False
    cluster.run_until_idle()
    while cluster.read(1):  # it can read, and does not write
        cluster.run_until_idle()
    assert cluster.log(2) == cluster.log(3) == [b"copy"]
    cluster.hosts[1].disk_hangs = False
    cluster.run_until(cluster.serves)


def seeded_peer() -> Peer:
    epochs = Epochs(7, 7, recovering=True, seeded=True)
    return Peer(2, Majority({1, 2, 3}), last_zxid=P + 1, epochs=epochs, base=P + 1)


def vote_of(leader: int, epoch: int = 7, zxid: int = P + 2) -> Vote:
    return Vote(1, leader, epoch, zxid, MemberRole.LOOKING)


@pytest.mark.parametrize(
    ("sender", "vote"),
    [
        (3, vote_of(1)),  # it may be long ago that 1 said so
        (1, vote_of(1, zxid=P + 1)),  # has no more than this member
        (1, vote_of(1, epoch=8)),  # another leader is already established
    ],
)
def test_candidates_that_a_seeded_member_does_not_vote_for(sender: int, vote: Vote) -> None:
    peer = seeded_peer()
    for _ in range(10):
        peer.receive_vote(sender, vote)
        peer.tick()
    assert isinstance(peer.role, Looking)
    peer.receive_vote(1, vote_of(1))
    for _ in range(10):
        peer.tick()
    assert isinstance(peer.role, Following)


def hello_of(peer: Peer) -> Hello:
    assert peer.link_opened(Link(1, 1))
    [hello] = [message for _, message in peer.ready.take_messages() if isinstance(message, Hello)]
    return hello


def test_a_seeded_member_joins_an_established_leader_as_recovering() -> None:
    peer = seeded_peer()
    peer.receive_vote(1, Vote(1, 1, 9, P + 2, MemberRole.LEADING))
    assert hello_of(peer).recovering
    peer.receive(Link(1, 1), NewEpoch(9))
    assert peer.epochs.accepted == 7, "otherwise it could vote for a leader of that epoch"
