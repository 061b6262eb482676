"""Handshakes of clients that move between members, and may have seen a later state than their new member."""

from __future__ import annotations

import pytest

from coord.config.settings import ThrottleSettings
from coord.limits import (
    CATCH_UP_SECONDS,
    CONNECT_BUDGET,
    CONNECT_COST,
    HANDSHAKE_SECONDS,
    IDENTITIES_BYTES_MAX,
    ITERATION_BUDGET,
)
from coord.replica.clients.connected_clients import RECENT_READ_MS
from coord.replica.clients.passwords import password_of
from coord.replica.clients.session_tracker import new_session_id
from coord.replica.interfaces import ConnectionPhase
from coord.replica.members.replica_messages import (
    Forward,
    Revalidated,
    RevalidateSessions,
    TouchSessions,
    encode,
)
from coord.state.acl import SUPER
from coord.wire.peer_messages import Payload
from coord.wire.records import (
    ACK_PROBE_PATH,
    ACK_PROBE_REPLY,
    CreateSessionRequest,
    Op,
    PathReply,
    PathRequest,
    PathWatchRequest,
    SetDataRequest,
    Xid,
)
from tests.unit.replica.member import FakeClient, Member
from tests.unit.replica.voter import BOOTSTRAP_ENTRIES, Voter, batch


def test_a_client_that_is_slightly_ahead_waits_until_this_member_has_caught_up() -> None:
    voter = Voter(connect_throttle=ThrottleSettings(tokens=1, fill_ms=3_600_000))  # it counts once
    link = voter.follow(3, epoch=1, history=[BOOTSTRAP_ENTRIES])
    ann = FakeClient(voter)
    ann.send_connect(zxid=BOOTSTRAP_ENTRIES.last_zxid + 1)
    voter.run_iteration()
    assert ann.connection.phase is ConnectionPhase.OPENING
    assert ann.receive() == []
    voter.commit(link, batch(1, 3, (0, 0, Op.NOOP, b"")))
    voter.commit(link, voter.proposed(link))
    assert ann.connect_reply().session_id


def test_a_session_is_not_resumed_on_a_state_that_is_older_than_its_client_has_seen() -> None:
    """The leader's confirmation of the session does not mean that this member has caught up."""
    voter = Voter()
    link = voter.follow(3, epoch=1, history=[BOOTSTRAP_ENTRIES])
    session_id = voter.open_client().connection.session_id
    seen = batch(1, 4, (0, 0, Op.NOOP, b""))
    moved = FakeClient(voter)
    moved.send_connect(session_id, password_of(session_id, voter.replica.machine.secret), zxid=seen.last_zxid)
    confirmation = Payload(encode(Revalidated((session_id,))))
    voter.receive(link, confirmation)
    assert moved.connection.phase is ConnectionPhase.OPENING
    voter.commit(link, seen)
    voter.receive(link, confirmation)
    assert moved.connect_reply().session_id == session_id


def test_a_client_that_is_too_far_ahead_is_disconnected() -> None:
    voter = Voter()
    voter.follow(3, epoch=1, history=[BOOTSTRAP_ENTRIES])
    ann = FakeClient(voter)
    ann.send_connect(zxid=BOOTSTRAP_ENTRIES.last_zxid + 1)
    for _ in range(int(CATCH_UP_SECONDS * 1000 / voter.replica.expiry_tick_ms) + 1):
        voter.replica.expiry_tick()
        voter.run_iteration()
    assert ann.connection.phase is ConnectionPhase.CLOSED
    assert "this server did not reach in time" in ann.connection.close_reason


def test_a_session_is_resumed_once_the_leader_knows() -> None:
    """Otherwise its old requests from another member could take effect after its new ones."""
    voter = Voter()
    link = voter.follow(3, epoch=1, history=[BOOTSTRAP_ENTRIES])
    session_id = voter.open_client().connection.session_id
    again = FakeClient(voter)
    again.send_connect(session_id, password_of(session_id, voter.replica.machine.secret))
    voter.run_iteration()
    assert again.connection.phase is ConnectionPhase.OPENING
    assert Payload(encode(RevalidateSessions((session_id,)))) in voter.sent(link)
    voter.receive(link, Payload(encode(Revalidated((session_id,)))))
    assert again.connect_reply().session_id == session_id


