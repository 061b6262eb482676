"""The selector's input loop with several events in one turn."""

from __future__ import annotations

import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
import trio

from coord.config import Config
from coord.operating.instruments import equipped
from coord.server.server import Server
from coord.wire.frames import pack_frame
from coord.wire.records import (
    ConnectReply,
    ConnectRequest,
    CreateMode,
    CreateRequest,
    Op,
    RequestHeader,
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
        server: Server = await nursery.start(equipped(config).run)
        yield server
        nursery.cancel_scope.cancel()


def greeting(session: ConnectReply | None = None) -> bytes:
    known = session or ConnectReply(0, 0, 0, bytes(16), False)
    return pack_frame(ConnectRequest(0, 0, 30_000, known.session_id, known.password, False).encode())


async def received(sock: socket.socket) -> bytes:
    with time_limit("the socket is readable"):
        await trio.lowlevel.wait_readable(sock)
        return sock.recv(1 << 16)


async def connected(server: Server) -> socket.socket:
    """A socket that the server has accepted. Everything that is sent on it without an `await` arrives in one
    turn."""
    before = len(server.replica.clients.connections)
    sock = socket.create_connection(("127.0.0.1", server.port))
    await until(lambda: len(server.replica.clients.connections) != before, interval=0)
    return sock


@pytest.mark.trio
async def test_a_session_resumes_in_the_turn_in_which_its_old_connection_ends() -> None:
    """The old connection is told to close, and is found closed before its empty outbox is flushed."""
    async with a_server() as server:
        old = await connected(server)
        old.sendall(greeting())
        session = decode_connect_reply((await received(old))[4:])
        with await connected(server) as new:
            new.sendall(greeting(session))
            old.close()
            assert decode_connect_reply((await received(new))[4:]).session_id == session.session_id
            with await connected(server) as third:
                third.sendall(b"ruok")
                assert await received(third) == b"imok", "the server lives on"


@pytest.mark.trio
async def test_what_is_asked_for_when_the_zxids_end_is_done_once() -> None:
    """Without a disk, the new epoch begins within the turn."""
    async with a_server() as server:
        with await connected(server) as client:
            client.sendall(greeting())
            await received(client)
            peer, replica = server.replica.peer, server.replica
            assert isinstance(peer.role, Leading)
            nearly = 1 << 32 | (COUNTER_MAX - 10)
            peer.role._last_zxid = peer.history.logged = peer.history.durable = replica.machine.zxid = nearly
            create = CreateRequest("/a-", b"", OPEN, CreateMode.PERSISTENT_SEQUENTIAL).encode()
            client.sendall(
                b"".join(pack_frame(RequestHeader(one, Op.CREATE).encode(), create) for one in (1, 2))
            )
            await received(client)
            assert len([path for path in replica.machine.tree.nodes if path.startswith("/a-")]) == 2
            assert replica.sessions.leads
