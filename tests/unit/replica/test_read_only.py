"""Read-only mode, in which a member without a leader serves clients that accept stale data."""

from __future__ import annotations

from typing import Any

import pytest

from coord.config import Config
from coord.config import Member as ServerLine
from coord.errors import ErrorCode
from coord.operating.monitoring.four_letter_words import respond_to
from coord.operating.monitoring.server_view import ServerView
from coord.replica.clients.session_tracker import is_read_only, new_read_only_id, new_session_id
from coord.replica.interfaces import ConnectionPhase
from coord.state.machine import Machine
from coord.wire.cache_resumption import Position
from coord.wire.log_entry import Batch
from coord.wire.peer_messages import Append, Commit, Install, NewEpoch, NewLeader, Proposal
from coord.wire.records import (
    ACL,
    AddWatchMode,
    AddWatchRequest,
    CheckVersionRequest,
    ConnectReply,
    CreateMode,
    CreateRequest,
    DeleteRequest,
    EventType,
    GetDataReply,
    Id,
    Op,
    PathRequest,
    PathWatchRequest,
    Record,
    SetACLRequest,
    SetDataRequest,
    SetWatchesRequest,
    WatcherEvent,
    Xid,
    encode_multi,
)
from coord.zab.history import epoch_of
from coord.zab.interfaces import Link
from tests.unit.replica.member import FakeClient, Member

OPEN = [ACL(31, Id("world", "anyone"))]
BEATS_UNTIL_READ_ONLY = 20
"""2 s: with a tickTime of 1000 ms, an expiry tick is 100 ms"""


class Multi(Record):
    """A multi with one check, as a request body."""

    def encode(self) -> bytes:
        return encode_multi([(Op.CHECK, CheckVersionRequest("/a", -1))])


def left_alone(**settings: Any) -> Member:
    """A member that has /a, had a leader, and has been without one for long enough."""
    member = Member(read_only_mode_enabled=True, **settings)
    ann = member.open_client()
    ann.send(Op.CREATE, CreateRequest("/a", b"old", OPEN, 0))
    member.run_iteration()
    assert ann.receive()[0][0].err == 0
    ann.connection.closed("gone")
    member.lose_quorum()
    member.expiry_ticks(BEATS_UNTIL_READ_ONLY)
    return member


def reader(member: Member, timeout_ms: int = 5000) -> FakeClient:
    """A client with a read-only session."""
    bob = FakeClient(member)
    bob.send_connect(read_only=True, timeout_ms=timeout_ms)
    reply = bob.connect_reply()
    assert reply.read_only
    assert is_read_only(reply.session_id)
    return bob


def resume(member: Member, session: ConnectReply, **arguments: Any) -> FakeClient:
    talker = FakeClient(member)
    talker.send_connect(session.session_id, session.password or b"", **arguments)
    member.flush()
    return talker


def get(talker: FakeClient, path: str = "/a", *, watch: bool = False) -> tuple[int, bytes]:
    """Return (err, data)."""
    talker.send(Op.GET_DATA, PathWatchRequest(path, watch))
    return data_heard(talker)


def data_heard(talker: FakeClient) -> tuple[int, bytes]:
    """Return (err, data) of the only reply."""
    [(header, body)] = talker.receive()
    return header.err, GetDataReply.from_bytes(body).data or b"" if header.err == 0 else b""


def ping(talker: FakeClient) -> None:
    talker.send(Op.PING, xid=Xid.PING)
    assert [header.xid for header, _ in talker.receive()] == [Xid.PING]


# -- when -------------------------------------------------------------------------------------------------


def test_it_begins_two_seconds_after_the_leader_was_lost() -> None:
    member = Member(read_only_mode_enabled=True)
    member.lose_quorum()
    member.expiry_ticks(BEATS_UNTIL_READ_ONLY - 1)
    early = FakeClient(member)
    early.send_connect(read_only=True)
    member.flush()
    assert early.transport.is_closed
    member.expiry_ticks(1)
    reader(member)


def test_a_long_tick_makes_it_begin_later() -> None:
    member = Member(read_only_mode_enabled=True, tick_time_ms=3000)
    member.lose_quorum()
    member.expiry_ticks(9)
    assert not member.replica.read_only.active
    member.expiry_ticks(1)
    assert member.replica.read_only.active


def test_never_with_the_option_off() -> None:
    member = Member()
    member.lose_quorum()
    member.expiry_ticks(1000)
    bob = FakeClient(member)
    bob.send_connect(read_only=True)
    member.flush()
    assert (bob.transport.is_closed, bob.transport.raw) == (True, b"")


def test_not_before_the_member_has_joined_a_leader_once() -> None:
    first = Member(read_only_mode_enabled=True)
    again = Member(first.log, read_only_mode_enabled=True, alone=False)
    again.expiry_ticks(1000)
    assert not again.replica.read_only.active


