"""The sans-I/O session, without a server: the bytes it sends, and how it handles those it receives."""

from __future__ import annotations

import struct
from dataclasses import dataclass, field
from time import process_time
from typing import Any

import pytest

from coord import limits
from coord.client.protocol.calls import (
    NO_PASSWORD,
    Call,
    ConnectionOpened,
    SessionEnded,
    SessionHandle,
    SessionState,
    WatchFired,
)
from coord.client.protocol.request_gate import FAILED_TRIALS_MAX
from coord.client.protocol.session import SEND_BYTES, Session
from coord.client.protocol.watch_table import WatchEvent, WatchKind
from coord.errors import (
    AuthFailed,
    ConnectionLost,
    CoordError,
    ErrorCode,
    ProtocolError,
    RequestTooLarge,
    SessionExpired,
)
from coord.wire.client_names import read_announcement
from coord.wire.frames import FrameBuffer, FrameTooLarge, pack_frame
from coord.wire.handshake import CLIENT_MARKER, COORD_PROTOCOL_VERSION
from coord.wire.records import (
    ACK_PROBE_PATH,
    SHUTDOWN_NOTICE_ERROR,
    AuthPacket,
    ConnectReply,
    ConnectRequest,
    EventType,
    Op,
    SetWatches2Request,
    SetWatchesRequest,
    WatcherEvent,
    Xid,
    pack_reply_header,
)

PASSWORD = b"secret-sixteen-b"


@dataclass(eq=False)
class RecordingReceiver:
    """A watch receiver that records its events."""

    events: list[WatchEvent] = field(default_factory=list)

    def fired(self, event: WatchEvent, siblings: bytes = b"") -> None:
        self.events.append(event)

    def session_ended(self) -> None: ...

    def resynced(self) -> None: ...


def connect_reply(session_id: int = 7, timeout_ms: int = 12_000, read_only: bool = False) -> bytes:
    return pack_frame(
        ConnectReply(COORD_PROTOCOL_VERSION, timeout_ms, session_id, PASSWORD, read_only).encode()
    )


def reply(xid: int, zxid: int = 1, err: int = 0, body: bytes = b"") -> bytes:
    return pack_frame(pack_reply_header(xid, zxid, err), body)


def notification(kind: EventType, path: str) -> bytes:
    return reply(Xid.NOTIFICATION, -1, 0, WatcherEvent(kind, 3, path).encode())


def sent(session: Session, now: float = 0.0) -> list[tuple[int, int, bytes]]:
    """Return (xid, op, body) for everything the session wants to send now, except its own first question
    about acknowledgements."""
    buffer = FrameBuffer(limits.RECORD_BYTES_MAX)
    while session.has_outgoing:
        buffer.receive(session.outgoing(now))
    frames = [frame for frame in buffer.frames() if ACK_PROBE_PATH.encode() not in frame]
    return [(*struct.unpack_from(">ii", frame), frame[8:]) for frame in frames]


def opened(now: float = 0.0, **arguments: Any) -> Session:
    """Return a connected session with a timeout of 12 s: it pings after 4 s, leaves the server 2 s later, and
    has a margin of 2 s."""
    session = Session(12, **arguments)
    session.attach(now)
    session.outgoing(now)
    session.receive(connect_reply(), now)
    return session


def reopen(session: Session, now: float = 0.0) -> None:
    session.attach(now)
    session.outgoing(now)
    session.receive(connect_reply(session.id or 8), now)


def get(path: str = "/a", watcher: RecordingReceiver | None = None, op: int = Op.GET_DATA) -> Call:
    watch = (WatchKind.DATA, path, watcher) if watcher else None
    return Call(op, path.encode(), path=path, operation="get", repeatable=True, watch=watch)


def write(path: str = "/a", body: bytes = b"") -> Call:
    return Call(Op.SET_DATA, body, path=path, operation="set")


# -- the handshake --------------------------------------------------------------------------------------


@pytest.mark.parametrize("body", [b"", bytes(68)], ids=["short", "stat"])
def test_a_reply_that_was_read_while_the_client_stopped_is_ignored(body: bytes) -> None:
    session = opened()
    session.submit(get())
    sent(session)
    session.close()
    session.take_outcomes()
    session.receive(reply(1, body=body), 0.0)
    assert (session.state, session.id) == (SessionState.CLOSED, 7)
    assert not session.take_outcomes()


