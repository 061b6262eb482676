"""A recovering voter is not ready until it has its vote, and an outage names the member that lacks one."""

from __future__ import annotations

import logging

import pytest

from coord.operating.admin.readiness import why_not_ready
from coord.operating.monitoring.ensemble_log import LEADERLESS_MS, RoleLog
from coord.operating.monitoring.four_letter_words import NOT_SERVING, respond_to
from coord.operating.monitoring.server_view import ServerView
from coord.replica.members.peer_info import PeerInfo
from coord.wire.peer_messages import AckEpoch, AckNewLeader, Admit, Hello
from coord.wire.server_status import parse_status
from coord.zab.interfaces import Link
from coord.zab.learner import LearnerPhase
from tests.unit.replica.member import FakeClient, force_voters
from tests.unit.replica.voter import BOOTSTRAP_ENTRIES, Voter

ALL_WORDS = frozenset("*")
LOSS = "its disk was empty, damaged or an old copy"


def synchronized_without_vote():
    voter = Voter(recovering=True, four_letter_whitelist=ALL_WORDS)
    return voter, voter.synchronize(3, 1, [BOOTSTRAP_ENTRIES])


def connect(voter, *, recovering):
    """Give the voter a vote connection from member 2."""
    voter.replica.members.peer_infos = {2: PeerInfo(recovering=recovering)}
    voter.replica.members.connected = lambda: [2]


def reasons(view):
    """Return the reasons that `coord members` prints, with the default whitelist and with `mntr`."""
    srvr = respond_to("srvr", view)
    return parse_status(srvr).reason, parse_status(srvr, respond_to("mntr", view)).reason


def logged_fields(caplog, message):
    return [record.fields for record in caplog.records if record.getMessage().startswith(message)]


def test_a_voter_serves_only_once_its_admission_is_durable(caplog):
    caplog.set_level(logging.INFO)
    voter, link = synchronized_without_vote()
    view = ServerView(voter.replica)
    role_log = RoleLog(voter.replica, {})
    voter.peer.receive(link, Admit())
    voter.propose()  # the write begins
    voter.replica.apply_committed()
    role_log.update()
    refused = FakeClient(voter)
    refused.send_connect()
    voter.flush()
    assert refused.transport.is_closed
    assert why_not_ready(view) == "this member is synchronizing with its leader"
    assert parse_status(respond_to("srvr", view)).mode == "waiting"
    assert "now a voter" not in caplog.text

    voter.run_iteration()
    role_log.update()
    assert why_not_ready(view) == ""
    assert parse_status(respond_to("srvr", view)).mode == "follower"
    assert "now a voter" in caplog.text
    voter.open_client()


def test_a_recovering_member_outside_the_voters_is_ready_until_it_is_promoted():
    voter = Voter(recovering=True)
    force_voters(voter.peer, {2, 3})
    voter.follow(3, 1, [BOOTSTRAP_ENTRIES])
    view = ServerView(voter.replica)
    assert why_not_ready(view) == ""
    voter.open_client()
    force_voters(voter.peer, {1, 2, 3})
    assert why_not_ready(view) == "this member has no vote yet"


def test_a_member_says_that_it_has_no_vote():
    voter, link = synchronized_without_vote()
    view = ServerView(voter.replica)
    brief = "it has no leader, or is still synchronizing with it; member 1 has no vote"
    assert reasons(view) == (brief, f"{LOSS}, so it has no vote until leader 3 admits it")
    voter.lose(link)
    assert reasons(view) == (brief, f"{LOSS}, so it has no vote until a leader admits it")


@pytest.mark.parametrize("recovering", [True, False])
def test_a_survivor_names_the_member_without_a_vote(recovering):
    voter = Voter(four_letter_whitelist=ALL_WORDS)
    voter.lose(voter.follow(3, 1, [BOOTSTRAP_ENTRIES]))
    connect(voter, recovering=recovering)
    view = ServerView(voter.replica)
    view.unreachable = lambda: {3: "no answer"}
    brief, detailed = reasons(view)
    if recovering:
        assert brief.endswith("; member 2 has no vote")
        assert detailed == "no quorum; member 2 has no vote; it cannot reach 3 (no answer)"
    else:
        assert respond_to("srvr", view) == NOT_SERVING
        assert detailed == "it is looking for a leader; it cannot reach 3 (no answer)"


def test_a_missing_vote_is_not_blamed_if_too_few_voters_are_running():
    """The handshake may be outdated, because a member repeats it only once it has a leader."""
    voter = Voter()
    voter.lose(voter.follow(3, 1, [BOOTSTRAP_ENTRIES]))
    force_voters(voter.peer, {1, 2, 3, 4, 5})
    connect(voter, recovering=True)
    assert respond_to("srvr", ServerView(voter.replica)) == NOT_SERVING


def test_the_members_of_a_new_ensemble_report_no_missing_votes():
    voter = Voter(recovering=True)
    connect(voter, recovering=True)
    assert respond_to("srvr", ServerView(voter.replica)) == NOT_SERVING


def test_a_leader_that_loses_its_only_voting_follower_logs_the_missing_vote(caplog):
    caplog.set_level(logging.INFO)
    voter = Voter()
    voter.lose(voter.follow(3, 1, [BOOTSTRAP_ENTRIES]))
    links = voter.lead()
    recovering = Link(2, 99)
    voter.peer.link_opened(recovering)
    voter.receive(recovering, Hello(0, recovering=True), AckEpoch(2, 0, (0,)))
    voter.receive(recovering, AckNewLeader(2, voter.peer.history.logged))
    assert voter.peer.as_leader().learners[recovering].phase is LearnerPhase.ACTIVE
    connect(voter, recovering=True)
    role_log = RoleLog(voter.replica, {})
    role_log.update()
    voter.lose(links[3])
    role_log.update()
    [stepped_down] = logged_fields(caplog, "stepped down")
    assert stepped_down["reason"] == "lost contact with the quorum"
    assert stepped_down["without_vote"] == "2"

    voter.replica.context.set_time(voter.replica.now_ms + LEADERLESS_MS, 0)
    voter.replica.scheduler.begin_iteration()
    role_log.update()
    [warning] = logged_fields(caplog, "this member still has no leader")
    assert warning["without_vote"] == "2"