def test_a_member_without_a_first_leader_says_once_why_it_does_not_serve(caplog) -> None:
    member = Member(read_only_mode_enabled=True, alone=False)
    member.expiry_ticks(BEATS_UNTIL_READ_ONLY - 1)
    assert caplog.messages == []
    member.expiry_ticks(1000)
    assert caplog.messages == [
        "not serving read-only clients, because this member has had no leader since it started"
    ]


def test_no_warning_with_the_option_off_or_while_a_member_catches_up(caplog) -> None:
    Member(alone=False).expiry_ticks(1000)
    member = Member(read_only_mode_enabled=True, alone=False)
    member.replica.peer.follow(2)
    member.expiry_ticks(1000)
    assert caplog.messages == []


def test_it_ends_with_the_next_leader() -> None:
    member = left_alone()
    bob = reader(member)
    member.regain_quorum()
    member.flush()
    assert bob.transport.is_closed
    assert not member.replica.read_only.active
    bob = FakeClient(member)
    bob.send_connect(read_only=True)
    member.run_iteration()
    reply = bob.connect_reply()
    assert (reply.read_only, is_read_only(reply.session_id)) == (False, False)
    bob.send(Op.SET_DATA, SetDataRequest("/a", b"new", -1))
    member.run_iteration()
    assert bob.receive()[0][0].err == 0


# -- what is served -----------------------------------------------------------------------------------------


def test_reads_and_watches() -> None:
    member = left_alone()
    bob = reader(member)
    assert get(bob, watch=True) == (0, b"old")
    assert get(bob, "/nowhere") == (ErrorCode.NO_NODE, b"")
    bob.send(Op.SET_WATCHES, SetWatchesRequest(1, ["/gone"], [], []), xid=Xid.SET_WATCHES)
    (event, body), (header, _) = bob.receive()
    assert (event.xid, WatcherEvent.from_bytes(body).type) == (Xid.NOTIFICATION, EventType.DELETED)
    assert (header.xid, header.err) == (Xid.SET_WATCHES, 0)
    ping(bob)


@pytest.mark.parametrize(
    ("op", "request_"),
    [
        (Op.CREATE, CreateRequest("/b", b"", OPEN, 0)),
        (Op.CREATE2, CreateRequest("/b", b"", OPEN, CreateMode.EPHEMERAL)),
        (Op.CREATE_CONTAINER, CreateRequest("/b", b"", OPEN, CreateMode.CONTAINER)),
        (Op.DELETE, DeleteRequest("/a", -1)),
        (Op.SET_DATA, SetDataRequest("/a", b"", -1)),
        (Op.SET_ACL, SetACLRequest("/a", OPEN, -1)),
        (Op.SYNC, PathRequest("/a")),
        (Op.MULTI, Multi()),
    ],
)
def test_writes_and_syncs_are_refused_and_the_connection_continues(op: Op, request_: Record) -> None:
    member = left_alone()
    before = member.replica.machine.digest
    bob = reader(member)
    bob.send(op, request_)
    [(header, body)] = bob.receive()
    assert (header.err, header.zxid, body) == (ErrorCode.NOT_READ_ONLY, member.replica.machine.zxid, b"")
    assert get(bob) == (0, b"old")
    member.regain_quorum()
    assert member.replica.machine.digest == before


def test_clients_that_do_not_accept_read_only_are_disconnected() -> None:
    member = left_alone()
    bob = FakeClient(member)
    bob.send_connect()
    member.flush()
    assert (bob.transport.is_closed, bob.transport.raw) == (True, b"")


def test_clients_that_have_seen_more_are_disconnected() -> None:
    member = left_alone()
    bob = FakeClient(member)
    bob.send_connect(read_only=True, zxid=member.replica.machine.zxid + 1)
    member.flush()
    assert (bob.transport.is_closed, bob.transport.raw) == (True, b"")


# -- sessions -----------------------------------------------------------------------------------------------


def test_a_real_session_cannot_be_resumed_and_is_not_called_expired() -> None:
    member = Member(read_only_mode_enabled=True)
    ann = FakeClient(member)
    ann.send_connect(timeout_ms=20_000)
    member.run_iteration()
    session = ann.connect_reply()
    member.lose_quorum()
    member.expiry_ticks(BEATS_UNTIL_READ_ONLY)
    ann.send(Op.GET_DATA, PathWatchRequest("/zookeeper", False))
    assert ann.receive() == [], "it waits for a leader"
    again = resume(member, session, read_only=True)
    assert (again.transport.is_closed, again.transport.raw) == (True, b"")
    member.regain_quorum()
    assert data_heard(ann) == (0, b""), "whoever is connected stays for as long as its session lasts"
    assert resume(member, session).connect_reply().session_id == session.session_id


