"""Client sockets with several events in one loop iteration."""

from __future__ import annotations

import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
import trio

from coord import connect
from coord.config import Config
from coord.operating.hooks import server_with_hooks
from coord.replica.interfaces import ConnectionPhase
from coord.server.server import Server
from coord.wire.frames import FrameBuffer, pack_frame
from coord.wire.jute import Reader
from coord.wire.records import (
    AddWatchRequest,
    ConnectReply,
    ConnectRequest,
    CreateMode,
    CreateRequest,
    Op,
    PathWatchRequest,
    ReplyHeader,
    RequestHeader,
    Stat,
    decode_connect_reply,
)
from coord.zab.history import COUNTER_MAX
from coord.zab.leading import Leading
from tests.support.rawclient import OPEN
from tests.support.waiting import time_limit, until


@asynccontextmanager
async def a_server() -> AsyncIterator[Server]:
    config = Config(client_port=0, client_port_address="127.0.0.1", four_letter_whitelist=frozenset({"ruok"}))
    async with trio.open_nursery() as nursery:
        server: Server = await nursery.start(server_with_hooks(config).run)
        yield server
        nursery.cancel_scope.cancel()


def connect_request(session: ConnectReply | None = None) -> bytes:
    known = session or ConnectReply(0, 0, 0, bytes(16), False)
    return pack_frame(ConnectRequest(0, 0, 30_000, known.session_id, known.password, False).encode())


async def received(sock: socket.socket) -> bytes:
    with time_limit("the socket is readable"):
        await trio.lowlevel.wait_readable(sock)
        return sock.recv(1 << 16)


async def connected(server: Server) -> socket.socket:
    """Return a socket that the server has accepted. All data sent without an `await` arrives in one
    iteration."""
    before = len(server.replica.clients.connections)
    sock = socket.create_connection(("127.0.0.1", server.port))
    await until(lambda: len(server.replica.clients.connections) != before, interval=0)
    return sock


async def test_a_session_resumes_in_the_iteration_in_which_its_old_connection_ends() -> None:
    """The old connection is told to close, and is found closed before its empty outbox is flushed."""
    async with a_server() as server:
        old = await connected(server)
        old.sendall(connect_request())
        session = decode_connect_reply((await received(old))[4:])
        with await connected(server) as new:
            new.sendall(connect_request(session))
            old.close()
            assert decode_connect_reply((await received(new))[4:]).session_id == session.session_id
            with await connected(server) as third:
                third.sendall(b"ruok")
                assert await received(third) == b"imok", "the server lives on"


async def test_a_request_at_the_zxid_rollover_is_applied_once() -> None:
    """Without a disk, the new epoch begins within the same iteration."""
    async with a_server() as server:
        with await connected(server) as client:
            client.sendall(connect_request())
            await received(client)
            peer, replica = server.replica.peer, server.replica
            assert isinstance(peer.role, Leading)
            nearly = 1 << 32 | (COUNTER_MAX - 10)
            peer.role._last_zxid = peer.history.logged = peer.history.durable = replica.machine.zxid = nearly
            create = CreateRequest("/a-", b"", OPEN, CreateMode.PERSISTENT_SEQUENTIAL).encode()
            client.sendall(
                b"".join(pack_frame(RequestHeader(xid, Op.CREATE).encode(), create) for xid in (1, 2))
            )
            await received(client)
            assert len([path for path in replica.machine.tree.nodes if path.startswith("/a-")]) == 2
            assert replica.sessions.is_leader


@pytest.fixture
def small_outbox(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("coord.replica.clients.memory_guard.OUTBOX_BYTES_MAX", 10_000)
    monkeypatch.setattr("coord.replica.clients.connection.OUTBOX_BYTES_FATAL", 100_000)


def limit_send_buffers(server: Server) -> None:
    for connection in server.replica.clients.connections:
        connection.transport._socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 65_536)


@pytest.mark.usefixtures("small_outbox")
async def test_a_reply_that_is_larger_than_the_outbox_is_delivered() -> None:
    names = [f"{number:050000}" for number in range(20)]
    async with a_server() as server, connect(f"127.0.0.1:{server.port}") as zk:
        await zk.create("/queue")
        for name in names:
            await zk.create(f"/queue/{name}")
        limit_send_buffers(server)
        connections = list(server.replica.clients.connections)
        with time_limit("the list of children arrives"):
            assert sorted(await zk.children("/queue")) == names
        assert list(server.replica.clients.connections) == connections


@pytest.mark.parametrize("op", [Op.GET_CHILDREN, Op.GET_CHILDREN2])
async def test_a_long_list_is_encoded_as_it_is_read_and_keeps_its_place(op: Op) -> None:
    names = [f"\u00e9{number:0800}" for number in range(5000)]
    async with a_server() as server, connect(f"127.0.0.1:{server.port}") as zk:
        for first in range(0, len(names), 1000):
            async with zk.transaction() as transaction:
                for name in names[first : first + 1000]:
                    transaction.create(f"/{name}")
        with await connected(server) as slow:
            slow.send(connect_request())
            await until(lambda: len(server.replica.context.by_session) == 2, "the session opens")
            limit_send_buffers(server)
            connection = list(server.replica.clients.connections)[-1]
            listing = pack_frame(RequestHeader(1, op).encode(), PathWatchRequest("/", True).encode())
            slow.send(listing)
            await until(lambda: connection.memory_bytes > 50_000, "the socket is full")
            assert connection.memory_bytes < 500_000
            await zk.delete(f"/{names[-1]}")
            slow.send(pack_frame(RequestHeader(2, Op.CLOSE_SESSION).encode()))
            await until(lambda: connection.phase is ConnectionPhase.CLOSING, "the session ends")
            replies = FrameBuffer(1 << 30)
            while data := await received(slow):
                replies.receive(data)
    _, reply, event, closed = map(Reader, replies.frames())
    assert [ReplyHeader.decode(frame).xid for frame in (reply, event, closed)] == [1, -1, 2]
    assert sorted(reply.read_strings()) == ["zookeeper", *names]
    if op == Op.GET_CHILDREN2:
        assert Stat.read(reply).num_children == 5001
    reply.finish()


@pytest.mark.slow
@pytest.mark.usefixtures("small_outbox")
async def test_pings_are_received_while_events_wait_until_there_are_too_many() -> None:
    async with a_server() as server:
        with await connected(server) as deaf:
            (connection,) = server.replica.clients.connections
            deaf.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65_536)
            limit_send_buffers(server)
            watch = pack_frame(RequestHeader(1, Op.ADD_WATCH).encode(), AddWatchRequest("/", 1).encode())
            deaf.sendall(connect_request() + watch)
            await until(lambda: len(server.replica.watches) == 1, interval=0)
            ping, most_received = pack_frame(RequestHeader(-2, Op.PING).encode()), 0
            async with connect(f"127.0.0.1:{server.port}") as zk:
                with time_limit("the connection is closed"):
                    while not connection.close_reason:
                        most_received = max(most_received, len(connection._frames))
                        deaf.sendall(ping)
                        await zk.create("/" + "x" * 2000, sequential=True)
            assert most_received >= 2 * len(ping), "they wait for their replies behind the events"
            assert "OUTBOX_BYTES_FATAL" in connection.close_reason
