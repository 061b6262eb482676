"""Local sessions, which only one member knows until they create an ephemeral znode."""

from __future__ import annotations

from typing import Any

import pytest

from coord.client.protocol.requests import OPEN_ACL
from coord.config import Member as ServerLine
from coord.errors import ErrorCode
from coord.replica.clients.passwords import password_of
from coord.replica.clients.session_tracker import (
    SessionTracker,
    assign_session_ids,
    creation_zxid,
    is_local,
    new_session_id,
)
from coord.replica.interfaces import ConnectionPhase
from coord.replica.members.replica_messages import (
    Forward,
    LocalIds,
    RequestLocalIds,
    Revalidated,
    Synced,
    decode,
    encode,
)
from coord.state.feature_levels import LOCAL_SESSIONS
from coord.state.machine import Machine
from coord.wire.frames import pack_frame
from coord.wire.peer_messages import Payload, Proposal
from coord.wire.records import (
    SHUTDOWN_NOTICE_ERROR,
    ConnectReply,
    CreateMode,
    CreateRequest,
    CreateSessionRequest,
    Op,
    PathRequest,
    PathWatchRequest,
    Record,
    RequestHeader,
    SetDataRequest,
    decode_multi_reply,
    encode_multi,
)
from coord.zab.interfaces import Link
from tests.unit.replica.member import FakeClient, Member
from tests.unit.replica.voter import Voter, batch

OK = 0


def a_member(**settings: Any) -> Member:
    """One that is an ensemble by itself."""
    defaults = {"local_sessions_enabled": True, "local_sessions_upgrading_enabled": True}
    members = {1: ServerLine("127.0.0.1", 1001, 2001)}
    return Member(members=members, my_id=1, standalone_enabled=False, **(defaults | settings))


def create(path: str, mode: CreateMode = CreateMode.PERSISTENT) -> CreateRequest:
    return CreateRequest(path, b"", list(OPEN_ACL), mode)


def say_multi(talker: FakeClient, *creates: CreateRequest) -> None:
    body = encode_multi([(Op.CREATE, create) for create in creates])
    talker.connection.receive(pack_frame(RequestHeader(9, Op.MULTI).encode(), body))


def errors(talker: FakeClient, *requests: tuple[Op, Record | None]) -> list[int]:
    """Send these together, and return the errors in the replies."""
    for op, request in requests:
        talker.send(op, request)
    talker.member.run_iteration()
    return [header.err for header, _ in talker.receive()]


def comes_back(member: Member, session: ConnectReply) -> FakeClient:
    talker = FakeClient(member)
    talker.send_connect(session.session_id, session.password)
    member.run_iteration()
    return talker


def opened(member: Member) -> tuple[FakeClient, ConnectReply]:
    talker = FakeClient(member)
    talker.send_connect()
    return talker, talker.connect_reply()


def test_a_local_session_writes_nothing_to_the_log() -> None:
    member = a_member()
    zxid = member.replica.machine.zxid
    talker, session = opened(member)
    assert is_local(session.session_id)
    assert errors(talker, (Op.EXISTS, PathWatchRequest("/zookeeper", True))) == [OK]
    assert errors(talker, (Op.CLOSE_SESSION, None)) == [OK]
    assert (talker.connection.phase, len(member.replica.local)) == (ConnectionPhase.CLOSED, 0)
    assert member.replica.machine.zxid == zxid


def test_a_session_that_is_closed_together_with_its_upgrade_leaves_nothing() -> None:
    member = a_member()
    talker, _ = opened(member)
    ephemeral = create("/e", CreateMode.EPHEMERAL).encode()
    created = pack_frame(RequestHeader(1, Op.CREATE).encode(), ephemeral)
    talker.connection.receive(created + pack_frame(RequestHeader(2, Op.CLOSE_SESSION).encode()))
    member.run_iteration()
    assert [header.err for header, _ in talker.receive()] == [OK, OK]
    machine = member.replica.machine
    assert (machine.tree.nodes.get("/e"), machine.sessions.timeouts) == (None, {})


def test_its_writes_are_those_of_any_session() -> None:
    member = a_member()
    talker, session = opened(member)
    wrote = errors(talker, (Op.CREATE, create("/a")), (Op.SET_DATA, SetDataRequest("/a", b"1", -1)))
    assert wrote == [OK, OK]
    assert session.session_id not in member.replica.machine.sessions