def test_a_new_session_with_a_used_id_is_closed_and_only_a_broken_server_is_retried_slowly() -> None:
    session = opened()
    session.detach()
    session.accept_data_loss()
    session.take_outcomes()
    session.submit(get())
    for is_plausible in (True, False):
        session.attach(0.0)
        session.outgoing(0.0)
        session.receive(connect_reply(7), 0.0)
        assert sent(session) == [(1, Op.CLOSE_SESSION, b"")]
        with pytest.raises(SessionExpired):
            session.receive(reply(1), 0.0)
        session.detach()
        assert (session.id, session.generation, session.take_outcomes()) == (0, 1, [])
        assert session.should_retry_at_once == is_plausible
    reopen(session)
    assert (session.id, session.generation, session.should_retry_at_once) == (8, 2, False)
    assert [op for _, op, _ in sent(session)] == [Op.GET_DATA]


def test_the_handshake_opens_a_session() -> None:
    session = Session(12)
    session.attach(100.0)
    frame = session.outgoing(100.0)
    assert frame[:4] == struct.pack(">i", 45)
    assert ConnectRequest.from_bytes(frame[4:]) == ConnectRequest(0, 0, 12_000, 0, CLIENT_MARKER, False)
    assert not session.connected
    session.receive(connect_reply(timeout_ms=6_000), 101.0)
    assert (session.id, session.password, session.lease.timeout) == (7, PASSWORD, 6.0)
    assert (session.state, session.generation) == (SessionState.CONNECTED, 1)
    assert session.take_outcomes() == [ConnectionOpened(True, set())]


def test_the_handshake_may_come_byte_by_byte_and_without_the_read_only_byte() -> None:
    session = Session(12)
    session.attach(0)
    session.outgoing(0)
    old = connect_reply()[:-1]
    for byte in struct.pack(">i", 36) + old[4:]:
        assert not session.connected
        session.receive(bytes([byte]), 0)
    assert session.connected


def test_a_read_only_server_is_told_apart() -> None:
    session = Session(12, read_only=True)
    session.attach(0)
    assert session.outgoing(0).endswith(b"\x01")
    session.receive(connect_reply(read_only=True), 0)
    assert session.state is SessionState.CONNECTED_READ_ONLY


def test_resumes_with_the_id_the_password_and_the_newest_zxid() -> None:
    session = opened()
    session.submit(get())
    sent(session)
    session.receive(reply(1, zxid=55), 0)
    session.detach()
    assert session.state is SessionState.SUSPENDED
    session.attach(1)
    request = ConnectRequest.from_bytes(session.outgoing(1)[4:])
    assert (request.session_id, request.password, request.last_zxid_seen) == (7, PASSWORD, 55)
    session.receive(connect_reply(), 1)
    assert session.generation == 1
    assert session.take_outcomes()[-1] == ConnectionOpened(False, set())


def test_a_handle_is_resumed_as_the_first_session() -> None:
    session = Session(12, handle=SessionHandle(7, PASSWORD))
    session.attach(0)
    assert ConnectRequest.from_bytes(session.outgoing(0)[4:]).session_id == 7
    session.receive(connect_reply(), 0)
    assert session.generation == 1


@pytest.mark.parametrize(
    "answer", [connect_reply(0, 0), connect_reply(9)], ids=["refused", "another session"]
)
def test_pitfall_22_a_session_the_server_does_not_resume_has_expired(answer: bytes) -> None:
    session = opened()
    waiting = get()
    session.detach()
    session.submit(waiting)
    session.attach(1)
    session.outgoing(1)
    with pytest.raises(SessionExpired):
        session.receive(answer, 1)
    assert (session.state, session.id, session.lease.valid_until) == (SessionState.EXPIRED, 0, float("-inf"))
    assert isinstance(waiting.error, SessionExpired)
    session.detach()
    assert session.state is SessionState.EXPIRED
    reopen(session)
    assert (session.state, session.generation, session.id) == (SessionState.CONNECTED, 2, 8)


def test_a_refused_new_session_is_not_an_expiry() -> None:
    session = Session(12)
    session.attach(0)
    session.outgoing(0)
    with pytest.raises(ProtocolError):
        session.receive(connect_reply(0, 0), 0)
    assert session.generation == 0
    assert session.take_outcomes() == []


# -- requests and replies -------------------------------------------------------------------------------


def test_requests_leave_in_order_and_replies_find_them() -> None:
    session = opened()
    calls = [get("/a"), write("/b"), get("/c")]
    for call in calls:
        session.submit(call)
    session.take_outcomes()
    assert [(xid, body) for xid, _, body in sent(session)] == [(1, b"/a"), (2, b""), (3, b"/c")]
    replies = reply(1, body=b"x") + reply(2, err=ErrorCode.BAD_VERSION) + reply(3)
    for byte in replies:
        session.receive(bytes([byte]), 0)
    assert session.take_outcomes() == calls
    assert [call.error for call in calls] == [None, ErrorCode.BAD_VERSION, None]
    assert calls[0].reply[16:] == b"x"


