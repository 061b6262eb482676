"""A header of the PROXY protocol is named in the log, on every kind of port."""

from __future__ import annotations

import pytest
import trio.testing

from coord.replica.members.peer_info import PeerRejected
from coord.server.network.handshake import Identity, Purpose, accept_handshake
from tests.unit.server.test_tls_ports import Authority, serve, talk

REMEDY = "PROXY protocol: turn that protocol off in the load balancer"
HEADERS = {
    "version 1": b"PROXY TCP4 192.0.2.9 192.0.2.1 40000 2181\r\n",
    "version 2": b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c" + bytes(12),
}
for_both_versions = pytest.mark.parametrize("header", HEADERS.values(), ids=HEADERS)


@for_both_versions
@pytest.mark.parametrize("port", ["plain", "secure", "unified"])
async def test_a_client_port_names_the_header(header, port, tmp_path, nursery, caplog):
    caplog.set_level("INFO")
    tls = Authority(tmp_path).settings()
    server = await serve(
        nursery, client_port=0, secure_client_port=0, tls=tls, client_port_unification=port == "unified"
    )
    assert await talk(server.secure_port if port == "secure" else server.port, header + b"srvr") == b""
    assert any(REMEDY in str(vars(record)) for record in caplog.records)
    assert b"Mode: standalone" in await talk(server.port)


@for_both_versions
async def test_a_member_port_names_the_header(header):
    ours, theirs = trio.testing.memory_stream_pair()
    await theirs.send_all(header)
    with pytest.raises(PeerRejected, match=REMEDY):
        await accept_handshake(ours, Identity(1, None), Purpose.ELECTION, {2})
