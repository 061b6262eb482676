"""A member that wins elections but cannot synchronize does not keep the others from electing a leader."""

from __future__ import annotations

from collections.abc import Collection

import pytest

from coord.wire.peer_messages import Append, Install, NewEpoch, Pong
from coord.zab.timing import Timing
from tests.unit.zab.cluster import Cluster

TIMING = Timing(join_timeout=100)
FAILOVER_TICKS = TIMING.peer_timeout + TIMING.join_timeout + TIMING.handshake_timeout
"""The followers time out, one synchronization fails, and another leader is elected."""


def serving(size: int) -> Cluster:
    """Return an ensemble whose leader is the member with the highest id."""
    cluster = Cluster(range(1, size + 1), timing=TIMING)
    cluster.start(*cluster.hosts)
    cluster.run_until(cluster.serves)
    cluster.propose(size, b"committed")
    cluster.run()
    return cluster


def lose_large(cluster: Cluster, senders: Collection[int], receivers: Collection[int]) -> None:
    """Let entries and snapshots block the links from `senders` to `receivers`."""
    cluster.held = lambda sender, to, message: (
        sender in senders and to in receivers and isinstance(message, Append | Install)
    )


def until_synchronizing(cluster: Cluster, leader: int) -> None:
    cluster.run_until(lambda: cluster.peer(leader).elected and not cluster.peer(leader).has_live_leader)


def stuck_leader() -> Cluster:
    """Return an ensemble whose member 3 has just been elected again, with an entry that it cannot send."""
    cluster = serving(3)
    lose_large(cluster, [3], [1, 2])
    cluster.propose(3, b"large")
    until_synchronizing(cluster, 3)
    return cluster


@pytest.mark.parametrize("size", [3, 4, 5])
def test_the_others_elect_a_leader_and_the_faulty_member_follows(size: int) -> None:
    cluster = serving(size)
    lose_large(cluster, [size], cluster.hosts)
    cluster.propose(size, b"large")
    cluster.run_until(lambda: cluster.serves() and cluster.leader != size, FAILOVER_TICKS)
    cluster.propose(cluster.leader, b"next")
    cluster.run()
    assert all(cluster.log(member) == [b"committed", b"next"] for member in cluster.hosts)
    assert not cluster.peer(size).status().abstains


def test_a_member_that_loses_large_packets_in_both_directions_leaves_the_new_leader_alone() -> None:
    cluster = stuck_leader()
    cluster.held = lambda sender, to, message: 3 in (sender, to) and isinstance(message, Append)
    cluster.run_until(lambda: cluster.serves([1, 2]), FAILOVER_TICKS)
    role = cluster.leading(2)
    cluster.propose(2, b"next")
    cluster.run(ticks=4 * TIMING.join_timeout)
    assert cluster.peer(2).role is role
    assert cluster.log(1) == [b"committed", b"next"]


def test_two_faulty_members_of_five_do_not_take_turns() -> None:
    cluster = serving(5)
    lose_large(cluster, [4, 5], [1, 2, 3])
    cluster.propose(5, b"large")
    cluster.run_until(lambda: cluster.serves() and cluster.leader == 3, 2 * FAILOVER_TICKS)
    assert cluster.log(5) == [b"committed"]


def test_an_entry_that_one_healthy_member_has_received_is_kept() -> None:
    cluster = serving(5)
    lose_large(cluster, [5], [2, 3, 4])
    cluster.propose(5, b"large")
    cluster.run_until(lambda: cluster.serves() and cluster.leader == 1, FAILOVER_TICKS)
    assert cluster.log(2) == [b"committed", b"large"]


def test_a_follower_that_receives_no_large_packets_does_not_disturb_the_leader() -> None:
    cluster = serving(3)
    role = cluster.leading(3)
    lose_large(cluster, [2, 3], [1])
    cluster.propose(3, b"large")
    cluster.run(ticks=4 * TIMING.join_timeout)
    assert cluster.peer(3).role is role
    assert cluster.peer(2).committed == cluster.peer(3).history.logged


