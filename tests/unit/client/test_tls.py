"""The client over TLS, to coord's server with a TLS port in front of it."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import pytest
import trio

import coord
from coord import aio, blocking
from coord.client.connection.hosts import Address, Host
from coord.client.connection.tls import tls_opener
from coord.client.connection.transport import RECEIVE_BYTES, transport_of
from coord.security.tls_context import create_client_context, create_server_context
from coord.security.tls_settings import ClientAuth, TlsSettings
from coord.testing import embedded_server
from tests.support.certificates import Authority
from tests.support.servers import HOST
from tests.support.threaded_server import ThreadedServer
from tests.support.tls_servers import TlsFront, forward, tls_front
from tests.support.waiting import time_limit
from tests.unit.client.connection_failures import reason_of_no_connection


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    return Authority(tmp_path)


@pytest.fixture
async def plain() -> AsyncIterator[str]:
    """The address of coord's server, without TLS."""
    async with embedded_server() as server:
        yield server.connect_string


@pytest.mark.slow
async def test_reads_writes_and_watches(plain: str, authority: Authority) -> None:
    client = TlsSettings.from_files(ca=authority.file, cert=authority.issue(common_name="ann"))
    context = create_server_context(authority.server_settings())
    for tls in (client, create_client_context(client)):
        async with tls_front(plain, context) as hosts, coord.connect(hosts, tls=tls) as zk:
            with zk.watch() as watch:
                await zk.exists("/a", watch=watch)
                await zk.create("/a", bytes(900_000))
                assert (await watch.wait()).type is coord.EventType.CREATED
            assert len((await zk.get("/a"))[0]) == 900_000
            await zk.delete("/a")