def test_a_read_only_session_is_resumed_where_it_was_and_with_its_password() -> None:
    member = left_alone()
    bob = FakeClient(member)
    bob.send_connect(read_only=True)
    session = bob.connect_reply()
    again = resume(member, session, read_only=True)
    assert bob.transport.is_closed
    assert again.connect_reply().session_id == session.session_id
    assert get(again) == (0, b"old")
    wrong = resume(member, ConnectReply(0, 0, session.session_id, b"x" * 16, True), read_only=True)
    assert wrong.connect_reply().timeout_ms == 0
    assert get(again) == (0, b"old"), "nobody was harmed"


def test_a_read_only_session_is_over_where_there_is_a_leader() -> None:
    member = left_alone()
    bob = FakeClient(member)
    bob.send_connect(read_only=True)
    session = bob.connect_reply()
    member.regain_quorum()
    assert resume(member, session, read_only=True).connect_reply().timeout_ms == 0


def test_a_silent_read_only_session_expires_by_the_members_own_ticks() -> None:
    member = left_alone()
    bob, alive = reader(member, 2000), reader(member, 2000)
    session = ConnectReply(0, 0, bob.connection.session_id, bytes(16), True)
    for _ in range(20):
        member.expiry_ticks(1)
        ping(alive)
    assert not bob.transport.is_closed
    member.expiry_ticks(1)
    assert bob.transport.is_closed
    assert get(alive) == (0, b"old")
    assert resume(member, session, read_only=True).connect_reply().timeout_ms == 0
    assert len(member.replica.read_only) == 1


def test_a_read_only_session_outlasts_any_time_without_a_leader() -> None:
    member = left_alone()
    bob = reader(member, 2000)
    for _ in range(1000):
        member.expiry_ticks(1)
        ping(bob)
    assert get(bob) == (0, b"old")


def test_closing_a_read_only_session() -> None:
    member = left_alone()
    bob = reader(member)
    bob.send(Op.CLOSE_SESSION)
    [(header, _)] = bob.receive()
    assert header.err == 0
    assert bob.transport.is_closed
    assert len(member.replica.read_only) == 0
    member.expiry_ticks(1000)
    member.regain_quorum()


def test_read_only_sessions_are_not_in_the_log() -> None:
    member = left_alone()
    before = dict(member.replica.machine.sessions.timeouts)
    bob = reader(member)
    member.regain_quorum()
    assert member.replica.machine.sessions.timeouts == before
    assert bob.connection.phase is ConnectionPhase.CLOSED


def test_ids_of_read_only_sessions_are_their_own() -> None:
    members = (0, 127, 128, 254, 255)
    ids = {new_read_only_id(member, number) for member in members for number in range(1000)}
    assert len(ids) == 5000
    assert all(is_read_only(session_id) for session_id in ids)
    assert new_read_only_id(128, 0xFF_FFFF) & 0xFF_FFFF << 32, "the mark of a container is no session"
    assert not any(is_read_only(new_session_id(1, epoch << 32 | 1)) for epoch in range(1000))
    assert not is_read_only(new_session_id(255, 7 << 32 | 0xFFFF_FFFF))
    assert all(session_id >> 56 != -1 for session_id in ids), "the mark of a time to live is no session"


# -- snapshots ----------------------------------------------------------------------------------------------

LEADER = Link(2, 1)


def begin_snapshot(member: Member) -> int:
    """Let the member begin to write a leader's snapshot, in which /a has changed. Return its zxid."""
    leader = Member(list(member.log))
    leader.open_client().send(Op.SET_DATA, SetDataRequest("/a", b"new", -1))
    leader.run_iteration()
    machine = leader.replica.machine
    peer = member.replica.peer
    peer.follow(LEADER.member)
    peer.link_opened(LEADER)
    peer.receive(LEADER, NewEpoch(leader.replica.peer.epochs.current))
    member.run_iteration()
    peer.receive(LEADER, Install(machine.zxid, tuple(machine.snapshot())))
    member.propose()
    member.flush()
    return machine.zxid


def test_clients_read_the_old_state_while_a_snapshot_is_written() -> None:
    member = left_alone()
    begin_snapshot(member)
    assert get(reader(member)) == (0, b"old")


def test_a_client_reconnects_after_a_snapshot_and_learns_what_it_has_missed() -> None:
    member = left_alone()
    old_zxid = member.replica.machine.zxid
    begin_snapshot(member)
    bob = reader(member)
    assert get(bob, watch=True) == (0, b"old")
    member.persist()
    assert bob.transport.is_closed
    bob = reader(member)
    bob.send(Op.SET_WATCHES, SetWatchesRequest(old_zxid, ["/a"], [], []), xid=Xid.SET_WATCHES)
    (_, event), _ = bob.receive()
    assert WatcherEvent.from_bytes(event).type == EventType.DATA_CHANGED
    assert get(bob) == (0, b"new")


