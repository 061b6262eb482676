"""Observer masters: the leader has no link to their observers, and its load does not grow with them."""

from __future__ import annotations

from collections import Counter

import pytest

from coord.wire.peer_messages import NewEpoch, Payload, RegisterObserver, Truncate
from coord.zab.following import Following
from coord.zab.interfaces import Link, LinkKind
from tests.unit.zab.cluster import Cluster
from tests.unit.zab.test_costs import messages


def serving(observers: int, *, masters: bool = True, in_flight_bytes: int = 1000) -> Cluster:
    """Three voters, led by 3, and observers from 11 on, which 1 and 2 serve alternately."""
    ids = range(11, 11 + observers)
    cluster = Cluster([1, 2, 3], ids, early_commits=True, in_flight_bytes=in_flight_bytes)
    if masters:
        cluster.masters = {member: 1 + member % 2 for member in ids}
    cluster.start(1, 2, 3, *ids)
    cluster.run_until(cluster.serves)
    cluster.propose(cluster.leader, b"first")
    cluster.run()
    assert cluster.leader == 3
    return cluster


def link_of(cluster: Cluster, member: int) -> Link:
    """The link to the member that serves this observer."""
    role = cluster.peer(member).role
    assert isinstance(role, Following)
    assert role.link is not None
    return role.link


def leaders_messages(cluster: Cluster) -> Counter[str]:
    """What the leader has sent and received."""
    words = [line.split() for line in cluster.delivered]
    return Counter(kind for sender, _, to, kind, *_ in words if "3" in (sender, to))


@pytest.mark.parametrize(("observers", "masters"), [(0, True), (2, True), (8, True), (8, False)])
def test_observers_at_masters_cause_no_messages_at_the_leader(observers: int, masters: bool) -> None:
    cluster = serving(observers, masters=masters)
    direct = 2 if masters else 2 + observers
    cluster.delivered.clear()
    cluster.propose(3, b"a")
    cluster.run_until_idle()
    assert all(cluster.log(member)[-1] == b"a" for member in cluster.running)
    assert len({cluster.peer(member).committed for member in cluster.running}) == 1
    assert sum(leaders_messages(cluster).values()) == 3 * direct
    assert sum(messages(cluster).values()) == 3 * (2 + observers)
    cluster.delivered.clear()
    cluster.run(ticks=12)
    assert set(leaders_messages(cluster)) == {"Ping", "Pong"}
    assert leaders_messages(cluster)["Pong"] == 4 * direct


def test_an_observer_finds_another_master() -> None:
    cluster = serving(1)
    assert link_of(cluster, 11).member == 2
    cluster.masters[11] = 1
    cluster.crash(2)
    cluster.run_until(lambda: cluster.serves([1, 3, 11]))
    cluster.propose(3, b"a")
    cluster.run()
    assert link_of(cluster, 11).member == 1
    assert cluster.log(11)[-1] == b"a"


def test_a_follower_serves_no_observers_while_its_disk_hangs() -> None:
    cluster = serving(1)
    cluster.peer(2).report_disk_health(False)
    assert list(cluster.peer(2).role.links) == [link_of(cluster, 2)]
    cluster.break_links(11, 2)  # The network layer closes a link that the role has dropped.
    cluster.run()
    assert not cluster.peer(11).has_live_leader  # Its next attempts were refused.
    cluster.masters[11] = 1
    cluster.run_until(cluster.serves)
    assert link_of(cluster, 11).member == 1

    cluster.peer(2).report_disk_health(True)
    cluster.masters[11] = 2
    cluster.break_links(11, 1)
    cluster.run_until(cluster.serves)
    assert link_of(cluster, 11).member == 2


def test_an_observer_joins_once_its_observer_master_has_caught_up() -> None:
    """The leader sends no more to 1, which does not acknowledge what it has."""
    cluster = serving(1, in_flight_bytes=1)
    cluster.hosts[1].disk_hangs = True
    cluster.propose(3, b"a", b"b")
    cluster.run(ticks=1)
    assert cluster.peer(11).committed == cluster.peer(3).committed > cluster.peer(1).committed
    cluster.masters[11] = 1
    sent = []
    cluster.held = lambda sender, to, message: (sender, to) == (1, 11) and bool(sent.append(type(message)))
    cluster.break_links(11, 2)
    cluster.run(ticks=3)
    assert NewEpoch in sent
    assert Truncate not in sent  # it would remove committed entries
    assert cluster.peer(11).status().refusal is None  # it would take 1's lineage for that of a stale disk
    assert not cluster.peer(11).has_live_leader
    cluster.hosts[1].disk_hangs = False
    cluster.run_until(cluster.serves)
    assert link_of(cluster, 11).member == 1