@pytest.mark.parametrize("xid", [2, 5, 0, -3, Xid.SET_WATCHES], ids=str)
def test_a_reply_out_of_order_ends_the_connection(xid: int) -> None:
    session = opened()
    for _ in range(2):
        session.submit(get())
    sent(session)
    with pytest.raises(ProtocolError, match="out of order"):
        session.receive(reply(xid), 0)


@pytest.mark.parametrize(
    "rubbish",
    [b"\xff\xff\xff\xff", b"\x7f\xff\xff\xff", pack_frame(b"\x00\x00"), reply(-1, body=b"\x01")],
    ids=["negative", "huge", "no header", "half an event"],
)
def test_malformed_data_raises_only_one_class_of_errors(rubbish: bytes) -> None:
    with pytest.raises(CoordError):
        opened().receive(rubbish, 0)


def test_a_lost_reply_fails_the_write_and_repeats_the_read() -> None:
    session = opened()
    calls = [get("/first"), write("/second"), get("/third")]
    for call in calls:
        session.submit(call)
    sent(session)
    late = get("/late")
    session.submit(late)
    session.receive(reply(1), 0)
    session.detach()
    error = calls[1].error
    assert isinstance(error, ConnectionLost)
    assert (error.path, error.operation) == ("/second", "set")
    reopen(session)
    assert [(xid, body) for xid, _, body in sent(session)] == [(4, b"/third"), (5, b"/late")]


def test_requests_are_held_back_until_earlier_ones_are_answered() -> None:
    """Otherwise the newest acknowledgement would be of a request that was sent long ago."""
    session = opened()
    for _ in range(limits.PENDING_REQUESTS_MAX + 10):
        session.submit(get())
    xids = [xid for xid, _, _ in sent(session)]
    assert not sent(session, 1)
    session.receive(reply(1) + reply(2), 2)
    assert len(sent(session, 2)) == 2
    assert session.lease.valid_until == 10
    session.receive(b"".join(map(reply, range(3, xids[-1] + 3))), 3)
    assert session.lease.valid_until == 12, "counted from when the last of them was sent"


GOODBYE = reply(Xid.PING, 5, SHUTDOWN_NOTICE_ERROR)


def test_unanswered_requests_go_to_the_next_server_when_one_shuts_down() -> None:
    session = opened()
    calls = [write(body=b"/first"), write(body=b"/second"), get("/third"), write(body=bytes(2_000_000))]
    given_up = write(body=b"/given up")
    for call in [*calls, given_up]:
        session.submit(call)
    while session.has_outgoing:
        session.outgoing(0)
    session.submit(write(body=b"/fourth"))
    session.abandon(given_up)
    with pytest.raises(ConnectionLost, match="shutting down"):
        session.receive(reply(1) + GOODBYE, 3)
    assert calls[0].finished
    session.detach()
    assert not any(call.finished for call in calls[1:])
    assert given_up.finished
    reopen(session)
    paths = [body for _, _, body in sent(session)]
    assert [path[:20] for path in paths] == [b"/second", b"/third", bytes(20), b"/fourth"]


def test_an_announced_shutdown_does_not_count_on_the_next_connection() -> None:
    session = opened()
    with pytest.raises(ConnectionLost):
        session.receive(GOODBYE, 0)
    session.detach()
    assert session.failing_over
    reopen(session)
    assert not session.failing_over
    call = write()
    session.submit(call)
    sent(session)
    session.detach()
    assert isinstance(call.error, ConnectionLost)


def test_an_announced_shutdown_does_not_extend_the_session() -> None:
    session = opened()
    session.tick(4)
    assert len(sent(session, 4)) == 1
    with pytest.raises(ConnectionLost):
        session.receive(GOODBYE, 4)
    assert session.lease.acknowledged_at == 0


def test_a_write_not_sent_yet_survives_the_connection() -> None:
    session = opened()
    call = write()
    session.submit(call)
    session.detach()
    assert not call.finished
    reopen(session)
    assert len(sent(session)) == 1


def test_requests_without_a_connection_wait_for_one() -> None:
    session = Session(12)
    session.submit(get())
    assert not session.has_outgoing
    session.attach(0)
    assert len(session.outgoing(0)) == 4 + 45, "nothing but the handshake"
    session.receive(connect_reply(), 0)
    assert len(sent(session)) == 1


def test_an_abandoned_call_is_not_sent_or_its_reply_is_dropped() -> None:
    session = opened()
    unsent, flying, after = get("/unsent"), get("/flying"), get("/after")
    session.submit(flying)
    sent(session)
    session.submit(unsent)
    session.submit(after)
    session.abandon(unsent)
    session.abandon(flying)
    session.take_outcomes()
    assert [body for _, _, body in sent(session)] == [b"/after"]
    session.receive(reply(1) + reply(2), 0)
    assert session.take_outcomes() == [after]


