"""A stopping member sends its shutdown notice to coord's clients, and to no others."""

from __future__ import annotations

import pytest

from coord.errors import ErrorCode
from coord.wire.frames import pack_frame
from coord.wire.handshake import CLIENT_MARKER
from coord.wire.jute import pack_buffer
from coord.wire.records import (
    SHUTDOWN_NOTICE_ERROR,
    AuthPacket,
    Op,
    SetDataRequest,
    SetWatchesRequest,
    Xid,
)
from tests.unit.replica.member import FakeClient, Member

NOTICE = (Xid.PING, SHUTDOWN_NOTICE_ERROR)
AUTHENTICATED = (Xid.AUTH, 0)
WRITE = SetDataRequest("/", b"new", -1)
NO_WATCHES = SetWatchesRequest(0, [], [], [])


def connect(member, *session):
    client = FakeClient(member)
    client.send_connect(*session)
    member.run_iteration()
    return client, client.connect_reply()


def replies(client):
    return [(header.xid, header.err) for header, _ in client.receive()]


def authenticate(client, scheme="digest"):
    client.send(Op.AUTH, AuthPacket(0, scheme, b"app:password"), Xid.AUTH)


def test_a_client_that_is_connecting_gets_the_reply_to_each_of_its_credentials():
    member = Member()
    client = FakeClient(member)
    client.send_connect()
    member.replica.clients.drain()
    member.run_iteration()
    assert client.connect_reply().session_id
    assert replies(client) == []
    for _ in range(2):
        assert client.connection.is_reading
        authenticate(client)
        assert replies(client) == [AUTHENTICATED]
    client.send(Op.PING, xid=Xid.PING)
    assert replies(client) == []
    assert client.transport.is_closed


def test_a_shutdown_between_two_authentication_requests_interrupts_neither():
    member = Member()
    client = member.open_client()
    authenticate(client)
    member.replica.clients.drain()
    assert replies(client) == [AUTHENTICATED]
    xid = client.send_body(Op.SASL, pack_buffer(b""))
    assert replies(client) == [(xid, 0)]
    assert not client.transport.is_closed


@pytest.mark.parametrize("has_quorum", [True, False])
def test_a_resumed_client_is_told_to_resend_its_first_write(has_quorum):
    member = Member()
    _, session = connect(member)
    client, resumed = connect(member, session.session_id, session.password)
    assert resumed.session_id == session.session_id
    if not has_quorum:
        member.lose_quorum()
    zxid = member.replica.context.machine.zxid
    member.replica.clients.drain()
    authenticate(client)
    client.send(Op.SET_WATCHES, NO_WATCHES)
    client.announce(b"host:1")
    client.send(Op.SET_DATA, WRITE)
    member.run_iteration()
    assert replies(client) == [AUTHENTICATED, NOTICE]
    assert member.replica.context.machine.zxid == zxid


def test_a_client_with_the_marker_gets_the_notice_at_once():
    member = Member()
    client, _ = connect(member, 0, CLIENT_MARKER)
    member.replica.clients.drain()
    assert replies(client) == [NOTICE]


def test_a_client_with_the_marker_needs_no_name():
    member = Member()
    client, _ = connect(member, 0, CLIENT_MARKER)
    xid = client.send(Op.SET_DATA, WRITE)
    member.replica.clients.drain()
    member.run_iteration()
    assert replies(client) == [(xid, 0), NOTICE]


@pytest.mark.parametrize("is_named_first", [True, False])
def test_a_client_that_has_restored_its_watches_gets_the_notice_after_its_name(is_named_first):
    member = Member()
    client = member.open_client()
    client.send(Op.SET_WATCHES, NO_WATCHES)
    if is_named_first:
        client.announce(b"host:1")
    member.run_iteration()
    client.receive()
    member.replica.clients.drain()
    if not is_named_first:
        assert replies(client) == []
        client.announce(b"host:1")
    assert replies(client) == [NOTICE]


@pytest.mark.parametrize(("op", "request_body"), [(Op.PING, None), (Op.SET_DATA, WRITE)])
def test_another_client_gets_its_remaining_replies_and_nothing_else(op, request_body):
    member = Member()
    client = member.open_client()
    xid = client.send(op, request_body, Xid.PING if op is Op.PING else None)
    member.replica.clients.drain()
    member.run_iteration()
    assert replies(client) == [(xid, 0)]
    assert client.transport.is_closed


def test_refused_credentials_end_the_connection_without_a_notice():
    member = Member()
    client = member.open_client()
    member.replica.clients.drain()
    authenticate(client, "unknown")
    client.send(Op.SET_DATA, WRITE)
    assert replies(client) == [(Xid.AUTH, ErrorCode.AUTH_FAILED)]
    assert client.transport.is_closed


@pytest.mark.parametrize("data", [b"\x7f\xff\xff\xff", pack_frame(b"\0"), pack_frame(b"\0\0\0\1\0\0\0\x64")])
def test_a_malformed_frame_ends_the_connection_without_a_notice(data):
    member = Member()
    client = member.open_client()
    member.replica.clients.drain()
    client.connection.receive(data)
    assert replies(client) == []
    assert client.transport.is_closed