@pytest.mark.slow
async def test_why_there_is_no_connection(
    plain: str, authority: Authority, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """One line says it, with the server's address."""
    anybody = ClientAuth.NONE
    expired = authority.issue(HOST, until=datetime(2020, 1, 1, tzinfo=UTC))
    knows = TlsSettings.from_files(ca=authority.file)
    foreign = TlsSettings.from_files(ca=authority.file, cert=Authority(tmp_path, "foreign").issue("eve"))
    cases = [
        (authority.server_settings(client_auth=anybody), True, "the server's certificate was rejected: "),
        (
            authority.server_settings("zk1.example.com", client_auth=anybody),
            knows,
            "the server's certificate was rejected: IP address mismatch",
        ),
        (
            TlsSettings(key_store=TlsSettings.from_files(cert=expired).key_store, client_auth=anybody),
            knows,
            "the server's certificate was rejected: certificate has expired",
        ),
        (authority.server_settings(), knows, "the server requires a client certificate that it trusts"),
        (
            authority.server_settings(protocols=("TLSv1.2",)),
            knows,
            "the server refused the TLS connection: handshake failure; it may require a client certificate",
        ),
        (authority.server_settings(), foreign, "the server requires a client certificate that it trusts"),
    ]
    for server, client, reason in cases:
        async with tls_front(plain, create_server_context(server)) as hosts:
            assert (await reason_of_no_connection(hosts, client, caplog)).startswith(reason)
    assert "TLS" in await reason_of_no_connection(plain, knows, caplog)


@asynccontextmanager
async def tls_connection(authority):
    """Yield the client's transport and the server's stream of one connection."""
    context = create_server_context(authority.server_settings(client_auth=ClientAuth.NONE))
    open_stream = tls_opener(TlsSettings.from_files(ca=authority.file))
    (listener,) = await trio.open_ssl_over_tcp_listeners(0, context, host=HOST, https_compatible=True)
    port = listener.transport_listener.socket.getsockname()[1]
    accepted = []

    async def accept():
        accepted.append(await listener.accept())
        await accepted[0].do_handshake()

    async with listener, trio.open_nursery() as nursery:
        nursery.start_soon(accept)
        stream = await open_stream(Address(Host(HOST, port), HOST))
    async with stream, accepted[0] as server:
        yield transport_of(stream), server


async def test_one_read_handles_all_records_that_have_arrived(authority):
    """Otherwise a program with a busy loop falls behind the server's replies, and loses its locks."""
    async with tls_connection(authority) as (transport, server):
        for _ in range(200):
            await server.send_all(b"x")
        await server.aclose()
        reads = [data async for data in reads_of(transport)]
    assert b"".join(reads) == b"x" * 200
    assert len(reads) < 20


async def reads_of(transport):
    while data := await transport.receive():
        yield data


@pytest.mark.trio(run=trio.run)  # the kernel can delay a large transfer
async def test_a_read_is_bounded_and_does_not_wait_for_a_blocked_send(authority):
    sent = bytes(range(256)) * 40_000  # more than the sockets' buffers hold
    async with tls_connection(authority) as (transport, server), trio.open_nursery() as nursery:
        transport.send(sent)
        nursery.start_soon(transport.drained)
        nursery.start_soon(server.send_all, sent)
        received = bytearray()
        with time_limit("the server's bytes"):
            while len(received) < len(sent):
                data = await transport.receive()
                assert 0 < len(data) <= RECEIVE_BYTES
                received += data
        nursery.cancel_scope.cancel()
    assert received == sent


class Ends(coord.Observer):
    def __init__(self) -> None:
        self.reasons: list[str] = []

    def disconnected(self, server: str, why: str) -> None:
        self.reasons.append(why)


async def test_why_a_connection_has_ended(plain: str, authority: Authority) -> None:
    """An empty reason would mean that the client was closed."""
    damaged, seen = trio.Event(), Ends()
    tls = TlsSettings.from_files(ca=authority.file)
    context = create_server_context(authority.server_settings(client_auth=ClientAuth.NONE))

    async def between(client: trio.SocketStream) -> None:
        async with await trio.open_tcp_stream(HOST, port) as server, trio.open_nursery() as both:
            both.start_soon(forward, client, server, both.cancel_scope)
            both.start_soon(forward, server, client, both.cancel_scope)
            if not damaged.is_set():
                await damaged.wait()
                await client.send_all(b"\x17\x03\x03\x00\x20" + bytes(32))

    async with tls_front(plain, context) as hosts, trio.open_nursery() as nursery:
        port = int(hosts.rpartition(":")[2])
        (listener,) = await nursery.start(partial(trio.serve_tcp, between, 0, host=HOST))
        address = f"{HOST}:{listener.socket.getsockname()[1]}"
        async with coord.connect(address, tls=tls, observer=seen) as zk:
            damaged.set()
            await zk.session.state.wait_value(coord.SessionState.SUSPENDED)
        nursery.cancel_scope.cancel()
    assert seen.reasons[0] == "TLS failed: a damaged record was received"


def test_an_expired_certificate_is_a_warning(authority: Authority, caplog: pytest.LogCaptureFixture) -> None:
    expired = authority.issue(until=datetime(2020, 5, 1, tzinfo=UTC))
    for file in (authority.issue(), expired):
        tls_opener(TlsSettings.from_files(ca=authority.file, cert=file))
    assert caplog.messages == [f"certificate expired: {expired}, on 2020-05-01 00:00 UTC"]


def test_files_that_cannot_be_used(tmp_path: Path) -> None:
    """Unusable files are reported before the client connects."""
    with pytest.raises(coord.ConfigError, match=r"none\.pem: cannot be read"):
        coord.connect("127.0.0.1:2181", tls=TlsSettings.from_files(ca=tmp_path / "none.pem"))
    with pytest.raises(TypeError, match=r"coord\.TlsSettings"):
        coord.connect("127.0.0.1:2181", tls="ca.pem")


@pytest.mark.slow
def test_threads_and_asyncio(authority: Authority) -> None:
    client = TlsSettings.from_files(ca=authority.file, cert=authority.issue(common_name="ann"))

    async def read(hosts: str) -> bytes:
        async with aio.connect(hosts, tls=client) as zk:
            data: bytes = (await zk.get("/a"))[0]
            return data

    with (
        ThreadedServer() as server,
        TlsFront(server.address, create_server_context(authority.server_settings())) as hosts,
    ):
        with blocking.connect(hosts, tls=client) as zk:
            zk.create("/a", b"x")
        assert asyncio.run(read(hosts)) == b"x"


# -- Apache ZooKeeper -----------------------------------------------------------------------------------