def test_an_abandoned_read_is_not_repeated() -> None:
    session = opened()
    call = get()
    session.submit(call)
    sent(session)
    session.abandon(call)
    session.detach()
    reopen(session)
    assert sent(session) == []


def test_a_reply_may_say_that_the_session_has_expired() -> None:
    session = opened()
    ear = RecordingReceiver()
    session.watches.add(WatchKind.DATA, "/w", ear)
    calls = [get(), write()]
    for call in calls:
        session.submit(call)
    sent(session)
    with pytest.raises(SessionExpired):
        session.receive(reply(1, err=ErrorCode.SESSION_EXPIRED), 0)
    assert all(isinstance(call.error, SessionExpired) for call in calls)
    assert session.take_outcomes()[-1] == SessionEnded({ear})
    assert not session.has_outgoing


def test_a_request_too_large_is_named_when_the_connection_breaks() -> None:
    session = opened()
    large, small = write(body=bytes(2_000_000)), write()
    session.submit(large)
    session.submit(small)
    while session.has_outgoing:
        session.outgoing(0)
    session.detach()
    assert isinstance(large.error, RequestTooLarge)
    assert large.error.size == 2_000_008
    assert type(small.error) is ConnectionLost


def test_a_large_read_is_not_repeated_forever() -> None:
    session = opened()
    call = Call(Op.MULTI_READ, bytes(2_000_000), repeatable=True)
    session.submit(call)
    sent(session)
    session.detach()
    assert isinstance(call.error, RequestTooLarge)


def test_a_reply_too_large_fails_the_call_that_asked_for_it() -> None:
    session = opened()
    call = get()
    session.submit(call)
    sent(session)
    with pytest.raises(FrameTooLarge):
        session.receive(struct.pack(">i", limits.REPLY_FRAME_BYTES_MAX + 1), 0)
    assert isinstance(call.error, FrameTooLarge)


def test_one_send_holds_many_requests_but_not_without_bound() -> None:
    session = opened()
    for _ in range(10):
        session.submit(write(body=bytes(100_000)))
    first = session.outgoing(0)
    assert 256 * 1024 <= len(first) <= 256 * 1024 + 100_020
    assert session.has_outgoing


def test_xids_wrap_around_to_one() -> None:
    session = opened()
    session._xid = 0x7FFFFFFE
    for _ in range(2):
        session.submit(get())
    assert [xid for xid, _, _ in sent(session)] == [0x7FFFFFFF, 1]


# -- requests that other threads have sent themselves -----------------------------------------------------


def sent_directly(session: Session, *calls: Call) -> None:
    for call in calls:
        frame, note = session.direct_calls.prepare(call)
        note()
        length, xid, op = struct.unpack_from(">iii", frame)
        assert (length, xid, op, frame[12:]) == (len(frame) - 4, call.xid, call.op, call.body)


def test_replies_are_matched_to_direct_calls() -> None:
    session = opened()
    session.take_outcomes()
    assert session.idle
    mine, other, late = get(), get(), get()
    sent_directly(session, mine)
    assert not session.idle
    session.submit(other)
    sent(session)
    sent_directly(session, late)
    for call in (mine, other, late):
        session.receive(reply(call.xid, body=call.body), 0)
    assert session.take_outcomes() == [mine, other, late]
    assert session.idle
    with pytest.raises(ProtocolError):
        session.receive(reply(mine.xid), 0)


def test_direct_calls_fail_or_are_resent_when_the_connection_ends() -> None:
    session = opened()
    read, change, dropped = get(), write(), get()
    sent_directly(session, read, change, dropped)
    session.abandon(dropped)
    session.detach()
    assert isinstance(change.error, ConnectionLost)
    reopen(session)
    assert [body for _, op, body in sent(session) if op == Op.GET_DATA] == [read.body]


def test_direct_calls_end_with_the_session_and_the_client() -> None:
    session = opened()
    call, last = get(), get()
    sent_directly(session, call)
    with pytest.raises(SessionExpired):
        session.receive(reply(call.xid, err=ErrorCode.SESSION_EXPIRED), 0)
    assert isinstance(call.error, SessionExpired)
    sent_directly(session, last)
    assert session.take_calls() == [last]


# -- credentials ----------------------------------------------------------------------------------------


