"""The metrics of a member's role, under ZooKeeper's names."""

from __future__ import annotations

from itertools import combinations

from hypothesis import given
from hypothesis import strategies as st

from coord.config import Member as ServerLine
from coord.limits import HUNG_DISK_SECONDS
from coord.operating.monitoring.four_letter_words import respond_to
from coord.operating.monitoring.metric_formats import Value
from coord.operating.monitoring.role_status import peer_state_of, role_metrics_of
from coord.operating.monitoring.server_view import ServerView
from coord.replica.members.membership_changes import spare_voters
from coord.wire.peer_messages import Ack, AckEpoch, AckNewLeader, Hello
from coord.wire.records import Op, SetDataRequest
from coord.wire.server_status import parse_mntr
from coord.zab.configuration import Hierarchical, Majority, Quorum
from coord.zab.interfaces import Link
from coord.zab.leading import Leading
from tests.unit.replica.member import Member, force_voters

MEMBERS = {member_id: ServerLine("127.0.0.1", 3000 + member_id, 4000 + member_id) for member_id in (1, 2, 3)}


def a_member() -> Member:
    return Member(members=MEMBERS, my_id=1, four_letter_whitelist=frozenset("*"))


def numbers(member: Member, now_ms: int = 0) -> dict[str, Value]:
    return {metric.name: metric.values[""] for metric in role_metrics_of(member.replica, now_ms)}


def sizes(member: Member) -> list[int]:
    """The last, smallest and largest proposal, as srvr shows them."""
    line = respond_to("srvr", ServerView(member.replica)).splitlines()[-1]
    assert line.startswith("Proposal sizes last/min/max: ")
    return list(map(int, line.rpartition(" ")[2].split("/")))


def join(member: Member, other: int, *, observer: bool = False, until: str = "active") -> None:
    """Another member connects, and goes through the phases of a follower."""
    peer = member.replica.peer
    role = peer.role
    assert isinstance(role, Leading)
    link = Link(other, other)
    peer.link_opened(link)
    peer.receive(link, Hello(0, observer))
    if until == "active":
        peer.receive(link, AckEpoch(role.epoch, role.epoch, peer.history.ends))
        peer.receive(link, AckNewLeader(role.epoch, peer.history.logged))


def test_a_leader_counts_its_followers() -> None:
    member = a_member()
    force_voters(member.replica.peer, {1, 2, 3})
    join(member, 2)
    join(member, 3, until="handshake")
    join(member, 4, observer=True)
    metrics = numbers(member, now_ms=member.replica.leader_change.joined_ms + 1234)
    assert peer_state_of(member.replica.peer) == "leading - broadcast"
    assert {key: metrics[key] for key in metrics if not key.endswith(("_size", "_count"))} == {
        "listed_observers": 0,
        "leader_id": 1,
        "learners": 3,
        "synced_followers": 1,
        "spare_voters": 0,
        "synced_non_voting_followers": 0,
        "synced_observers": 1,
        "pending_syncs": 0,
        "leader_uptime": 1234,
        "time_without_leader": 0,
        "missing_guards": 0,
    }
    assert metrics["quorum_size"] == 3


def test_a_member_that_stops_acknowledging_is_not_counted_but_a_slow_or_idle_one_is() -> None:
    member = a_member()
    peer = member.replica.peer
    ann = member.open_client()
    force_voters(peer, {1, 2, 3})
    join(member, 2)
    join(member, 3)
    join(member, 4, observer=True)

    def counts_after(seconds: float) -> list[Value]:
        for _ in range(round(seconds * 1000 / member.replica.config.zab_tick_ms)):
            peer.tick()
            for other in (2, 3, 4):
                peer.link_active(Link(other, other))
        metrics = numbers(member)
        return [metrics["synced_followers"], metrics["spare_voters"], metrics["synced_observers"]]

    def write() -> int:
        ann.send(Op.SET_DATA, SetDataRequest("/", b"x", -1))
        member.run_iteration()
        peer.receive(Link(2, 2), Ack(peer.history.logged))
        return peer.history.logged

    def acknowledge(zxid: int) -> None:
        for other in (3, 4):
            peer.receive(Link(other, other), Ack(zxid))

    assert counts_after(2 * HUNG_DISK_SECONDS) == [2, 1, 1], "they are idle"
    zxids = [write() for _ in range(3)]
    for zxid in zxids[:2]:
        assert counts_after(HUNG_DISK_SECONDS - 1) == [2, 1, 1], "they are slow"
        acknowledge(zxid)
    assert counts_after(HUNG_DISK_SECONDS) == [1, 0, 0]
    acknowledge(zxids[2])
    assert counts_after(0) == [2, 1, 1]
    own_disk_hangs = role_metrics_of(member.replica, 0, disk_hangs=True)
    assert [metric.values[""] for metric in own_disk_hangs if metric.name == "spare_voters"] == [0]