@pytest.mark.parametrize("in_a_multi", [False, True])
def test_it_becomes_a_regular_one_when_it_creates_an_ephemeral_znode(in_a_multi: bool) -> None:
    member = a_member()
    talker, session = opened(member)
    talker.send(Op.CREATE, create("/before"))
    if in_a_multi:
        say_multi(talker, create("/a"), create("/e", CreateMode.EPHEMERAL))
    else:
        talker.send(Op.CREATE, create("/e", CreateMode.EPHEMERAL))
    talker.send(Op.SET_DATA, SetDataRequest("/before", b"1", -1))
    member.run_iteration()
    assert [header.err for header, _ in talker.receive()] == [OK, OK, OK]
    machine = member.replica.machine
    assert machine.tree.nodes["/e"].owner == session.session_id
    assert machine.sessions.timeouts == {session.session_id: session.timeout_ms}
    again = comes_back(member, session)
    assert again.connect_reply() == session
    assert errors(again, (Op.CLOSE_SESSION, None)) == [OK]
    assert "/e" not in machine.tree.nodes


def test_without_upgrading_it_cannot_create_one() -> None:
    member = a_member(local_sessions_upgrading_enabled=False)
    talker, _ = opened(member)
    ephemeral = create("/e", CreateMode.EPHEMERAL_SEQUENTIAL)
    assert errors(talker, (Op.CREATE, ephemeral)) == [ErrorCode.EPHEMERAL_ON_LOCAL_SESSION]
    say_multi(talker, create("/a"), ephemeral)
    member.run_iteration()
    ((_, reply),) = talker.receive()
    assert [error for _, error, _ in decode_multi_reply(reply)][1] == ErrorCode.EPHEMERAL_ON_LOCAL_SESSION
    assert not member.replica.machine.tree.ephemerals


def test_it_is_resumed_at_its_member_and_nowhere_else() -> None:
    member = a_member()
    _, session = opened(member)
    assert comes_back(member, session).connect_reply() == session
    restarted = a_member(log=member.log, epochs=member.replica.peer.epochs)
    refused = comes_back(restarted, session).connect_reply()
    assert (refused.session_id, refused.timeout_ms) == (0, 0)


def test_a_read_waits_for_a_write_of_the_earlier_connection() -> None:
    member = a_member()
    first, session = opened(member)
    first.send(Op.CREATE, create("/late"))
    second = FakeClient(member)
    second.send_connect(session.session_id, session.password)
    assert second.connect_reply() == session
    assert errors(second, (Op.EXISTS, PathWatchRequest("/late", False))) == [OK]
    assert errors(second, (Op.PING, None)) == [OK]


def test_a_client_with_a_wrong_password_is_refused_without_a_log_entry() -> None:
    member = a_member()
    _, session = opened(member)
    zxid = member.replica.machine.zxid
    for session_id in (session.session_id, session.session_id + 1):
        thief = FakeClient(member)
        thief.send_connect(session_id, b"x" * 16)
        assert thief.connect_reply().session_id == 0
    assert member.replica.machine.zxid == zxid