def test_the_same_credentials_again_are_sent_once_to_each_new_connection() -> None:
    session = opened()
    for auth in (b"me:pw", b"you:pw", b"me:pw", b"me:pw"):
        call = Call(Op.AUTH, b"", operation="add_auth")
        session.add_auth("digest", auth, call)
        assert [xid for xid, _, _ in sent(session)] == [Xid.AUTH]
        session.receive(reply(Xid.AUTH, 0), 0)
        assert call.finished
    session.detach()
    reopen(session)
    assert [AuthPacket.from_bytes(body).auth for _, _, body in sent(session)] == [b"you:pw", b"me:pw"]


def test_after_connecting_credentials_come_first_then_watches_then_requests() -> None:
    session = opened()
    session.add_auth("digest", b"me:pw", None)
    sent(session)
    session.receive(reply(Xid.AUTH, 0), 0)
    session.watches.add(WatchKind.CHILDREN, "/w", RecordingReceiver())
    session.submit(get("/read"))
    sent(session)
    session.detach()
    session.submit(write("/new"))
    reopen(session)
    frames = sent(session)
    assert [(xid, op) for xid, op, _ in frames] == [
        (Xid.AUTH, Op.AUTH),
        (Xid.SET_WATCHES, Op.SET_WATCHES),
        (2, Op.GET_DATA),
        (3, Op.SET_DATA),
    ]
    assert AuthPacket.from_bytes(frames[0][2]) == AuthPacket(0, "digest", b"me:pw")


def test_adding_credentials_waits_for_the_servers_answer() -> None:
    session = opened()
    call = Call(Op.AUTH, b"")
    session.add_auth("digest", b"me:pw", call)
    session.take_outcomes()
    sent(session)
    session.receive(reply(Xid.AUTH, 0), 0)
    assert session.take_outcomes() == [call]
    assert call.error is None


def test_credentials_survive_a_connection_that_breaks_before_the_answer() -> None:
    session = opened()
    call = Call(Op.AUTH, b"")
    session.add_auth("digest", b"me:pw", call)
    sent(session)
    session.detach()
    assert not call.finished
    reopen(session)
    assert [op for _, op, _ in sent(session)] == [Op.AUTH]
    session.receive(reply(Xid.AUTH, 0), 0)
    assert call.finished


def test_refused_credentials_fail_everything_for_good() -> None:
    session = opened()
    adding, reading = Call(Op.AUTH, b""), get()
    session.add_auth("nonsense", b"", adding)
    session.submit(reading)
    sent(session)
    with pytest.raises(AuthFailed):
        session.receive(reply(Xid.AUTH, 0, ErrorCode.AUTH_FAILED), 0)
    assert isinstance(adding.error, AuthFailed)
    assert isinstance(reading.error, AuthFailed)
    session.detach()
    assert session.state is SessionState.AUTH_FAILED
    later = get()
    session.submit(later)
    assert isinstance(later.error, AuthFailed)


@pytest.mark.parametrize("xid", [1, Xid.PING])
def test_a_server_that_demands_credentials_is_not_tried_again(xid: int) -> None:
    """It would close each connection after the first request."""
    session = opened()
    first, second = get("/a"), get("/b")
    for call in (first, second):
        session.submit(call)
    session.outgoing(0)
    with pytest.raises(AuthFailed, match="requires clients to authenticate"):
        session.receive(reply(xid, 0, ErrorCode.SESSION_CLOSED_REQUIRE_SASL_AUTH), 0)
    assert session.state is SessionState.AUTH_FAILED
    if xid == first.xid:
        assert first.error == ErrorCode.SESSION_CLOSED_REQUIRE_SASL_AUTH
    assert isinstance(second.error, AuthFailed)


def test_an_answer_to_credentials_never_sent_ends_the_connection() -> None:
    with pytest.raises(ProtocolError):
        opened().receive(reply(Xid.AUTH, 0), 0)


# -- watches --------------------------------------------------------------------------------------------


def test_the_reply_arms_the_watch_and_the_event_uses_it_up() -> None:
    session, ear = opened(), RecordingReceiver()
    session.submit(get("/a", ear))
    sent(session)
    session.receive(notification(EventType.DATA_CHANGED, "/a"), 0)
    assert session.take_outcomes() == [ConnectionOpened(True, set())], "not armed yet: not ours"
    session.receive(reply(1) + notification(EventType.DATA_CHANGED, "/a"), 0)
    assert session.take_outcomes()[-1] == WatchFired(WatchEvent(EventType.DATA_CHANGED, "/a", -1), {ear})
    session.receive(notification(EventType.DATA_CHANGED, "/a"), 0)
    assert session.take_outcomes() == []