def test_followers_that_time_out_in_turns_do_not_keep_the_leader() -> None:
    cluster = stuck_leader()
    cluster.run(ticks=TIMING.join_timeout // 3)
    cluster.break_links(1, 3)
    cluster.run_until(lambda: cluster.serves() and cluster.leader != 3, 2 * TIMING.join_timeout)


def test_stalled_links_that_tcp_closes_in_turns_do_not_keep_the_leader() -> None:
    cluster = stuck_leader()
    for follower in (1, 2) * 5:
        cluster.run(ticks=TIMING.peer_timeout)
        cluster.break_links(follower, 3)
    cluster.run_until(lambda: cluster.serves() and cluster.leader != 3, TIMING.handshake_timeout)


def test_the_old_leader_does_not_disturb_a_slow_successor() -> None:
    cluster = stuck_leader()
    is_large = cluster.held
    cluster.held = lambda sender, to, message: (
        is_large(sender, to, message) or ((sender, to) == (2, 1) and isinstance(message, NewEpoch))
    )
    cluster.run_until(lambda: cluster.peer(2).elected, FAILOVER_TICKS)
    role = cluster.leading(2)
    cluster.run(ticks=TIMING.handshake_timeout // 2)
    cluster.held = is_large
    cluster.run_until(cluster.serves, TIMING.handshake_timeout)
    assert cluster.peer(2).role is role


def test_the_only_possible_leader_is_soon_elected_again() -> None:
    cluster = stuck_leader()
    cluster.crash(1)
    cluster.run_until(lambda: not cluster.peer(3).elected)
    lose_large(cluster, [], [])
    cluster.run_until(cluster.serves, 3 * TIMING.handshake_timeout)
    assert cluster.log(2) == [b"committed", b"large"]


def test_the_abstention_ends_if_the_others_cannot_reach_each_other() -> None:
    cluster = stuck_leader()
    cluster.cut(1, 2)
    cluster.run_until(lambda: not cluster.peer(3).elected)
    lose_large(cluster, [], [])
    cluster.run_until(cluster.serves, 2 * TIMING.join_timeout)
    assert cluster.leader == 3


def test_a_committed_entry_is_not_lost_with_the_abstaining_member() -> None:
    cluster = serving(3)
    lose_large(cluster, [3], [2])
    cluster.propose(3, b"large")
    cluster.run(ticks=1)
    assert cluster.peer(3).all_committed
    cluster.crash(1)
    cluster.run(ticks=3 * FAILOVER_TICKS)
    assert not cluster.peer(2).has_live_leader
    cluster.run_until(lambda: cluster.peer(3).status().abstains)
    cluster.start(1)
    cluster.run_until(cluster.serves)
    assert cluster.log(2) == [b"committed", b"large"]


def test_a_slow_synchronization_is_not_given_up_even_after_a_reconnect() -> None:
    cluster = stuck_leader()
    role = cluster.leading(3)
    cluster.crash(1)
    cluster.break_links(2, 3)
    for _ in range(5 * TIMING.join_timeout):
        cluster.run(ticks=1)
        for connection in cluster.connections:  # parts of the large message keep arriving
            for member in (2, 3):
                cluster.peer(member).link_active(connection.end_of(member))
    lose_large(cluster, [], [])
    cluster.run_until(cluster.serves, ticks=2)
    assert cluster.peer(3).role is role


def block_links_from(cluster: Cluster, followers: Collection[int], leader: int, ticks: int) -> None:
    """Let each link of these followers block after its synchronization, as behind a forwarded write."""
    cluster.held = lambda sender, to, message: sender in followers and to == leader and type(message) is Pong
    for _ in range(ticks):
        cluster.run(ticks=1)
        for connection in list(cluster.connections):
            role = cluster.peer(connection.leader).role
            if connection.end_of(connection.leader) not in role.links:  # the leader has dropped it
                cluster.break_links(connection.follower, connection.leader)
    lose_large(cluster, [], [])


@pytest.mark.parametrize("turns", [[[1, 2]], [[1], [2]]], ids=["together", "in turns"])
def test_a_leader_that_receives_no_large_packets_is_replaced(turns: list[list[int]]) -> None:
    cluster = serving(3)
    for followers in turns:
        block_links_from(cluster, followers, 3, ticks=5 * TIMING.peer_timeout)
    assert cluster.serves()
    assert cluster.leader == 2


def test_a_leader_that_was_replaced_for_flapping_stays_when_it_is_elected_again() -> None:
    cluster = serving(3)
    block_links_from(cluster, [1, 2], 3, ticks=5 * TIMING.peer_timeout)
    cluster.run_until(lambda: cluster.serves() and cluster.leader == 2)
    cluster.crash(2)
    cluster.run_until(lambda: cluster.serves() and cluster.leader == 3)
    second_term = cluster.leading(3)
    cluster.run(ticks=TIMING.peer_timeout)
    assert cluster.peer(3).role is second_term


@pytest.mark.parametrize(("size", "followers"), [(3, [1]), (5, [1, 2])])
def test_a_flapping_minority_does_not_disturb_the_leader(size: int, followers: list[int]) -> None:
    cluster = serving(size)
    role = cluster.leading(size)
    block_links_from(cluster, followers, size, ticks=20 * TIMING.peer_timeout)
    assert cluster.peer(size).role is role


def test_followers_that_time_out_now_and_then_do_not_disturb_the_leader() -> None:
    cluster = serving(3)
    role = cluster.leading(3)
    for follower in (1, 2) * 4:
        cluster.run(ticks=4 * TIMING.peer_timeout)
        block_links_from(cluster, [follower], 3, ticks=TIMING.peer_timeout + 2 * TIMING.ping)
    assert cluster.peer(3).role is role


@pytest.mark.parametrize("noticed_after", [0, 60], ids=["known_to_hang", "hangs_in_the_election"])
def test_a_hung_disk_does_not_prolong_an_abstention(noticed_after: int) -> None:
    """Member 3 abstains. Member 2 has an older history, and only member 1 to vote for it."""
    timing = Timing(join_timeout=1000)
    cluster = Cluster([1, 2, 3], timing=timing)
    cluster.start(1, 2, 3)
    cluster.run_until(cluster.serves)
    lose_large(cluster, [3], [1, 2])
    cluster.propose(3, b"large")
    until_synchronizing(cluster, 3)
    cluster.hosts[1].disk_hangs = True
    cluster.run_until(lambda: cluster.peer(3).status().abstains, 2 * timing.join_timeout)
    lose_large(cluster, [], [])
    cluster.run(ticks=noticed_after)
    cluster.peer(1).report_disk_health(responsive=False)
    cluster.run_until(lambda: cluster.serves([2, 3]), 5 * timing.handshake_timeout)
    assert cluster.log(2) == [b"large"]
