"""A complete in-process server: startup and shutdown, many clients, and misbehaving clients."""

from __future__ import annotations

import dataclasses
import errno
import os
import socket
import struct
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from itertools import pairwise
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

import coord
from coord.config import Config
from coord.limits import BATCH_REQUESTS_MAX, CONNECTION_SHARE
from coord.server.server import BATCHES_PER_ITERATION, Server
from coord.storage.files import DirectoryInUse
from coord.testing import embedded_server
from tests.support.waiting import time_limit, until

HELLO = struct.pack(">iiqiqi16sb", 45, 0, 0, 30000, 0, 16, bytes(16), 0)


async def test_it_serves_without_having_waited_for_anything(autojump_clock: MockClock) -> None:
    began = trio.current_time()
    async with embedded_server() as server:
        assert server.port
        assert trio.current_time() == began


async def test_data_and_sessions_survive_a_restart_on_disk(tmp_path: Path) -> None:
    async with embedded_server(data_dir=tmp_path) as server, coord.connect(server.connect_string) as zk:
        await zk.create("/kept", b"data")
        await zk.create("/mine", b"", ephemeral=True)
        session = zk.session.id
        await server.stop()
        await server.start()
        data, _ = await zk.get("/kept")
        stat = await zk.exists("/mine")
        assert data == b"data"
        assert stat is not None
        assert stat.ephemeral_owner == zk.session.id == session


async def test_only_one_server_uses_a_directory(tmp_path: Path) -> None:
    async with embedded_server(data_dir=tmp_path):
        with pytest.raises(DirectoryInUse, match="in use"):
            async with embedded_server(data_dir=tmp_path):
                pass


async def test_exceptions_of_the_block_pass_through_unchanged() -> None:
    with pytest.raises(KeyError, match="mine"):
        async with embedded_server():
            raise KeyError("mine")


async def test_a_port_in_use_raises_an_error() -> None:
    async with embedded_server() as server:
        with pytest.raises(OSError, check=lambda error: error.errno == errno.EADDRINUSE):
            async with embedded_server(port=server.port):
                pass


@asynccontextmanager
async def a_server() -> AsyncIterator[int]:
    config = Config(client_port=0, client_port_address="127.0.0.1", max_client_cnxns=0)
    async with trio.open_nursery() as nursery:
        server: Server = await nursery.start(Server(config).run)
        yield server.port
        nursery.cancel_scope.cancel()


async def test_a_client_is_served() -> None:
    async with a_server() as port, coord.connect(f"127.0.0.1:{port}") as zk:
        await zk.create("/a", bytes(900_000))
        with zk.watch() as watch:
            data, _ = await zk.get("/a", watch=watch)
            assert len(data) == 900_000
            await zk.set("/a", b"new")
            event = await watch.wait()
            assert event.path == "/a"
        async with trio.open_nursery() as nursery:
            for number in range(200):
                nursery.start_soon(zk.create, f"/a/{number}")
        assert len(await zk.children("/a")) == 200


async def test_requests_beyond_the_budget_of_one_iteration_are_served_later() -> None:
    requests = 3 * CONNECTION_SHARE + 1
    async with a_server() as port:
        stream = await trio.open_tcp_stream("127.0.0.1", port)
        async with stream:
            await stream.send_all(HELLO + struct.pack(">iii", 8, -2, 11) * requests)
            expected, received = 41 + 20 * requests, 0
            with time_limit("all replies arrive"):
                while received < expected:
                    received += len(await stream.receive_some())
            assert received == expected


@pytest.mark.slow
async def test_other_clients_are_served_before_a_large_backlog_is_written(tmp_path: Path) -> None:
    clients = 6 * BATCHES_PER_ITERATION * BATCH_REQUESTS_MAX // CONNECTION_SHARE
    writes = struct.pack(">iiii2sii", 22, 1, 5, 2, b"/a", 0, -1) * CONNECTION_SHARE
    config = Config(client_port=0, client_port_address="127.0.0.1", data_dir=tmp_path, max_client_cnxns=0)
    async with trio.open_nursery() as nursery:
        server: Server = await nursery.start(Server(config).run)
        socks = [socket.create_connection(("127.0.0.1", server.port)) for _ in range(clients)]
        for sock in socks:
            sock.sendall(HELLO)
        await until(lambda: len(server.replica.machine.sessions.timeouts) >= clients, interval=0)
        for sock in socks:
            sock.sendall(writes)
        zxids = [server.replica.machine.zxid]
        while zxids[-1] < zxids[0] + clients * CONNECTION_SHARE:
            await trio.lowlevel.checkpoint()
            zxids.append(server.replica.machine.zxid)
        steps = [after - before for before, after in pairwise(zxids)]
        # Four things begin a turn: the sockets, what was left by the last one, the disk, and the clock.
        assert max(steps) <= 4 * BATCHES_PER_ITERATION * BATCH_REQUESTS_MAX, [step for step in steps if step]
        for sock in socks:
            sock.close()
        nursery.cancel_scope.cancel()