@pytest.mark.parametrize(
    ("op", "err", "armed"),
    [
        (Op.GET_DATA, 0, [WatchKind.DATA]),
        (Op.GET_DATA, ErrorCode.NO_NODE, []),
        (Op.EXISTS, 0, [WatchKind.DATA]),
        (Op.EXISTS, ErrorCode.NO_NODE, [WatchKind.EXISTS]),
        (Op.EXISTS, ErrorCode.NO_AUTH, []),
    ],
)
def test_which_reads_arm_a_watch(op: Op, err: int, armed: list[WatchKind]) -> None:
    session = opened()
    session.submit(get("/a", RecordingReceiver(), op))
    sent(session)
    session.receive(reply(1, err=err), 0)
    assert session.watches.kinds("/a") == armed


def test_an_abandoned_read_arms_nothing() -> None:
    session = opened()
    call = get("/a", RecordingReceiver())
    session.submit(call)
    sent(session)
    session.abandon(call)
    session.receive(reply(1), 0)
    assert session.watches.kinds("/a") == []


def test_watches_are_armed_again_relative_to_what_was_seen() -> None:
    session, ear = opened(), RecordingReceiver()
    session.watches.add(WatchKind.DATA, "/d", ear)
    session.watches.add(WatchKind.EXISTS, "/e", ear)
    session.watches.add(WatchKind.CHILDREN, "/c", ear)
    session.submit(get())
    sent(session)
    session.receive(reply(1, zxid=99), 0)
    session.detach()
    reopen(session)
    ((xid, op, body),) = sent(session)
    assert (xid, op) == (Xid.SET_WATCHES, Op.SET_WATCHES)
    assert SetWatchesRequest.from_bytes(body) == SetWatchesRequest(99, ["/d"], ["/e"], ["/c"])
    session.receive(notification(EventType.DELETED, "/d") + reply(Xid.SET_WATCHES), 0)
    assert WatchFired(WatchEvent(EventType.DELETED, "/d", -1), {ear}) in session.take_outcomes()


def test_the_name_precedes_the_watches_and_its_reply_hides_no_missed_event() -> None:
    """Over TLS, the server joins the missed events only for a client that has announced itself."""
    session = opened()
    session.set_client_name(b"worker")
    session.watches.add(WatchKind.DATA, "/d", RecordingReceiver())
    session.submit(get())
    sent(session)
    session.receive(reply(1, zxid=99), 0)
    for _ in range(2):  # The first connection breaks before the missed events arrive.
        session.detach()
        reopen(session)
        (xid, _, name), (_, _, watches) = sent(session)
        assert read_announcement(name) == b"worker"
        assert SetWatchesRequest.from_bytes(watches) == SetWatchesRequest(99, ["/d"], [], [])
        session.receive(reply(xid, zxid=200, err=ErrorCode.NO_NODE), 0)


def test_the_announcement_does_not_hide_that_another_server_lacks_set_watches2() -> None:
    session = Session(12)
    session.set_client_name(b"worker")
    session.watches.add(WatchKind.PERSISTENT, "/p", RecordingReceiver())
    session.submit(get())
    tries = []
    for _ in range(FAILED_TRIALS_MAX + 2):
        session.attach(0)
        session.outgoing(0)
        session.receive(pack_frame(ConnectReply(0, 12_000, 7, NO_PASSWORD, False).encode()), 0)
        tries += [op for _, op, _ in sent(session) if op == Op.SET_WATCHES2]
        session.detach()
    assert len(tries) == FAILED_TRIALS_MAX


def test_persistent_watches_outlive_the_session_and_others_do_not() -> None:
    session, one_shot, lasting = opened(), RecordingReceiver(), RecordingReceiver()
    session.watches.add(WatchKind.DATA, "/d", one_shot)
    session.watches.add(WatchKind.PERSISTENT, "/p", lasting)
    session.watches.add(WatchKind.RECURSIVE, "/r", lasting)
    session.detach()
    session.attach(0)
    session.outgoing(0)
    with pytest.raises(SessionExpired):
        session.receive(connect_reply(0, 0), 0)
    assert SessionEnded({one_shot}) in session.take_outcomes()
    session.detach()
    reopen(session)
    ((_, op, body),) = sent(session)
    assert op == Op.SET_WATCHES2
    assert SetWatches2Request.from_bytes(body) == SetWatches2Request(0, [], [], [], ["/p"], ["/r"])
    assert session.take_outcomes() == [ConnectionOpened(True, {lasting})]


def test_many_watches_are_armed_in_requests_a_server_takes() -> None:
    session = opened()
    paths = [f"/{i:05}{'x' * 200}" for i in range(3000)]
    for path in paths:
        session.watches.add(WatchKind.DATA, path, RecordingReceiver())
    session.detach()
    reopen(session)
    requests = [SetWatchesRequest.from_bytes(body) for _, _, body in sent(session)]
    assert len(requests) > 4
    assert all(sum(map(len, r.data)) <= limits.SET_WATCHES_CHUNK_BYTES for r in requests)
    assert [path for r in requests for path in r.data] == paths