def test_nobody_is_told_that_a_session_is_over_before_its_last_writes() -> None:
    voter = Voter()
    link = voter.follow(3, epoch=1, history=[BOOTSTRAP_ENTRIES])
    ann = voter.open_client()
    session_id = ann.connection.session_id
    ann.send(Op.SET_DATA, SetDataRequest("/", b"last", -1))
    ann.send(Op.CLOSE_SESSION)
    again = FakeClient(voter)
    again.send_connect(session_id, password_of(session_id, voter.replica.machine.secret))
    voter.run_iteration()
    assert again.connection.phase is ConnectionPhase.OPENING
    voter.commit(link, voter.proposed(link))
    assert voter.replica.machine.tree.nodes["/"].data == b"last"
    assert again.connect_reply().session_id == 0


def test_a_session_that_this_member_does_not_know_yet_is_not_rejected() -> None:
    """Its client has come from a member that is ahead, with a session that was just created."""
    voter = Voter()
    link = voter.follow(3, epoch=1, history=[BOOTSTRAP_ENTRIES])
    session_id = new_session_id(3, 1 << 32 | 3)
    created = batch(1, 3, (session_id, 0, Op.CREATE_SESSION, CreateSessionRequest(5000).encode()))
    ann = FakeClient(voter)
    ann.send_connect(session_id, password_of(session_id, voter.replica.machine.secret))
    voter.run_iteration()
    assert ann.connection.phase is ConnectionPhase.OPENING
    voter.commit(link, created)
    voter.commit(link, voter.proposed(link))
    voter.receive(link, Payload(encode(Revalidated((session_id,)))))
    assert ann.connect_reply().session_id == session_id


def test_a_wrong_password_changes_nothing_for_the_sessions_client() -> None:
    """Every Stat of an ephemeral znode has a session's id, so all can name it. Its client may be connected,
    or about to be."""
    voter = Voter()
    link = voter.follow(3, epoch=1, history=[BOOTSTRAP_ENTRIES])
    ann = voter.open_client()
    session_id = ann.connection.session_id

    def tries() -> None:
        thief = FakeClient(voter)
        thief.send_connect(session_id, b"x" * 16)
        assert thief.connect_reply().session_id == 0

    tries()
    assert ann.connection.phase is ConnectionPhase.OPEN
    again = FakeClient(voter)
    again.send_connect(session_id, password_of(session_id, voter.replica.machine.secret))
    voter.run_iteration()
    assert ann.connection.phase is ConnectionPhase.CLOSED
    tries()
    voter.receive(link, Payload(encode(Revalidated((session_id,)))))
    assert again.connect_reply().session_id == session_id


@pytest.mark.parametrize("reported", [False, True])
def test_requests_and_reports_from_other_members_keep_a_session_alive(reported: bool) -> None:
    """Whether another member forwards a request, or reports the session as alive."""
    voter = Voter()
    voter.follow(3, epoch=1, history=[BOOTSTRAP_ENTRIES])
    session_id = voter.open_client(timeout_ms=4000).connection.session_id
    links = voter.lead()
    touched = voter.replica.sessions
    left = 0
    while touched.expiry_tick() == []:
        left += 1
    touched.lead({session_id: 4000})
    for _ in range(left):
        assert touched.expiry_tick() == []
    write = session_id, 1 << 33, int(Op.SET_DATA), (), SetDataRequest("/", b"", -1).encode()
    voter.peer.receive(
        links[2], Payload(encode(TouchSessions((session_id,)) if reported else Forward([write])))
    )
    voter.run_iteration()
    assert touched.expiry_tick() == []


def test_a_resumed_session_has_at_most_the_timeout_in_the_log() -> None:
    """A new leader uses the timeout in the log, and would end a session with a longer one too early."""
    member = Member()
    ann = FakeClient(member)
    ann.send_connect(timeout_ms=5000)
    member.run_iteration()
    session = ann.connect_reply()
    for asked, granted in ((20_000, 5000), (4000, 4000), (20_000, 5000)):
        again = FakeClient(member)
        again.send_connect(session.session_id, session.password or b"", timeout_ms=asked)
        assert again.connect_reply().timeout_ms == granted


def test_a_client_is_told_that_acknowledgements_prove_its_session() -> None:
    ann = Member().open_client()
    for path, answer in ((ACK_PROBE_PATH, ACK_PROBE_REPLY), ("/a", "/a")):
        ann.send(Op.SYNC, PathRequest(path))
        ann.member.run_iteration()
        [(header, body)] = ann.receive()
        assert (header.err, PathReply.from_bytes(body).path) == (0, answer)


