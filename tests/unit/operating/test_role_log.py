"""The log of a member's role: one message with the right fields for each change."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from typing import Any

import pytest

from coord.config import Member as ServerLine
from coord.operating.monitoring.ensemble_log import RoleLog, why_stepped_down
from coord.state.machine import Machine
from coord.wire.peer_messages import (
    Append,
    Commit,
    Hello,
    Install,
    LinkMessage,
    MemberRole,
    NewEpoch,
    NewLeader,
    Proposal,
    TransferLeadership,
    Truncate,
    Vote,
)
from coord.zab.history import COUNTER_MAX
from coord.zab.interfaces import Link
from coord.zab.leading import Leading
from tests.unit.replica.member import Member, force_voters

MEMBERS = {member_id: ServerLine("127.0.0.1", 3000 + member_id, 4000 + member_id) for member_id in (1, 2, 3)}


class Watched:
    """A member of three, and the events that its role log has written since the last update."""

    def __init__(
        self,
        caplog: pytest.LogCaptureFixture,
        log: list[bytes] | None = None,
        members: Mapping[int, ServerLine] = MEMBERS,
    ) -> None:
        caplog.set_level(logging.INFO)
        self._caplog = caplog
        self.member = Member(log, alone=False, members=members, my_id=1)
        self.peer = self.member.replica.peer
        force_voters(self.peer, {1, 2, 3})
        self.parted: dict[int, str] = {}
        self._log = RoleLog(self.member.replica, self.parted)
        self.link = Link(3, 1)

    def said(self) -> list[tuple[str, dict[str, Any]]]:
        self._turn()
        self._log.update()
        self._log.update()
        records, self._caplog.records[:] = list(self._caplog.records), []
        return [
            (record.getMessage(), getattr(record, "fields", {}))
            for record in records
            if record.name == "coord.peers"
        ]

    def receive(self, *messages: LinkMessage) -> None:
        for message in messages:
            self._turn()
            self.peer.receive(self.link, message)
        self._turn()

    def _turn(self) -> None:
        self.member.replica.exchange_messages()
        self.member.run_iteration()

    def elect(self, leader: int) -> None:
        for other in (2, 3):
            self.peer.receive_vote(other, Vote(self.peer.status().round, leader, 9, 9, MemberRole.LOOKING))

    def follow(self) -> None:
        """Follow member 3 in epoch 1, whose history is empty."""
        self.elect(3)
        self.peer.link_opened(self.link)
        self.receive(NewEpoch(1), NewLeader(1, 0), Commit(0))


def test_a_member_looks_joins_follows_and_loses_its_leader(caplog: pytest.LogCaptureFixture) -> None:
    watched = Watched(caplog)
    vote = {"vote_epoch": 0, "vote_zxid": "0x0"}
    assert watched.said() == [("looking for a leader", {"round": 1, **vote})]
    assert watched.said() == []
    watched.elect(3)
    assert watched.said() == [("joining a leader", {"leader": 3, "round": 1})]
    watched.peer.link_opened(watched.link)
    watched.receive(NewEpoch(1), NewLeader(1, 0), Commit(0))
    following = {"leader": 3, "epoch": 1, "zxid": "0x0", "sync_method": "diff"}
    assert watched.said() == [("following", following)]
    watched.receive(Append(Proposal(1 << 32 | 1, 1 << 32 | 1, Member().log[0])), Commit(1 << 32 | 1))
    assert watched.said() == []
    watched.peer.link_closed(watched.link)
    lost = {"leader": 3, "epoch": 1, "reason": "the connection has closed"}
    vote = {"vote_epoch": 1, "vote_zxid": "0x100000001"}
    assert watched.said() == [("lost the leader, looking for one", {**lost, "round": 2, **vote})]


def test_a_member_with_data_and_without_a_leader_names_salvage(caplog: pytest.LogCaptureFixture) -> None:
    watched = Watched(caplog)

    def warnings_at(seconds: int) -> list[str]:
        watched.member.replica.context.set_time(seconds * 1000, 0)
        watched.member.replica.scheduler.begin_iteration()
        return [what["to_recover"] for _, what in watched.said() if "to_recover" in what]

    assert warnings_at(0) == warnings_at(100) == []  # it has no data
    watched.follow()
    watched.receive(Append(Proposal(1 << 32 | 1, 1 << 32 | 1, Member().log[0])), Commit(1 << 32 | 1))
    assert warnings_at(200) == warnings_at(300) == []  # it has a leader
    watched.peer.link_closed(watched.link)
    assert warnings_at(300) == warnings_at(329) == []
    [advice] = warnings_at(330)
    assert "coord salvage" in advice
    assert warnings_at(389) == []
    assert warnings_at(390) == [advice]


def test_the_disconnect_reason_is_logged(caplog: pytest.LogCaptureFixture) -> None:
    watched = Watched(caplog)
    watched.follow()
    watched.said()
    watched.parted[3] = "it does not take what it is sent"
    watched.peer.link_closed(watched.link)
    [(_, what)] = watched.said()
    assert what["reason"] == "it does not take what it is sent"


def test_leader_timeout_and_sync_timeout_are_different_reasons(caplog: pytest.LogCaptureFixture) -> None:
    reasons = []
    for known in range(3):
        watched = Watched(caplog)
        watched.said()
        watched.elect(3)
        if known:
            watched.peer.link_opened(watched.link)
            watched.receive(NewEpoch(known))
        if known == 2:
            watched.receive(NewLeader(2, 0), Commit(0))
        watched.said()
        while watched.peer.leader == 3:
            watched.peer.tick()
        [(message, what)] = watched.said()
        reasons.append((message, what["reason"]))
    assert reasons == [
        ("gave up joining a leader, looking for one", "the elected member did not start leading in time"),
        ("gave up joining a leader, looking for one", "synchronization timed out"),
        ("lost the leader, looking for one", "the leader timed out"),
    ]


def test_an_incompatible_leader_is_left(caplog: pytest.LogCaptureFixture) -> None:
    watched = Watched(caplog)
    watched.follow()
    watched.said()
    watched.receive(Commit(7 << 32))
    [(_, what)] = watched.said()
    assert what["reason"] == "the leader's history or epoch is incompatible with this member's"


def test_a_leader_that_gives_up_is_not_called_incompatible(caplog: pytest.LogCaptureFixture) -> None:
    watched = Watched(caplog)
    watched.elect(3)
    watched.peer.link_opened(watched.link)
    watched.receive(NewEpoch(2))
    watched.said()
    for other in (3, 2):  # the next election ends in the same iteration
        watched.peer.receive_vote(other, Vote(2, 3, 2, 5, MemberRole.LOOKING))
    assert [(message, what.get("reason")) for message, what in watched.said()] == [
        (
            "gave up joining a leader, looking for one",
            "the elected member gave up or restarted before this member had synchronized",
        ),
        ("joining a leader", None),
    ]


def test_a_paused_follower_does_not_blame_its_leader(caplog: pytest.LogCaptureFixture) -> None:
    watched = Watched(caplog)
    watched.follow()
    watched.said()
    watched.member.replica.on_resume()
    [(_, what)] = watched.said()
    assert what["reason"] == "this process was paused"


def test_a_leader_that_cannot_synchronize_says_that_it_abstains(caplog: pytest.LogCaptureFixture) -> None:
    watched = Watched(caplog)
    for other in (2, 3):
        watched.peer.receive_vote(other, Vote(1, 1, 0, 0, MemberRole.LOOKING))
    watched.peer.link_opened(watched.link)
    watched.receive(Hello(0))
    watched.said()
    while watched.peer.leader == 1:
        watched.peer.tick()
    assert watched.said()[-1][0].startswith("this member cannot keep a quorum synchronized")


def test_the_sync_mode_is_logged(caplog: pytest.LogCaptureFixture) -> None:
    before = Member()
    before.open_client()
    watched = Watched(caplog, before.log)
    watched.said()
    end = watched.peer.history.logged
    watched.elect(3)
    watched.peer.link_opened(watched.link)
    watched.receive(NewEpoch(2), Truncate(end - 1), NewLeader(2, end - 1), Commit(end - 1))
    assert watched.said()[-1] == (
        "following",
        {
            "leader": 3,
            "epoch": 2,
            "zxid": f"0x{end - 1:x}",
            "sync_method": "trunc",
        },
    )
    assert counted(watched) == (1, 0)


def counted(watched: Watched) -> tuple[int, int]:
    totals = watched.member.replica.totals
    return totals.diff_count, totals.snap_count


def test_joins_by_a_snapshot_are_counted(caplog: pytest.LogCaptureFixture) -> None:
    watched, state = Watched(caplog), Machine()
    state.zxid = 1 << 32 | 5
    watched.elect(3)
    watched.peer.link_opened(watched.link)
    snapshot = Install(state.zxid, tuple(state.snapshot()))
    watched.receive(NewEpoch(2), snapshot, NewLeader(2, state.zxid), Commit(state.zxid))
    assert watched.said()[-1][1]["sync_method"] == "snap"
    assert counted(watched) == (0, 1)


def test_a_leadership_transfer_is_logged(caplog: pytest.LogCaptureFixture) -> None:
    watched = Watched(caplog)
    watched.follow()
    watched.said()
    watched.receive(TransferLeadership(2))
    reason = {"reason": "member 3 is transferring the leadership"}
    assert watched.said() == [("joining a leader", {"leader": 2, "round": 1, **reason})]
    watched = Watched(caplog)
    watched.follow()
    watched.said()
    watched.receive(TransferLeadership(1))
    assert watched.said() == [("elected to lead", {"round": 1, **reason})]


def test_a_member_is_elected_leads_and_steps_down(caplog: pytest.LogCaptureFixture) -> None:
    watched = Watched(caplog)
    watched.said()
    force_voters(watched.peer, {1})
    watched.peer.tick()
    assert watched.said() == [
        ("elected to lead", {"round": 1}),
        ("leading", {"epoch": 1, "zxid": "0x0", "members": "1"}),
        ("current members", {"ids": "1,2,3", "version": "100000002"}),
    ]
    force_voters(watched.peer, {1, 2, 3})
    watched.peer.tick()
    [(message, what)] = watched.said()
    assert message == "stepped down, looking for a leader"
    assert (
        what.items()
        >= {"epoch": 1, "reason": "lost contact with the quorum", "round": 2, "vote_epoch": 1}.items()
    )


def test_a_port_that_is_open_wider_than_its_line_says_is_named(caplog: pytest.LogCaptureFixture) -> None:
    narrow = MEMBERS[1]._replace(client_address=("127.0.0.1", 2181))
    watched = Watched(caplog, members={**MEMBERS, 1: narrow})
    force_voters(watched.peer, {1})
    watched.peer.tick()
    message, what = watched.said()[-1]
    assert message.startswith("the client address in zoo.cfg differs")
    assert what == {"right_line": f"server.1={narrow}"}


def test_a_leader_without_followers_gives_up(caplog: pytest.LogCaptureFixture) -> None:
    watched = Watched(caplog)
    for other in (2, 3):
        watched.peer.receive_vote(other, Vote(1, 1, 0, 0, MemberRole.LOOKING))
    assert watched.said()[-1] == ("elected to lead", {"round": 1})
    while watched.peer.leader == 1:
        watched.peer.tick()
    [(message, what)] = watched.said()
    assert message == "gave up leading, looking for a leader"
    assert what["reason"] == "no quorum followed in time, or a member has more history"


@pytest.mark.parametrize(
    ("why", "reason"),
    [
        ("heard", "a member has accepted epoch 9"),
        ("used", "the epoch's zxids are exhausted"),
        ("leaves", "leadership transfer"),
        ("stood still", "this process was paused"),
    ],
)
def test_why_a_leader_steps_down(why: str, reason: str) -> None:
    peer = Member().replica.peer
    role = peer.role
    assert isinstance(role, Leading)
    if why == "heard":
        peer._core.highest_epoch_seen = 9
    elif why == "used":
        role._last_zxid |= COUNTER_MAX
    elif why == "leaves":
        peer.transfer_leadership()
    assert why_stepped_down(role, peer) == reason