def test_many_watches_are_sent_in_pieces_and_ahead_of_the_calls() -> None:
    """Each piece has a timeout. If one had all watches, the client could reconnect forever."""
    session = opened()
    for number in range(200):
        session.watches.add(WatchKind.DATA, f"/{number:08000}", RecordingReceiver())
    session.detach()
    reopen(session)
    session.submit(get("/last", RecordingReceiver()))
    pieces = list(iter(lambda: session.outgoing(0), b""))
    assert max(map(len, pieces)) < 2 * SEND_BYTES < sum(map(len, pieces))
    assert b"/last" in pieces[-1][-10:]


def test_a_watch_is_disarmed_when_its_last_user_removes_it() -> None:
    session, watcher, other = opened(), RecordingReceiver(), RecordingReceiver()
    session.watches.add(WatchKind.DATA, "/a", watcher)
    session.watches.add(WatchKind.DATA, "/a", other)
    session.remove_watcher(watcher)
    assert sent(session) == []
    session.remove_watcher(other)
    assert [op for _, op, _ in sent(session)] == [Op.REMOVE_WATCHES]


def test_no_watch_is_disarmed_that_a_read_is_about_to_arm() -> None:
    session, watcher = opened(), RecordingReceiver()
    session.watches.add(WatchKind.DATA, "/a", watcher)
    session.submit(get("/a", RecordingReceiver()))
    sent(session)
    session.remove_watcher(watcher)
    assert sent(session) == []


def test_a_one_shot_watch_is_not_disarmed_under_a_persistent_one() -> None:
    session, watcher = opened(), RecordingReceiver()
    session.watches.add(WatchKind.DATA, "/a", watcher)
    session.watches.add(WatchKind.PERSISTENT, "/a", RecordingReceiver())
    session.remove_watcher(watcher)
    assert sent(session) == []


@pytest.mark.parametrize("has_read_set_watch", [False, True])
def test_the_removal_of_a_persistent_watch_waits_for_a_read_and_its_watch(has_read_set_watch: bool) -> None:
    session = opened()
    persistent = RecordingReceiver()
    one_shot = RecordingReceiver()
    session.watches.add(WatchKind.RECURSIVE, "/a", persistent)
    session.submit(get("/a", one_shot))
    sent(session)
    session.remove_watcher(persistent)
    assert sent(session) == []
    session.receive(reply(1, err=0 if has_read_set_watch else ErrorCode.NO_NODE), 0)
    if has_read_set_watch:
        assert sent(session) == []
        session.watches.drop(one_shot)  # as `DeletionWatch` does
        session.receive(b"", 0)
    assert [op for _, op, _ in sent(session)] == [Op.REMOVE_WATCHES]


@pytest.mark.parametrize("end", ["answered", "withdrawn", "cut off", "expired"])
def test_a_watch_is_disarmed_once_no_read_is_about_to_arm_it(end: str) -> None:
    session, watcher, other = opened(), RecordingReceiver(), RecordingReceiver()
    call = get("/a", other)
    session.submit(call)
    if end == "withdrawn":
        session.abandon(call)
    elif end == "cut off":
        sent(session)
        session.abandon(call)
        session.detach()
        reopen(session)
    elif end == "expired":
        sent(session)
        with pytest.raises(SessionExpired):
            session.receive(reply(1, err=ErrorCode.SESSION_EXPIRED), 0)
        reopen(session)
    else:
        sent(session)
        session.receive(reply(1, err=ErrorCode.NO_NODE), 0)
    session.watches.add(WatchKind.DATA, "/a", watcher)
    session.remove_watcher(watcher)
    assert [op for _, op, _ in sent(session)] == [Op.REMOVE_WATCHES]


@pytest.mark.slow
def test_requests_overtake_the_removal_of_many_watches() -> None:
    session = opened()
    ears = [RecordingReceiver() for _ in range(5000)]
    for connection in range(2):
        for number, ear in enumerate(ears):
            session.watches.add(WatchKind.DATA, f"/watched/{number}", ear)
        for ear in ears:
            session.remove_watcher(ear)
        call = get("/other")
        session.submit(call)
        ops = [op for _, op, _ in sent(session)]
        assert ops == [Op.REMOVE_WATCHES] * (len(ops) - 1) + [Op.GET_DATA], connection
        assert 1 < len(ops) < 200
        session.abandon(call)
        session.detach()
        reopen(session)