def test_a_leader_uses_the_timeout_in_the_log_when_a_session_moves() -> None:
    """The session was connected to the leader with a shorter timeout, and has its own again at another
    member."""
    voter = Voter()
    voter.follow(3, epoch=1, history=[BOOTSTRAP_ENTRIES])
    session_id = voter.open_client(timeout_ms=16_000).connection.session_id
    links = voter.lead()
    password = password_of(session_id, voter.replica.machine.secret)
    again = FakeClient(voter)
    again.send_connect(session_id, password, timeout_ms=4000)
    assert again.connect_reply().timeout_ms == 4000
    voter.peer.receive(links[2], Payload(encode(RevalidateSessions((session_id,)))))
    voter.run_iteration()
    silent_beats = 0
    while not voter.replica.sessions.expiry_tick():
        silent_beats += 1
    assert silent_beats * voter.replica.expiry_tick_ms >= 16_000


@pytest.mark.parametrize(("super_user", "subject"), [("", ""), ("", "CN=ann"), ("CN=root", "CN=ann")])
def test_only_the_certificate_that_is_named_makes_a_super_user(super_user: str, subject: str) -> None:
    voter = Voter(x509_super_user=super_user)
    ann = FakeClient(voter).connection
    ann.auth.add_certificate(ann, subject)
    assert SUPER not in ann.identities
    ann.auth.add_certificate(ann, "CN=root")
    assert (SUPER in ann.identities) == (super_user == "CN=root")


def test_a_certificate_with_an_enormous_subject_is_refused() -> None:
    """Each write has it with it, in the log."""
    voter = Voter()
    ann = FakeClient(voter).connection
    ann.auth.add_certificate(ann, "CN=" + "x" * IDENTITIES_BYTES_MAX)
    assert ann.phase is ConnectionPhase.CLOSING


class QueuedConnect:
    was_served = False

    def run_step(self) -> tuple[int, bool]:
        self.was_served = True
        return CONNECT_COST, True


def test_a_reconnect_storm_is_served_a_few_clients_at_a_time() -> None:
    scheduler = Member().replica.scheduler
    on_arrival, from_queue = CONNECT_BUDGET // CONNECT_COST, ITERATION_BUDGET // CONNECT_COST
    assert [scheduler.admit(CONNECT_COST) for _ in range(on_arrival + 1)] == [True] * on_arrival + [False]
    crowd = [QueuedConnect() for _ in range(from_queue + 1)]
    for connect in crowd:
        scheduler.add_connect(connect)
    scheduler.begin_iteration()
    assert not scheduler.admit(1), "nobody overtakes the queue"
    scheduler.run()
    assert [connect.was_served for connect in crowd] == [True] * from_queue + [False]
    scheduler.run()
    assert crowd[-1].was_served
    assert scheduler.admit(1)


def test_handshake_deadlines_pause_while_connects_are_queued() -> None:
    member = Member()
    talker = FakeClient(member)
    member.replica.scheduler.add_connect(QueuedConnect())
    for _ in range(int(HANDSHAKE_SECONDS * 1000 / member.replica.expiry_tick_ms) + 1):
        member.replica.clients.expiry_tick()
    assert talker.connection.phase is ConnectionPhase.NEW
    member.replica.scheduler.run()
    member.expiry_ticks(int(HANDSHAKE_SECONDS * 1000 / member.replica.expiry_tick_ms) + 1)
    assert talker.connection.phase is ConnectionPhase.CLOSED


def test_the_server_knows_whether_it_has_only_writers() -> None:
    member = Member()
    ann, bob, idle = member.open_client(), member.open_client(), member.open_client()
    write, read = SetDataRequest("/", b"", -1), PathWatchRequest("/", False)
    for writer in (ann, bob):
        writer.send(Op.SET_DATA, write)
    idle.send(Op.PING, xid=Xid.PING)
    member.run_iteration()
    clients = member.replica.clients
    assert clients.has_only_writers()
    bob.send(Op.GET_DATA, read)
    member.run_iteration()
    assert not clients.has_only_writers()
    member.expiry_ticks(1)
    assert not clients.has_only_writers(), "it may read again"
    member.replica.context.now_ms += RECENT_READ_MS + 1
    assert clients.has_only_writers()
    lone = Member()
    lone.open_client().send(Op.GET_DATA, read)
    assert lone.replica.clients.has_only_writers(), "no other client is there that could wait"
