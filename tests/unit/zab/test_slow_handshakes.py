"""A handshake that makes progress renews a role's time limit, but nobody can hold a member forever."""

from __future__ import annotations

import pytest

from coord.wire.peer_messages import Hello, MemberRole, Ping, Vote
from coord.zab.configuration import Majority
from coord.zab.interfaces import Epochs, Link, PeerPolicy
from coord.zab.peer import Peer
from coord.zab.timing import HANDSHAKE_STEPS, Timing

TIMEOUT = Timing().handshake_timeout
SLOW = TIMEOUT - 1
LINK = Link(1, 1)


def ticks_in_role(peer, event, interval) -> int:
    role = peer.role
    for ticks in range(1, 100 * TIMEOUT):
        peer.tick()
        if peer.role is not role:
            return ticks
        if ticks % interval == 0:
            event()
    raise AssertionError("the role never ends")


@pytest.fixture
def peer():
    return Peer(5, Majority({1, 2, 3, 4, 5}), last_zxid=0, epochs=Epochs(0, 0), observers=[6])


@pytest.mark.parametrize("interval", [1, SLOW])
def test_a_follower_counts_only_the_steps_of_one_handshake(peer, interval):
    peer.follow(1)
    assert (
        ticks_in_role(peer, peer.outgoing_handshake_advanced, interval)
        == HANDSHAKE_STEPS * interval + TIMEOUT
    )


def test_a_member_that_answers_but_does_not_lead_gains_no_time(peer):
    def refuse_link():
        peer.outgoing_handshake_advanced()
        peer.link_opened(LINK)
        peer.link_closed(LINK)

    peer.follow(1)
    assert ticks_in_role(peer, refuse_link, SLOW) == TIMEOUT


def test_a_leader_that_only_pings_loses_its_follower(peer):
    peer.follow(1)
    peer.link_opened(LINK)
    assert ticks_in_role(peer, lambda: peer.receive(LINK, Ping(1)), 1) == 4 * TIMEOUT - 1


@pytest.mark.parametrize(
    ("member", "interval", "expected"),
    [
        (2, SLOW, HANDSHAKE_STEPS * SLOW + TIMEOUT),
        (2, 1, 2 * TIMEOUT),
        (1, SLOW, 2 * TIMEOUT),
        (6, SLOW, 2 * TIMEOUT),
    ],
    ids=["distant voter", "near voter", "voter that has said hello", "observer"],
)
def test_a_leader_waits_longer_only_for_a_distant_voter(peer, member, interval, expected):
    for voter in 1, 2, 3, 4:
        peer.receive_vote(voter, Vote(1, 5, 0, 0, MemberRole.LOOKING))
    assert peer.elected
    peer.link_opened(LINK)
    peer.receive(LINK, Hello(0, False, False))
    assert ticks_in_role(peer, lambda: peer.incoming_handshake_advanced(member), interval) == expected


@pytest.mark.parametrize(("handshake_ticks", "expected"), [(0, 10), (15, 15), (100, 20)])
def test_a_handshake_in_progress_at_most_doubles_the_wait_before_a_bootstrap(handshake_ticks, expected):
    ticks = 0
    policy = PeerPolicy(is_being_contacted=lambda: ticks < handshake_ticks)
    epochs = Epochs(0, 0, recovering=True)
    peer = Peer(
        1, Majority({1}), last_zxid=0, epochs=epochs, policy=policy, timing=Timing(bootstrap_delay=10)
    )
    while peer.epochs.recovering and ticks < 100:
        ticks += 1
        peer.tick()
    assert ticks == expected