async def test_a_client_that_is_gone_before_it_is_served_ends_nothing() -> None:
    async with a_server() as port:
        for _ in range(20):
            hasty = socket.create_connection(("127.0.0.1", port))
            hasty.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            hasty.close()  # with a reset, before the server has had its turn
        async with coord.connect(f"127.0.0.1:{port}") as zk:
            assert await zk.exists("/")


@pytest.mark.slow
async def test_a_client_that_reads_nothing_does_not_delay_others() -> None:
    """Its replies accumulate up to a limit, and then backpressure stops reading its requests."""
    async with a_server() as port, coord.connect(f"127.0.0.1:{port}") as zk:
        await zk.create("/big", bytes(1_000_000))
        deaf = await trio.open_tcp_stream("127.0.0.1", port)
        await deaf.send_all(HELLO)
        await deaf.receive_some(41)
        get = struct.pack(">iiii4s?", 17, 1, 4, 4, b"/big", False)
        await send_until_it_stops_reading(deaf.socket, get * 1000, zk)
        await zk.set("/big", b"small")
        await deaf.aclose()


async def send_until_it_stops_reading(sock: trio.socket.SocketType, data: bytes, zk: coord.Client) -> None:
    """Send until the server has read nothing for a hundred iterations."""
    left, refused = data, 0
    while refused < 100:
        try:
            left = left[os.write(sock.fileno(), left) :] or data
            refused = 0
        except BlockingIOError:
            refused += 1
            await zk.exists("/")


@pytest.mark.slow
async def test_a_thousand_connections() -> None:
    async with a_server() as port:
        socks = [socket.create_connection(("127.0.0.1", port)) for _ in range(1000)]
        try:
            for sock in socks:
                sock.sendall(HELLO)
            streams = [trio.socket.from_stdlib_socket(sock) for sock in socks]
            for stream in streams:
                reply = await stream.recv(41)
                assert struct.unpack_from(">i", reply, 8)[0] > 0
        finally:
            for sock in socks:
                sock.close()


async def test_garbage_and_silence_do_not_harm_other_clients() -> None:
    async with a_server() as port, coord.connect(f"127.0.0.1:{port}") as zk:
        silent = await trio.open_tcp_stream("127.0.0.1", port)
        for garbage in (b"\x7f\xff\xff\xff", b"\0\0\0\4abcd", b"GET / HTTP/1.1\r\n\r\n", HELLO + b"\xff" * 9):
            stream = await trio.open_tcp_stream("127.0.0.1", port)
            await stream.send_all(garbage)
            async with stream:
                with time_limit("the server closes the connection"):
                    try:
                        while await stream.receive_some():
                            pass
                    except trio.BrokenResourceError:
                        pass  # closed with bytes unread is a reset
        await zk.create("/well")
        await silent.aclose()


async def test_settings_reach_the_server() -> None:
    async with embedded_server(max_session_timeout_ms=700) as server:
        assert dataclasses.asdict(server.config)["max_session_timeout_ms"] == 700
        async with coord.connect(server.connect_string, timeout=30) as zk:
            assert zk.session.timeout == pytest.approx(0.7)


# -- the end ----------------------------------------------------------------------------------------------


@pytest.mark.slow
async def test_no_write_fails_during_an_orderly_restart(tmp_path: Path) -> None:
    numbers: list[int] = []

    async def count(zk: coord.Client) -> None:
        while True:
            numbers.append(int((await zk.create("/n/", sequential=True)).removeprefix("/n/")))

    async def write(port: int) -> None:
        async with coord.connect(f"127.0.0.1:{port}") as zk, trio.open_nursery() as nursery:
            await zk.create("/n")
            for _ in range(20):
                nursery.start_soon(count, zk)

    config = Config(client_port=0, client_port_address="127.0.0.1", data_dir=tmp_path, tick_time_ms=200)
    with time_limit("the writers continue after each restart"):
        async with trio.open_nursery() as writers:
            for start in range(4):
                async with trio.open_nursery() as running:
                    server: Server = await running.start(Server(config).run)
                    if start == 0:
                        config = dataclasses.replace(config, client_port=server.port)
                        writers.start_soon(write, server.port)
                    before = len(numbers)
                    await until(lambda goal=before + 300: len(numbers) >= goal, interval=0.001)
                    if start == 3:
                        writers.cancel_scope.cancel()
                    else:
                        await server.drain()
                    running.cancel_scope.cancel()
    assert len(numbers) == len(set(numbers))
    assert set(range(1200)) <= set(numbers)
