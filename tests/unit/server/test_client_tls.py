"""TLS between a client's connection and its transport, without sockets."""

from __future__ import annotations

import ssl
from pathlib import Path

import pytest

from coord.client.connection.tls_errors import describe_tls_error
from coord.replica.clients.connection import Connection
from coord.replica.interfaces import ConnectionPhase
from coord.security.tls_context import create_client_context
from coord.security.tls_settings import ClientAuth, TlsSettings
from coord.server.network.client_tls import TlsChannel, TlsPort
from coord.server.network.tls_layer import TlsLayer
from tests.support.certificates import Authority
from tests.unit.replica.member import FakeClient, Member


class Client:
    """A client that has completed the TLS handshake with a new member."""

    def __init__(self, directory: Path, **settings: object) -> None:
        authority = Authority(directory)
        self.member = Member()
        here = authority.server_settings(client_auth=ClientAuth.NONE, **settings)
        port = TlsPort(self.member.replica, here, lambda: 0.0)
        self.connection: Connection = FakeClient(self.member).connection
        channel = port.channel(self.connection)
        assert channel is not None
        self.channel: TlsChannel = channel
        context = create_client_context(TlsSettings.from_files(ca=authority.file))
        self.tls = TlsLayer(context, server_side=False, server_hostname="localhost")
        self.tls.start_handshake()
        while self.tls.has_output:
            self.channel.receive(self.tls.take_output())
            self.tls.receive(self.channel.take_outbox())
        assert self.tls.established


@pytest.mark.parametrize("fails", [False, True])
def test_a_watch_event_after_close_notify_is_harmless(tmp_path: Path, fails: bool) -> None:
    """The client does not receive the event, and other clients are not affected."""
    client = Client(tmp_path)
    if fails:
        client.channel.receive(b"\x17\x03\x03\x00\x20" + bytes(32))
    else:
        client.connection.close("it must go")
    assert client.connection.phase is ConnectionPhase.CLOSING
    if not fails:
        assert client.channel.take_outbox()
    totals = client.member.replica.totals
    assert (totals.unsuccessful_handshake, totals.auth_failed_count) == (0, 0), "it had succeeded"
    client.connection.event(b"an event")
    assert bool(client.channel.take_outbox()) == fails, "only the alert"


def test_close_notify_is_answered(tmp_path: Path) -> None:
    """Some clients, such as asyncio, wait up to 30 seconds for the answer."""
    client = Client(tmp_path)
    client.tls.send_close_notify()
    client.channel.receive(client.tls.take_output())
    assert client.connection.phase is ConnectionPhase.CLOSING
    client.tls.receive(client.channel.take_outbox())
    assert client.tls.peer_closed


@pytest.mark.sampled
@pytest.mark.parametrize("version", ["TLSv1.2", "TLSv1.3"])
@pytest.mark.parametrize(
    "damaged",
    [b"\x17\x03\x03\x00\x20" + bytes(32), b"\x17\x03\x03\xff\xff" + bytes(32), b"\x17\x09\x09\x00\x01x"],
    ids=["content", "length", "version"],
)
@pytest.mark.parametrize("receiver", ["server", "client"])
def test_a_damaged_record_is_reported_as_such(
    tmp_path: Path, version: str, damaged: bytes, receiver: str
) -> None:
    """After the handshake, the peer is known to speak TLS, whichever reason this version of OpenSSL gives."""
    client = Client(tmp_path, protocols=(version,))
    if receiver == "server":
        client.channel.receive(damaged)
        reason = client.connection.close_reason
    else:
        with pytest.raises(ssl.SSLError) as raised:
            client.tls.receive(damaged)
        reason = describe_tls_error(raised.value, established=True)
    assert reason == "TLS failed: a damaged record was received"


def test_both_sides_report_that_the_peer_received_a_damaged_record(tmp_path: Path) -> None:
    client = Client(tmp_path)
    client.channel.receive(b"\x17\x03\x03\x00\x20" + bytes(32))
    with pytest.raises(ssl.SSLError) as raised:
        client.tls.receive(client.channel.take_outbox())
    assert client.tls.explain(raised.value) == "TLS failed: the peer received a damaged record"
    assert describe_tls_error(raised.value, established=True) == client.tls.explain(raised.value)


def test_both_sides_report_a_peer_that_answers_in_plain_text(tmp_path: Path) -> None:
    tls = TlsLayer(
        create_client_context(Authority(tmp_path).server_settings()), server_side=False, server_hostname="a"
    )
    tls.start_handshake()
    with pytest.raises(ssl.SSLError) as raised:
        tls.receive(b"HTTP/1.1 400 Bad Request\r\n\r\n")
    assert "the peer does not use TLS on this port" in tls.explain(raised.value)
    assert "the peer does not use TLS on this port" in describe_tls_error(raised.value, established=False)