@pytest.mark.parametrize("then", [2, 3])
def test_a_late_registration_leaves_no_observer_without_a_leader(then: int) -> None:
    """The observer was at 1, and follows through 2, or 3 directly, when the leader hears from 1."""
    cluster = serving(1)
    cluster.held = lambda sender, to, message: isinstance(message, RegisterObserver) and sender == 1
    cluster.masters[11] = 1
    cluster.break_links(11, 2)
    cluster.run(ticks=3)
    if then == cluster.leader:
        del cluster.masters[11]
    else:
        cluster.masters[11] = then
    cluster.break_links(11, 1)
    cluster.run_until(cluster.serves)
    cluster.held = lambda sender, to, message: False
    cluster.run(ticks=30)
    cluster.run_until(cluster.serves)
    assert link_of(cluster, 11).member == then
    cluster.peer(11).send(link_of(cluster, 11), Payload(b"question"))
    cluster.run(ticks=1)
    ((link, data),) = cluster.peer(3).ready.payloads
    assert data == b"question"
    assert link in cluster.leading(3).routes


def test_payloads_pass_through_observer_masters() -> None:
    """The leader knows from whom a message comes. What was sent over an older link is dropped."""
    cluster = serving(1)
    observer, leader = cluster.peer(11), cluster.peer(3)
    observer.send(link_of(cluster, 11), Payload(b"question"))
    cluster.run(ticks=1)
    ((link, data),) = leader.ready.payloads
    assert (link.member, data) == (11, b"question")
    leader.send(link, Payload(b"answer"))
    cluster.run(ticks=1)
    assert observer.ready.payloads == [(link_of(cluster, 11), b"answer")]

    leader.ready.payloads.clear()
    cluster.held = lambda sender, to, message: sender == 2 and type(message).__name__ == "RelayedPayload"
    observer.send(link_of(cluster, 11), Payload(b"late"))
    cluster.run(ticks=1)
    cluster.masters[11] = 1
    cluster.break_links(11, 2)
    cluster.run_until(lambda: cluster.serves([1, 3, 11]), ticks=10)
    cluster.held = lambda sender, to, message: False
    cluster.run_until_idle()
    assert leader.ready.payloads == []
    assert link not in cluster.leading(3).routes


def test_the_leader_knows_which_observers_are_connected() -> None:
    """The feature level rises only when all members are connected."""
    cluster = serving(2)
    assert cluster.leading(3).routes.relayed == {11, 12}
    cluster.crash(11)
    cluster.run_until_idle()
    assert cluster.leading(3).routes.relayed == {12}
    cluster.start(11)
    cluster.held = lambda sender, to, message: isinstance(message, RegisterObserver)
    cluster.run(ticks=6)
    cluster.crash(11)
    cluster.held = lambda sender, to, message: False
    cluster.run_until_idle()
    assert cluster.leading(3).routes.relayed == {12}


def test_the_leader_ignores_payloads_from_an_observers_older_link() -> None:
    """It sends it again when it has joined."""
    cluster = serving(1, masters=False)
    leader = cluster.peer(3)
    (own,) = [link for link in cluster.leading(3).learners if link.member == 11]
    (relay,) = [link for link in cluster.leading(3).learners if link.member == 1]
    leader.receive(relay, RegisterObserver(11, 99))
    leader.receive(own, Payload(b"late"))
    assert leader.ready.payloads == []


def test_an_observer_master_refuses_voters_and_needs_a_leader() -> None:
    cluster = serving(1)
    assert not cluster.peer(1).link_opened(Link(2, 99), LinkKind.FROM_OBSERVER)
    cluster.step_down(1)
    assert not cluster.peer(1).link_opened(Link(11, 99), LinkKind.FROM_OBSERVER)