def finish_snapshot(member: Member) -> None:
    """Complete the snapshot's write. Unlike `Member.persist`, this leaves the connections unflushed."""
    writes = member.writing
    assert writes is not None
    assert writes.install is not None
    member.writing = None
    writes.restored = Machine.restore(writes.install.chunks)
    member.replica.persisted(writes.ticket)


def test_requests_of_an_older_connection_are_not_answered_from_a_snapshot() -> None:
    member = left_alone()
    begin_snapshot(member)
    bob = reader(member)
    resumption = AddWatchRequest("/", AddWatchMode.PERSISTENT_RECURSIVE).encode() + Position(0, 0, 0).encode()
    bob.send_body(Op.ADD_WATCH, resumption)  # a long read, which waits for the scheduler
    bob.send(Op.GET_DATA, PathWatchRequest("/a", False))
    assert bob.connection.outstanding == 2
    finish_snapshot(member)
    bob.send(Op.PING, xid=Xid.PING)
    assert bob.receive() == []


def test_a_handshake_that_began_before_a_snapshot_is_not_completed() -> None:
    member = left_alone()
    begin_snapshot(member)
    bob = FakeClient(member)
    finish_snapshot(member)
    bob.send_connect(read_only=True)
    member.flush()
    assert (bob.transport.is_closed, bob.transport.raw) == (True, b"")


def test_an_older_connection_gets_no_shutdown_notice_after_a_snapshot() -> None:
    member = left_alone()
    begin_snapshot(member)
    bob = reader(member)
    ping(bob)
    finish_snapshot(member)
    member.replica.clients.drain()
    assert bob.receive() == []


def test_an_older_connection_gets_no_event_of_an_entry_after_a_snapshot() -> None:
    member = left_alone()
    snapshot_zxid = begin_snapshot(member)
    bob = reader(member)
    assert get(bob, watch=True) == (0, b"old")
    finish_snapshot(member)
    zxid = snapshot_zxid + 1
    writer = max(member.replica.machine.sessions.timeouts)
    batch = Batch(zxid, 0, [(writer, 0, int(Op.SET_DATA), (), SetDataRequest("/a", b"newer", -1).encode())])
    peer = member.replica.peer
    peer.receive(LEADER, NewLeader(epoch_of(zxid), snapshot_zxid))
    peer.receive(LEADER, Append(Proposal(zxid, zxid, batch.encode())))
    peer.receive(LEADER, Commit(zxid))
    member.run_iteration()
    assert member.replica.machine.tree.nodes["/a"].data == b"newer"
    assert bob.receive() == []


# -- four-letter words --------------------------------------------------------------------------------------


def test_the_four_letter_words_show_read_only_mode() -> None:
    members = {
        member_id: ServerLine("127.0.0.1", 3000 + member_id, 4000 + member_id) for member_id in (1, 2, 3)
    }
    settings: dict[str, Any] = {"members": members, "my_id": 1, "four_letter_whitelist": frozenset("*")}
    member = left_alone(**settings)
    bob = reader(member)
    view = ServerView(member.replica)
    assert respond_to("isro", view) == "ro"
    assert "\nREAD-ONLY mode; serving only read-only clients\n" in respond_to("srvr", view)
    assert "\nMode: read-only\n" in respond_to("stat", view)
    assert {"zk_server_state\tread-only", "zk_local_sessions\t1"} <= set(
        respond_to("mntr", view).splitlines()
    )
    assert f"sid={hex(bob.connection.session_id)}" in respond_to("cons", view)
    member.regain_quorum()
    assert respond_to("isro", view) == "rw"
    assert isinstance(view.config, Config)
    assert "read-only" not in respond_to("srvr", view).lower()


@pytest.mark.parametrize(
    ("op", "body", "err"),
    [(Op.DELETE, DeleteRequest("/a", -1), ErrorCode.NOT_READ_ONLY), (Op.CLOSE_SESSION, None, 0)],
)
def test_a_write_or_a_close_behind_a_long_read_is_answered(op, body, err):
    member = left_alone()
    bob = reader(member)
    read = bob.send_body(Op.MULTI_READ, encode_multi([(Op.GET_DATA, PathWatchRequest("/a", False))] * 100))
    write = bob.send(op, body)
    assert bob.connection.pipeline.count == 2
    member.run_iteration()
    assert [(header.xid, header.err) for header, _ in bob.receive()] == [(read, 0), (write, err)]
    assert get(reader(member)) == (0, b"old")
