"""A session never goes back to an older state, however it continues, and it misses no event."""

from __future__ import annotations

import pytest
import trio

import coord
from coord.client.protocol.calls import SessionHandle, SessionState, WatchFired
from coord.client.protocol.session import Session
from coord.client.protocol.watch_table import WatchKind
from coord.errors import AuthFailed, ConnectionLost, ErrorCode
from coord.limits import SET_WATCHES_CHUNK_BYTES
from coord.wire.jute import pack_int, pack_ustring
from coord.wire.records import EventType, Op, SetWatchesRequest, WatcherEvent, Xid, decode_connect_request
from tests.unit.client.scripted import client_of, open_scripted
from tests.unit.client.test_session import (
    PASSWORD,
    RecordingReceiver,
    connect_reply,
    get,
    opened,
    reopen,
    reply,
    sent,
)

HANDLE = SessionHandle(7, PASSWORD)


def deletion(path, zxid, suffix=b""):
    return reply(Xid.NOTIFICATION, zxid, 0, WatcherEvent(EventType.DELETED, 3, path).encode() + suffix)


def watching(*paths):
    """Return a session that watches `paths`, and whose last reply had the zxid 10."""
    session = opened()
    for path in paths:
        session.watches.add(WatchKind.DATA, path, RecordingReceiver())
    session.submit(get())
    sent(session)
    session.receive(reply(1, zxid=10), 0)
    session.take_outcomes()
    return session


def reconnect(session):
    """Move the session to a new connection, and return its ConnectRequest."""
    session.detach()
    session.attach(0)
    request, _ = decode_connect_request(session.outgoing(0)[4:])
    session.receive(connect_reply(), 0)
    return request


def restored_from(session):
    """Return the relative zxid of each setWatches request that the session sends now."""
    return [SetWatchesRequest.from_bytes(body).relative_zxid for _, _, body in sent(session)]


def ops(session):
    return [op for _, op, _ in sent(session)]


# -- events ---------------------------------------------------------------------------------------------


def test_the_handshake_states_the_zxid_of_an_event():
    session = watching("/a")
    session.receive(deletion("/a", 20), 0)
    assert reconnect(session).last_zxid_seen == 20


def test_watches_are_restored_from_the_last_reply_because_a_transaction_may_have_more_events():
    session = watching("/a", "/b")
    session.receive(deletion("/a", 20), 0)
    reconnect(session)
    assert restored_from(session) == [10]


def test_watches_are_restored_from_the_same_zxid_until_all_of_them_were_restored():
    session = watching(*(f"/{letter * (SET_WATCHES_CHUNK_BYTES // 2)}" for letter in "ab"))
    reconnect(session)
    assert restored_from(session) == [10, 10]
    session.receive(reply(Xid.SET_WATCHES, zxid=20), 0)
    assert reconnect(session).last_zxid_seen == 20
    assert restored_from(session) == [10, 10], "the events of the second request have not arrived"
    session.receive(reply(Xid.SET_WATCHES, zxid=30) * 2, 0)
    reconnect(session)
    assert restored_from(session) == [30, 30]


@pytest.mark.parametrize(("zxid", "is_kept"), [(20, True), (-1, False)])
def test_siblings_count_only_in_an_event_with_a_zxid(zxid, is_kept):
    session = watching("/a")
    siblings = pack_int(1) + pack_ustring("b")
    session.receive(deletion("/a", zxid, siblings), 0)
    (fired,) = session.take_outcomes()
    assert isinstance(fired, WatchFired)
    assert fired.siblings == (siblings if is_kept else b"")


# -- a session that another client has used ---------------------------------------------------------------


def test_a_resumed_session_syncs_before_its_first_read_and_only_once():
    session = Session(12, handle=HANDLE)
    session.submit(get())
    reopen(session)
    assert ops(session) == [Op.SYNC, Op.GET_DATA]
    reconnect(session)
    assert ops(session) == [Op.SYNC, Op.GET_DATA], "the first sync had no reply"
    session.receive(reply(3, zxid=40), 0)
    assert reconnect(session).last_zxid_seen == 40
    assert ops(session) == [Op.GET_DATA]


def test_no_reply_counts_after_a_failed_sync():
    session = opened(handle=HANDLE)
    session.submit(call := get())
    sent(session)
    with pytest.raises(ConnectionLost, match="could not catch up"):
        session.receive(reply(1, err=ErrorCode.THROTTLED_OP) + reply(2), 0)
    assert not call.finished
    reconnect(session)
    assert ops(session) == [Op.SYNC, Op.GET_DATA]


def test_a_resumed_session_learns_from_its_sync_that_it_must_authenticate():
    session = opened(handle=HANDLE)
    session.submit(call := get())
    sent(session)
    with pytest.raises(AuthFailed):
        session.receive(reply(1, err=ErrorCode.SESSION_CLOSED_REQUIRE_SASL_AUTH), 0)
    assert call.error == ErrorCode.SESSION_CLOSED_REQUIRE_SASL_AUTH


def test_a_resumed_session_accepts_a_read_only_server_only_after_its_sync():
    session = Session(12, handle=HANDLE, read_only=True)
    assert not reconnect(session).read_only
    sent(session)
    session.receive(reply(1), 0)
    assert reconnect(session).read_only


async def test_a_client_syncs_when_it_gets_its_session_back(autojump_clock):
    async with open_scripted() as server, client_of(server) as first:
        await first.get("/a")
        async with client_of(server, session=first.session.handle) as second:
            await second.set("/a", b"")
            await second.detach()
        await first.get("/a")
        assert server.ops() == [Op.GET_DATA, Op.SYNC, Op.SET_DATA, Op.SYNC, Op.GET_DATA]


# -- lost data ------------------------------------------------------------------------------------------


async def test_a_session_ends_if_restored_servers_know_it_but_lack_what_it_has_seen(autojump_clock):
    async with open_scripted() as server, client_of(server) as zk:
        await zk.get("/a")
        server.last_zxids = {"127.0.0.1": 0}
        await server.drop()
        with pytest.raises(coord.SessionExpired):
            await zk.get("/a")
        with trio.fail_after(60):
            await zk.session.state.wait_value(SessionState.CONNECTED)
        assert zk.session.generation == 2
        assert server.sessions == {1, 2}