def test_it_expires_when_its_client_is_silent() -> None:
    member = a_member()
    talker, session = opened(member)
    talker.transport.close("")
    member.expiry_ticks(session.timeout_ms // member.replica.expiry_tick_ms)
    assert len(member.replica.local) == 1
    member.expiry_ticks(2)
    assert len(member.replica.local) == 0


def test_it_does_not_expire_while_its_client_waits_for_the_server() -> None:
    member = a_member(global_outstanding_limit=1)
    talker, session = opened(member)
    talker.send(Op.CREATE, create("/a"))
    for _ in range(2 * session.timeout_ms // member.replica.expiry_tick_ms):
        member.replica.expiry_tick()
    member.run_iteration()
    assert [header.err for header, _ in talker.receive()] == [OK]


def test_a_member_that_begins_again_from_a_snapshot_has_none_of_them() -> None:
    """Some may have been upgraded and expired in the meantime, which the snapshot does not tell."""
    member = a_member()
    _, session = opened(member)
    member.replica.local.clear()
    assert comes_back(member, session).connect_reply().session_id == 0


def test_closing_behind_a_sync_and_an_upgrade_ends_the_session() -> None:
    member = a_member()
    talker, _ = opened(member)
    before: list[tuple[Op, Record]] = [(Op.CREATE, create("/a")), (Op.SYNC, PathRequest("/"))]
    ephemeral = create("/e", CreateMode.EPHEMERAL)
    assert errors(talker, *before, (Op.CREATE, ephemeral), (Op.CLOSE_SESSION, None)) == [OK] * 4
    assert not member.replica.machine.sessions.timeouts
    assert "/e" not in member.replica.machine.tree.nodes


def test_an_ephemeral_znode_is_deleted_if_its_session_is_closed_right_away() -> None:
    member = a_member()
    talker, _ = opened(member)
    ephemeral = create("/e", CreateMode.EPHEMERAL).encode()
    frames = pack_frame(RequestHeader(1, Op.CREATE).encode(), ephemeral)
    talker.connection.receive(frames + pack_frame(RequestHeader(2, Op.CLOSE_SESSION).encode()))
    member.run_iteration()
    assert [header.err for header, _ in talker.receive()] == [OK, OK]
    assert "/e" not in member.replica.machine.tree.nodes


def test_closing_behind_a_sync_ends_the_session() -> None:
    member = a_member()
    talker, _ = opened(member)
    before: list[tuple[Op, Record]] = [(Op.CREATE, create("/a")), (Op.SYNC, PathRequest("/"))]
    assert errors(talker, *before, (Op.CLOSE_SESSION, None)) == [OK] * 3
    assert (talker.connection.phase, len(member.replica.local)) == (ConnectionPhase.CLOSED, 0)


@pytest.mark.parametrize("behind", [[], [(Op.SET_DATA, SetDataRequest("/", b"1", -1))]])
def test_closing_on_another_connection_ends_a_session_whose_upgrade_is_in_flight(
    behind: list[tuple[Op, Record | None]],
) -> None:
    member = a_member()
    talker, session = opened(member)
    talker.send(Op.CREATE, create("/e", CreateMode.EPHEMERAL))
    member.propose()
    again = FakeClient(member)
    again.send_connect(session.session_id, session.password)
    assert again.connect_reply() == session
    assert errors(again, *behind, (Op.CLOSE_SESSION, None)) == [OK] * (len(behind) + 1)
    assert not member.replica.machine.sessions.timeouts
    assert "/e" not in member.replica.machine.tree.nodes


def test_a_member_that_ends_upgrades_its_sessions() -> None:
    member = a_member()
    talker, session = opened(member)
    talker.send(Op.PING)  # the shutdown notice waits for a first request
    member.replica.clients.drain()
    assert talker.connection.phase is ConnectionPhase.OPEN
    member.run_iteration()
    assert talker.connection.phase is ConnectionPhase.CLOSED
    assert session.session_id in member.replica.machine.sessions


def test_a_server_that_is_alone_has_no_local_sessions() -> None:
    member = Member(local_sessions_enabled=True)
    talker = member.open_client()
    assert talker.connection.session_id in member.replica.machine.sessions


# -- other members ----------------------------------------------------------------------------------------

FIRST_ID = 1 << 55 | 1 << 32 | 1
HISTORY = [batch(1, 1, (0, 0, Op.SET_SECRET, bytes(32)), (0, 0, Op.SET_OPTIONS, b"\1\0\0\0\0\1"))]
"""The last byte brings the rules for local sessions."""
SET_ROOT = SetDataRequest("/", b"1", -1)


def a_follower(*history: Proposal) -> tuple[Voter, Link]:
    """With ids for local sessions."""
    voter = Voter(local_sessions_enabled=True, local_sessions_upgrading_enabled=True)
    link = voter.follow(3, epoch=1, history=[*HISTORY, *history])
    assert Payload(encode(RequestLocalIds())) in voter.sent(link)
    voter.receive(link, Payload(encode(LocalIds(FIRST_ID))))
    return voter, link


@pytest.mark.parametrize("has_left", [False, True])
def test_a_write_is_done_once_when_the_leader_changes_and_never_after_its_client_has_left(
    has_left: bool,
) -> None:
    voter, link = a_follower()
    talker = FakeClient(voter)
    talker.send_connect()
    session_id = talker.connect_reply().session_id
    assert is_local(session_id)
    voter.lose(link)
    talker.send(Op.SET_DATA, SET_ROOT)
    claimed = session_id if has_left else 0
    link = voter.follow(2, epoch=2, history=[batch(2, 1, (claimed, 2 << 56 | 5, Op.NOOP, b""))])
    if has_left:
        assert talker.connection.phase is ConnectionPhase.CLOSED
        messages = [decode(message.data) for message in voter.sent(link) if isinstance(message, Payload)]
        assert not any(isinstance(message, Forward) for message in messages)
    else:
        voter.commit(link, voter.proposed(link))
        assert [header.err for header, _ in talker.receive()] == [OK]
        assert voter.replica.machine.tree.nodes["/"].version == 1


@pytest.mark.parametrize("has_left", [False, True])
def test_a_write_before_a_close_is_not_repeated_after_its_client_has_left(has_left: bool) -> None:
    voter, link = a_follower()
    talker = FakeClient(voter)
    talker.send_connect()
    session_id = talker.connect_reply().session_id
    talker.send(Op.SET_DATA, SET_ROOT)
    talker.send(Op.CLOSE_SESSION, None)
    voter.run_iteration()
    voter.lose(link)
    claim = (session_id if has_left else 0, 2 << 56 | 5, Op.NOOP, b"")
    link = voter.follow(2, epoch=2, history=[batch(2, 1, claim)])
    messages = [decode(said.data) for said in voter.sent(link) if isinstance(said, Payload)]
    assert any(isinstance(message, Forward) for message in messages) is not has_left


@pytest.mark.parametrize("was_upgraded", [False, True])
def test_a_member_that_does_not_know_the_session_asks_the_log(was_upgraded: bool) -> None:
    voter, link = a_follower()
    session_id = new_session_id(2, FIRST_ID)
    talker = FakeClient(voter)
    talker.send_connect(session_id, password_of(session_id, voter.replica.machine.secret))
    voter.run_iteration()
    if was_upgraded:
        created = CreateSessionRequest(5000).encode()
        voter.commit(link, batch(1, 3, (session_id, 2 << 56 | 5, Op.CREATE_SESSION, created)))
    voter.commit(link, voter.proposed(link))
    if was_upgraded:
        voter.receive(link, Payload(encode(Revalidated((session_id,)))))
    assert talker.connect_reply().session_id == (session_id if was_upgraded else 0)


def test_a_write_behind_a_sync_is_done_by_a_member_that_ends() -> None:
    """The upgrade of its session is committed before the sync is confirmed."""
    voter, link = a_follower()
    talker = FakeClient(voter)
    talker.send_connect()
    assert is_local(talker.connect_reply().session_id)
    talker.announce(b"talker")
    talker.receive()
    talker.send(Op.SYNC, PathRequest("/"))
    talker.send(Op.SET_DATA, SET_ROOT)
    voter.run_iteration()
    voter.replica.clients.drain()
    voter.commit(link, voter.proposed(link))
    assert talker.receive() == []
    voter.receive(link, Payload(encode(Synced(1, 0))))
    voter.commit(link, voter.proposed(link))
    assert [header.err for header, _ in talker.receive()] == [OK, OK, SHUTDOWN_NOTICE_ERROR]


def test_writes_without_a_session_need_the_feature_level() -> None:
    machine = Machine()
    write = int(Op.SET_DATA), (), SET_ROOT.encode()
    assert machine.apply(1, 0, 0, *write)[0] == ErrorCode.SESSION_EXPIRED
    assert machine.apply(2, 0, 0, Op.SET_OPTIONS, (), b"\1\0\0\0\0")[0] == OK
    assert machine.apply(3, 0, 0, *write)[0] == ErrorCode.SESSION_EXPIRED
    assert machine.apply(4, 0, 0, Op.SET_OPTIONS, (), b"\1\0\0\0\0\1")[0] == OK
    assert machine.apply(5, 0, 0, *write)[0] == OK
    assert machine.apply(6, 0, 7, *write)[0] == ErrorCode.SESSION_EXPIRED
    again = Machine.restore(machine.snapshot())
    assert (again.feature_level, again.fingerprint) == (LOCAL_SESSIONS, machine.fingerprint)


# -- ids and late requests --------------------------------------------------------------------------------


def test_no_two_leaders_give_out_the_same_ids() -> None:
    tracker = SessionTracker(a_member().replica.config, 1)
    ids: set[int] = set()
    for epoch in (3, 4):
        tracker.lead({}, epoch)
        for _ in range(2):
            first = tracker.allocate_local_ids()
            ids |= {new_session_id(1, first), new_session_id(1, first + 0xFFFF)}
    assert len(ids) == 8
    assert all(is_local(session_id) for session_id in ids)
    assert not any(is_local(new_session_id(1, epoch << 32 | 0xFFFF_FFFF)) for epoch in range(100))


@pytest.mark.parametrize("epoch", [3, 7 << 23 | 3, 8 << 23 | 3])
def test_ids_tell_local_from_replicated_sessions_in_any_epoch(epoch: int) -> None:
    """A rollback continues in an epoch that has more bits than a session id has room for."""
    tracker = SessionTracker(a_member().replica.config, 1)
    tracker.lead({}, epoch)
    assert is_local(new_session_id(1, tracker.allocate_local_ids()))
    requests = [(0, 1 << 56, Op.CREATE_SESSION, (), b"")]
    assign_session_ids(requests, epoch << 32 | 9)
    session_id = requests[0][0]
    assert not is_local(session_id)
    assert creation_zxid(session_id, epoch + 1) == epoch << 32 | 9


def test_the_leader_refuses_what_a_member_asks_for_after_the_session_has_left_it() -> None:
    tracker = SessionTracker(a_member().replica.config, 1)
    tracker.lead({}, 3)
    gone = new_session_id(2, tracker.allocate_local_ids())
    write = gone, 1, int(Op.SET_DATA), (), b""
    assert tracker.refuse_moved([write], 2) == [write]
    tracker.set_owner(gone, 3)
    assert tracker.refuse_moved([write], 2)[0][2] == Op.ERROR
    for _ in range(10_000):
        tracker.expiry_tick()
    assert tracker.refuse_moved([write], 2) == [write], "it is not remembered forever"
