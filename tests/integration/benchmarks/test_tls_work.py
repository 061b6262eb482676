"""TLS adds exactly two calls to a request: one decrypts it, and one encrypts the reply."""

from __future__ import annotations

import ssl
import sys
from collections import Counter
from itertools import pairwise
from types import FrameType
from typing import Any

import pytest
import trustme

from coord.security.tls_layer import TlsLayer
from coord.security.tls_records import RECORD_BYTES


@pytest.fixture(params=[ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3], ids=["1.2", "1.3"])
def ends(request: pytest.FixtureRequest) -> tuple[TlsLayer, TlsLayer]:
    """A server's and a client's end of a connection, after the handshake."""
    authority = trustme.CA()
    accepting, connecting = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    authority.issue_cert("localhost").configure_cert(accepting)
    authority.configure_trust(connecting)
    connecting.maximum_version = request.param
    server = TlsLayer(accepting, server_side=True)
    client = TlsLayer(connecting, server_side=False, server_hostname="localhost")
    client.start_handshake()
    while not (server.established and client.established) or server.has_output:
        assert server.receive(client.take_output()) == b""
        assert client.receive(server.take_output()) == b""
    return server, client


def test_a_request_and_its_reply_take_one_call_each(ends: tuple[TlsLayer, TlsLayer]) -> None:
    server, client = ends
    client.send(b"request")
    encrypted = client.take_output()
    calls = Counter[str]()

    def note(frame: FrameType, event: str, argument: Any) -> None:
        if event.startswith("c_") and event != "c_return":
            calls[f"{event} {argument.__qualname__}"] += 1

    before = sys.getprofile()
    sys.setprofile(note)
    try:
        request = server.receive(encrypted)
        server.send(b"reply")
        reply = server.take_output()
    finally:
        sys.setprofile(before)
    assert (request, client.receive(reply)) == (b"request", b"reply")
    assert calls["c_call _SSLSocket.read"] == calls["c_call _SSLSocket.write"] == 1
    assert [name for name in calls if name.startswith("c_exception")] == []


def test_data_is_decrypted_correctly_however_it_is_split(ends: tuple[TlsLayer, TlsLayer]) -> None:
    server, client = ends
    data = bytes(range(256)) * (5 * RECORD_BYTES // 256)
    client.send(data)
    client.send(b"")
    client.send(memoryview(b"end"))
    encrypted = client.take_output()
    cuts = [0, 1, 5, 40, RECORD_BYTES, 3 * RECORD_BYTES + 7, len(encrypted) - 1, len(encrypted)]
    parts = [server.receive(encrypted[begin:end]) for begin, end in pairwise(cuts)]
    assert b"".join(parts) == data + b"end"
    assert not server.peer_closed

    client.send(b"last")
    client.send_close_notify()
    assert server.receive(client.take_output()) == b"last"
    assert server.peer_closed
