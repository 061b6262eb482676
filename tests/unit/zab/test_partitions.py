"""Elections in partial and asymmetric network partitions. If a member can communicate with a quorum in both
directions, some such member must soon become the leader, and remain it."""

from __future__ import annotations

from collections.abc import Collection
from itertools import combinations, permutations
from random import Random

import pytest

from coord.wire.peer_messages import MemberRole, NewEpoch, Vote
from coord.zab.configuration import Configuration, Majority
from coord.zab.election import Looking
from coord.zab.interfaces import Epochs, Link
from coord.zab.peer import Peer
from tests.unit.zab.cluster import Cluster

Direction = tuple[int, int]
"""(sender, receiver)"""

SECOND = 20
"""in ticks"""


def connected(member: int, voters: int, cuts: Collection[Direction]) -> set[int]:
    """The members that it is connected with in both directions."""
    others = range(1, voters + 1)
    return {other for other in others if (member, other) not in cuts and (other, member) not in cuts}


def can_be_led(voters: int, cuts: Collection[Direction]) -> bool:
    return any(2 * len(connected(member, voters, cuts)) > voters for member in range(1, voters + 1))


def leader_of(cluster: Cluster) -> int | None:
    """The member that leads a quorum."""
    for leader in cluster.running:
        company = [
            member
            for member in cluster.running
            if cluster.peer(member).leader == leader and cluster.peer(member).has_live_leader
        ]
        if cluster.peer(leader).leading and cluster.quorum.reached(company):
            return leader
    return None


def cut(cluster: Cluster, cuts: Collection[Direction]) -> None:
    for sender, to in cuts:
        cluster.cut_one_way(to, sender)


def elects_one_for_good(cluster: Cluster, seconds: int) -> None:
    cluster.run_until(lambda: leader_of(cluster) is not None, ticks=seconds * SECOND)
    leader = leader_of(cluster)
    assert leader is not None
    epoch = cluster.leading(leader).epoch
    cluster.run(ticks=2 * SECOND)
    assert leader_of(cluster) == leader
    assert cluster.leading(leader).epoch == epoch, "nobody disturbs it"


WAYS_OF_THREE = list(permutations((1, 2, 3), 2))


@pytest.mark.slow
def test_three_voters_elect_one_whatever_is_cut() -> None:
    for count in range(len(WAYS_OF_THREE) + 1):
        for cuts in combinations(WAYS_OF_THREE, count):
            if can_be_led(3, cuts):
                cluster = Cluster([1, 2, 3])
                cut(cluster, cuts)
                cluster.start(1, 2, 3)
                elects_one_for_good(cluster, seconds=6)


RING = [(member, member % 5 + 1) for member in range(1, 6)]
STAR = [way for way in permutations(range(1, 6), 2) if 1 not in way or 2 in way or 3 in way]
"""1 is connected with 4 and 5; no others are connected"""


@pytest.mark.parametrize(
    "cuts", [RING, STAR, [(1, 2), (1, 4), (5, 1), (5, 2), (5, 4)]], ids=["ring", "star", "few ways"]
)
def test_five_voters_elect_one_when_the_leader_is_cut_off(cuts: list[Direction]) -> None:
    cluster = Cluster(range(1, 6))
    cluster.start(*range(1, 6))
    cluster.run_until(cluster.serves)
    cut(cluster, cuts)
    cluster.step_down(5)
    elects_one_for_good(cluster, seconds=6)


@pytest.mark.slow
def test_five_voters_elect_one_whatever_is_cut() -> None:
    """A few sets of cuts, drawn at random once."""
    random, ways = Random(5), list(permutations(range(1, 6), 2))
    drawn = [random.sample(ways, random.randint(3, 10)) for _ in range(20)]
    for cuts in drawn:
        if can_be_led(5, cuts):
            cluster = Cluster(range(1, 6))
            cut(cluster, cuts)
            cluster.start(*range(1, 6))
            elects_one_for_good(cluster, seconds=8)


def test_a_longer_history_that_is_cut_off_delays_nobody() -> None:
    """Only 1 is connected with a quorum. 5 has a longer history, but 1 does not need its vote."""
    cluster = Cluster(range(1, 6))
    cluster.start(*range(1, 6))
    cluster.run_until(cluster.serves)
    cluster.held = lambda sender, to, message: True
    cluster.propose(5, b"a")
    cluster.write(5)
    cluster.crash(*range(1, 6))
    cluster.held = lambda sender, to, message: False
    cut(cluster, [way for way in permutations(range(1, 6), 2) if 1 not in way])
    cluster.start(*range(1, 6))
    elects_one_for_good(cluster, seconds=6)
    assert leader_of(cluster) == 1
    cluster.run_until(cluster.serves)


# -- a leader that is looking again -----------------------------------------------------------------------


def joining() -> Peer:
    """1 has received an epoch from 2, and waits for its history."""
    peer = Peer(1, Majority({1, 2, 3}), last_zxid=0, epochs=Epochs(0, 0))
    peer.follow(2)
    link = Link(2, 1)
    assert peer.link_opened(link)
    peer.receive(link, NewEpoch(1))
    return peer


def test_a_leader_that_lost_power_is_not_waited_for() -> None:
    """It has restarted, but its link does not show that."""
    peer = joining()
    peer.receive_vote(2, Vote(1, 2, 0, 0, MemberRole.LOOKING))
    assert isinstance(peer.role, Looking)


def test_a_leader_that_has_given_up_is_not_waited_for() -> None:
    peer = Peer(1, Majority({1, 2, 3}), last_zxid=0, epochs=Epochs(0, 0))
    peer.follow(2)
    peer.receive_vote(2, Vote(peer.status().round, 2, 0, 0, MemberRole.LOOKING))
    assert peer.leader == 2, "that was said in the election that made it the leader"
    peer.receive_vote(2, Vote(peer.status().round + 1, 2, 0, 0, MemberRole.LOOKING))
    assert isinstance(peer.role, Looking)


def test_a_late_vote_disturbs_no_leader_that_works() -> None:
    cluster = Cluster([1, 2, 3])
    cluster.start(1, 2, 3)
    cluster.run_until(cluster.serves)
    cluster.peer(1).receive_vote(3, Vote(1, 3, 0, 0, MemberRole.LOOKING))
    assert cluster.peer(1).leader == 3


def test_a_removed_member_may_lead_while_only_it_has_the_entry_after_the_change() -> None:
    """In that case no other member can lead."""
    changed = 1 << 32 | 1
    configuration = Configuration(Majority([2, 3, 4]))
    removed = Peer(
        1, Majority([1, 2, 3]), last_zxid=changed + 1, epochs=Epochs(1, 1), changes=[(changed, configuration)]
    )
    assert removed._core.may_lead
    stood = []
    for _ in range(8 * removed._core.timing.revote_max):
        removed.tick()
        stood += [
            vote for _, vote in removed.ready.take_messages() if isinstance(vote, Vote) and vote.leader == 1
        ]
    assert len({vote.round for vote in stood}) > 1, "also in round-robin elections"