def test_a_sync_pends_until_the_quorum_has_answered() -> None:
    member = a_member()
    ann = member.open_client()
    force_voters(member.replica.peer, {1, 2, 3})
    join(member, 2)
    ann.send(Op.SYNC)
    assert numbers(member)["pending_syncs"] == 1


def test_proposal_sizes_are_those_of_the_proposals() -> None:
    member = a_member()
    member.open_client()
    respond_to("srst", ServerView(member.replica))
    assert sizes(member) == [-1, -1, -1]
    ann = member.open_client()
    lengths = []
    for length in (10, 1000, 100):
        ann.send(Op.SET_DATA, SetDataRequest("/zookeeper", bytes(length), -1))
        member.run_iteration()
        lengths.append(len(member.log[-1]))
    assert lengths[1] > 1000 > lengths[2] > 100 > lengths[0] > 10
    respond_to("srst", ServerView(member.replica))
    ann.send(Op.SET_DATA, SetDataRequest("/zookeeper", bytes(10), -1))
    ann.send(Op.SET_DATA, SetDataRequest("/zookeeper", bytes(10), -1))
    member.run_iteration()
    only = len(member.log[-1])
    assert sizes(member) == [only, only, only], "two requests of one turn are one proposal"
    ann.send(Op.SET_DATA, SetDataRequest("/zookeeper", bytes(5000), -1))
    member.run_iteration()
    assert sizes(member) == [len(member.log[-1]), only, len(member.log[-1])]


@given(
    st.dictionaries(st.integers(1, 9), st.tuples(st.integers(1, 3), st.integers(0, 3)), min_size=1),
    st.sets(st.integers(1, 9)),
)
def test_how_many_voters_may_fail(members: dict[int, tuple[int, int]], present: set[int]) -> None:
    """`members`: group and weight by id. Compared with every way in which some of them can fail."""
    groups = {
        group: [member_id for member_id in members if members[member_id][0] == group]
        for group, _ in members.values()
    }
    quorums: list[Quorum] = [Majority(members)]
    if any(weight for _, weight in members.values()):
        quorums.append(
            Hierarchical(groups, {member_id: weight for member_id, (_, weight) in members.items()})
        )
    for quorum in quorums:
        here = present & quorum.voters
        survived = [
            count
            for count in range(len(here) + 1)
            if all(quorum.reached(here - {*lost}) for lost in combinations(here, count))
        ]
        assert spare_voters(quorum, present) == max(survived, default=0)


def test_a_member_without_a_leader_reports_none() -> None:
    member = a_member()
    member.lose_quorum()
    now_ms = member.replica.now_ms + 5000
    assert numbers(member, now_ms) == {
        "quorum_size": 3,
        "listed_observers": 0,
        "time_without_leader": 5000,
        "missing_guards": 0,
    }
    assert peer_state_of(member.replica.peer) == "looking"
    member.regain_quorum()
    assert numbers(member)["time_without_leader"] == 0


def test_a_waiting_member_names_the_unreachable_voters() -> None:
    member = a_member()
    view = ServerView(member.replica)
    refused = "This ZooKeeper instance is not currently serving requests\n"
    member.lose_quorum()
    view.unreachable = lambda: {3: "Connection refused", 9: "no answer"}
    assert respond_to("srvr", view) == refused
    assert respond_to("mntr", view).startswith(refused)
    told = parse_mntr(respond_to("mntr", view))
    assert told["zk_waiting_reason"] == "it is looking for a leader; it cannot reach 3 (Connection refused)"
    assert (told["zk_peer_state"], told["zk_quorum_size"]) == ("looking", "3")
    assert told["zk_ensemble_id"] == member.replica.machine.ensemble
    view.unreachable = lambda: {3: "Connection refused", 2: "it has no secret"}
    assert parse_mntr(respond_to("mntr", view))["zk_waiting_reason"] == (
        "no quorum; it cannot reach 2 (it has no secret), 3 (Connection refused)"
    )
