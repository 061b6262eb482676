"""TLS between a connection and its carrier, without sockets."""

from __future__ import annotations

from pathlib import Path

import pytest

from coord.replica.clients.connection import Connection
from coord.replica.interfaces import ConnectionPhase
from coord.security.tls_context import connecting
from coord.security.tls_settings import ClientAuth, TlsSettings
from coord.server.network.tls_channel import TlsChannel, TlsPort
from coord.server.network.tls_layer import TlsLayer
from tests.support.certificates import Authority
from tests.unit.replica.member import Member, Talker


class Client:
    """Has shaken hands with a new member."""

    def __init__(self, folder: Path, **settings: object) -> None:
        authority = Authority(folder)
        self.member = Member()
        here = authority.server_settings(client_auth=ClientAuth.NONE, **settings)
        port = TlsPort(self.member.replica, here, lambda: 0.0)
        self.connection: Connection = Talker(self.member).connection
        channel = port.channel(self.connection)
        assert channel is not None
        self.channel: TlsChannel = channel
        context = connecting(TlsSettings.from_files(ca=authority.file))
        self.tls = TlsLayer(context, server_side=False, server_hostname="localhost")
        self.tls.begin()
        while self.tls.has_output:
            self.channel.receive(self.tls.take_output())
            self.tls.receive(self.channel.take_outbox())
        assert self.tls.established


@pytest.mark.parametrize("fails", [False, True])
def test_a_watch_event_can_come_after_the_end(tmp_path: Path, fails: bool) -> None:
    """Its client does not get it, and nobody else is harmed."""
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


def test_the_end_is_answered(tmp_path: Path) -> None:
    """Python's asyncio, for one, waits for that up to 30 seconds."""
    client = Client(tmp_path)
    client.tls.say_end()
    client.channel.receive(client.tls.take_output())
    assert client.connection.phase is ConnectionPhase.CLOSING
    client.tls.receive(client.channel.take_outbox())
    assert client.tls.ended
