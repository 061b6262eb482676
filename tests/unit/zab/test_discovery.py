"""A leader waits for `join_timeout` only while its epoch can still get a quorum."""

from __future__ import annotations

from coord.wire.peer_messages import AckEpoch
from coord.zab.leading import Leading
from coord.zab.timing import Timing
from tests.unit.zab.cluster import Cluster


def reconnect_after_accepting_the_epoch(cluster: Cluster, follower: int, leader: int) -> Leading:
    """Lose the follower's first `AckEpoch` with its link, and return the leader's role."""
    cluster.held = lambda sender, to, message: sender == follower and isinstance(message, AckEpoch)
    cluster.run_until(lambda: cluster.peer(follower).epochs.accepted > 0)
    role = cluster.leading(leader)
    cluster.break_links(follower, leader)
    cluster.held = lambda sender, to, message: False
    return role


def test_a_leader_gives_up_early_if_its_epoch_cannot_get_a_quorum() -> None:
    cluster = Cluster([1, 2, 3])
    cluster.start(1, 2)
    role = reconnect_after_accepting_the_epoch(cluster, follower=1, leader=2)
    cluster.run_until(cluster.serves, ticks=Timing().join_timeout // 2)
    assert cluster.leading(cluster.leader).epoch > role.epoch


def test_a_leader_waits_for_a_slow_disk_that_can_complete_its_quorum() -> None:
    cluster = Cluster([1, 2, 3])
    cluster.hosts[2].disk_hangs = True
    cluster.start(1, 2, 3)
    role = reconnect_after_accepting_the_epoch(cluster, follower=1, leader=3)
    cluster.run(ticks=Timing().join_timeout - 20)
    assert not role.established
    cluster.hosts[2].disk_hangs = False
    cluster.run_until(cluster.serves, ticks=10)
    assert cluster.peer(3).role is role


def test_a_leader_with_a_slow_disk_keeps_an_acknowledgement_from_an_earlier_link() -> None:
    cluster = Cluster([1, 2, 3])
    cluster.hosts[2].disk_hangs = True
    cluster.start(1, 2)
    cluster.run_until(lambda: cluster.peer(1).epochs.accepted > 0)
    role = cluster.leading(2)
    cluster.break_links(1, 2)
    cluster.run(ticks=Timing().join_timeout - 20)
    cluster.hosts[2].disk_hangs = False
    cluster.run_until(cluster.serves, ticks=10)
    assert cluster.peer(2).role is role
