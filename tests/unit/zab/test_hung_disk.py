"""A member whose disk hangs does not lead if another member can."""

from __future__ import annotations

import pytest

from coord.zab.leading import Leading
from tests.unit.zab.cluster import Cluster


def serving() -> Cluster:
    cluster = Cluster([1, 2, 3])
    cluster.start(1, 2, 3)
    cluster.run_until(cluster.serves)
    assert cluster.leader == 3
    return cluster


def hang(cluster: Cluster, *members: int) -> None:
    """Their disks stop writing, and the server reports that with each tick."""
    for member in members:
        cluster.hosts[member].disk_hangs = True
        cluster.peer(member).report_disk_health(responsive=False)


def test_a_leader_whose_disk_hangs_transfers_the_leadership() -> None:
    cluster = serving()
    hang(cluster, 3)
    cluster.run_until(lambda: cluster.peer(2).leading and cluster.peer(1).leader == 2, ticks=3)
    cluster.propose(2, b"a")
    cluster.run_until(lambda: cluster.log(1) == cluster.log(2) == [b"a"], ticks=3)


def test_a_member_whose_disk_hangs_is_not_elected_until_it_responds() -> None:
    cluster = serving()
    hang(cluster, 3)
    cluster.crash(1)
    cluster.peer(3).step_down()
    cluster.run(ticks=50)
    assert not cluster.peer(3).leading
    assert not cluster.peer(3)._core.may_lead
    cluster.hosts[3].disk_hangs = False
    cluster.peer(3).report_disk_health(responsive=True)
    cluster.run_until(lambda: cluster.serves([2, 3]), ticks=100)


def test_a_leader_without_a_successor_keeps_leading_with_short_pauses() -> None:
    cluster = serving()
    hang(cluster, 1, 2)
    cluster.propose(3, b"a")
    ticks = 20 * cluster.peer(3)._core.timing.peer_timeout
    led = 0
    for _ in range(ticks):
        cluster.peer(3).report_disk_health(responsive=False)
        led += cluster.peer(3).leading
        cluster.run(ticks=1)
    assert cluster.leader == 3
    assert 0.8 * ticks < led < ticks


def test_a_leader_waits_for_the_disks_of_members_that_were_sent_its_epoch() -> None:
    """Otherwise nobody could ever lead where each sync takes half a second."""
    cluster = Cluster([1, 2, 3])
    for host in cluster.hosts.values():
        host.disk_hangs = True
    cluster.start(1, 2, 3)
    cluster.run_until(
        lambda: isinstance(cluster.peer(3).role, Leading) and cluster.leading(3).epoch > 0, ticks=100
    )
    cluster.run(ticks=3 * cluster.peer(3)._core.timing.handshake_timeout)
    assert isinstance(cluster.peer(3).role, Leading)
    cluster.crash(1, 2)
    cluster.run(ticks=1)
    assert not isinstance(cluster.peer(3).role, Leading), "they have gone"


def test_a_leader_whose_disk_hangs_gives_up_while_others_wait_for_its_history() -> None:
    """A follower is catching up, and would do so forever."""
    cluster = Cluster([1, 2, 3], recent_bytes=2)
    cluster.start(1, 2, 3)
    cluster.run_until(cluster.serves)
    cluster.crash(1)
    for payload in (b"a", b"b", b"c", b"d"):
        cluster.propose(3, payload)
        cluster.run_until_idle()
    cluster.crash(2, 3)
    cluster.hosts[3].disk_hangs = True
    cluster.start(1, 2, 3)
    cluster.run_until(
        lambda: isinstance(cluster.peer(3).role, Leading) and cluster.leading(3).epoch > 1, ticks=100
    )
    hang(cluster, 3)
    cluster.run_until(lambda: cluster.serves([1, 2]), ticks=2 * cluster.peer(3)._core.timing.join_timeout)
    assert cluster.leader == 2


def test_a_member_whose_disk_hangs_votes_for_nobody() -> None:
    cluster = serving()
    hang(cluster, 1)
    cluster.crash(3)
    for _ in range(100):
        cluster.run(ticks=1)
        assert not cluster.peer(2).elected
    cluster.hosts[1].disk_hangs = False
    cluster.peer(1).report_disk_health(responsive=True)
    cluster.run_until(cluster.serves, ticks=50)


@pytest.mark.parametrize("writes", [0, 1], ids=["accepted_epoch", "current_epoch"])
def test_a_new_leader_whose_disk_makes_no_progress_is_replaced(writes: int) -> None:
    cluster = serving()
    cluster.hosts[3].disk_hangs = True
    cluster.step_down(3)
    cluster.run_until(lambda: cluster.peer(3).elected and cluster.leading(3).epoch > 1)
    for _ in range(writes):
        cluster.write(3)
    hang(cluster, 3)
    timing = cluster.peer(3)._core.timing
    cluster.run_until(lambda: cluster.serves([1, 2]), ticks=timing.join_timeout + timing.handshake_timeout)