@pytest.mark.slow
def test_ending_one_of_many_watches_or_calls_costs_nothing_for_the_others() -> None:
    session = opened()
    ears = [RecordingReceiver() for _ in range(50_000)]
    calls = [get(f"/call/{number}") for number in range(50_000)]
    for number, ear in enumerate(ears):
        session.watches.add(WatchKind.DATA, f"/watched/{number}", ear)
    began = process_time()
    for call in calls:
        session.submit(call)
    for ear in ears:
        session.remove_watcher(ear)
    for call in reversed(calls):
        session.abandon(call)
    assert process_time() - began < 20  # if each one looked at all others, this would take minutes
    ops: list[int] = []
    answered = 0
    while more := sent(session):
        ops += [op for _, op, _ in more]
        latest = more[-1][0]
        session.receive(b"".join(map(reply, range(answered + 1, latest + 1))), 0)
        answered = latest
    assert ops == [Op.REMOVE_WATCHES] * len(ears)


# -- time -----------------------------------------------------------------------------------------------


def test_nothing_is_sent_before_the_handshake_is_answered() -> None:
    session = opened(now=0.0)
    session.detach()
    session.attach(100.0)
    assert len(session.outgoing(100.0)) > 0
    session.tick(110.0)
    assert not session.has_outgoing


def test_the_first_ping_is_early_but_the_server_has_the_usual_time_to_answer() -> None:
    session = opened(100.0)
    assert session.next_tick == pytest.approx(101.5)
    session.tick(101.5)
    assert sent(session, 101.5) == [(Xid.PING, Op.PING, b"")]
    session.tick(105.9)
    with pytest.raises(ConnectionLost, match="silent"):
        session.tick(106.0)


def test_pings_when_the_newest_acknowledgement_is_a_third_of_the_timeout_old() -> None:
    session = opened(100.0)
    session.liveness.no_check_needed()
    assert session.lease.next_tick == pytest.approx(104.0)
    session.tick(103.9)
    assert not session.has_outgoing
    session.tick(104.0)
    assert sent(session, 104.0) == [(Xid.PING, Op.PING, b"")]
    session.receive(reply(Xid.PING, 0), 104.5)
    assert session.lease.next_tick == pytest.approx(108.0), "it counts from the ping's sending"


def test_a_pinged_server_that_stays_silent_is_given_up() -> None:
    session = opened(100.0)
    session.tick(104.0)
    assert session.next_tick == pytest.approx(106.0)
    session.tick(105.9)
    with pytest.raises(ConnectionLost, match="silent"):
        session.tick(106.0)


def test_bytes_of_any_kind_show_that_the_server_lives() -> None:
    session = opened(100.0)
    session.tick(104.0)
    session.receive(b"\x00", 105.0)
    session.tick(106.5)
    with pytest.raises(ConnectionLost):
        session.tick(107.0)


def test_traffic_makes_pings_needless() -> None:
    session = opened(100.0)
    session.liveness.no_check_needed()
    session.submit(get())
    sent(session, 103.0)
    session.receive(reply(1), 103.5)
    assert session.next_tick == pytest.approx(107.0)


def test_requests_without_replies_do_not_put_the_ping_off() -> None:
    session = opened(100.0)
    session.submit(write())
    sent(session, 103.0)
    session.tick(104.0)
    assert [op for _, op, _ in sent(session, 104.0)] == [Op.PING]


def test_validity_counts_from_the_sending_of_what_was_acknowledged() -> None:
    session = Session(12)
    session.attach(100.0)
    session.outgoing(100.0)
    assert session.lease.valid_until == float("-inf")
    session.receive(connect_reply(), 101.0)
    assert session.lease.valid_until == pytest.approx(110.0)
    session.submit(get())
    session.submit(get())
    sent(session, 105.0)
    assert session.lease.valid_until == pytest.approx(110.0), "sent is not acknowledged"
    session.receive(reply(1), 107.0)
    assert session.lease.valid_until == pytest.approx(115.0)
    session.detach()
    assert session.lease.valid_until == pytest.approx(115.0), "a lost connection ends no session"


def test_an_event_acknowledges_nothing() -> None:
    session = opened(100.0)
    session.receive(notification(EventType.CREATED, "/x"), 108.0)
    assert session.lease.valid_until == pytest.approx(110.0)


def test_without_a_connection_there_is_nothing_to_wait_for() -> None:
    session = opened()
    session.detach()
    assert session.next_tick == float("inf")
    session.tick(1e9)


def test_the_zxid_only_moves_forwards() -> None:
    session = opened()
    for _ in range(3):
        session.submit(get())
    sent(session)
    session.receive(reply(1, zxid=9) + reply(2, zxid=4) + reply(3, zxid=-1), 0)
    session.receive(notification(EventType.DELETED, "/x"), 0)
    assert session.last_zxid == 9
