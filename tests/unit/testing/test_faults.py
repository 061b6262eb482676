"""A `Gate` holds back data and EOFs. `test_embedded` and `test_ensemble` test servers behind a gate."""

from __future__ import annotations

import os
import socket
import struct
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from coord.server.network.selector import SocketSelector
from coord.testing.faults import Gate, GatedSocket, GatedStream
from tests.unit.server.selector_doubles import CountingIoLayer, Listener


@asynccontextmanager
async def connection(gate: Gate) -> AsyncIterator[tuple[GatedStream, socket.socket]]:
    """Both ends of a connection; the first is behind the gate."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        stream = await trio.open_tcp_stream(*listener.getsockname())
        other, _ = listener.accept()
    with other:
        async with GatedStream(stream, gate) as gated:
            yield gated, other


async def test_data_held_back_by_a_gate_arrive_when_it_opens(autojump_clock: MockClock) -> None:
    gate = Gate()
    async with connection(gate) as (stream, other):
        gate.shut()
        other.sendall(b"late")
        with trio.move_on_after(10) as scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(stream.send_all, b"later")
                nursery.start_soon(stream.receive_some)
        assert scope.cancelled_caught
        other.setblocking(False)
        with pytest.raises(BlockingIOError):
            other.recv(1)
        gate.open()
        await stream.send_all(b"now")
        assert other.recv(10) == b"now"


@pytest.mark.parametrize("linger_seconds", [None, 0], ids=["closed", "reset"])
async def test_the_end_of_a_connection_is_held_back_too(
    autojump_clock: MockClock, linger_seconds: int | None
) -> None:
    gate = Gate()
    async with connection(gate) as (stream, other):
        if linger_seconds is not None:
            other.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, linger_seconds))
        heard = trio.Event()

        async def listen() -> None:
            try:
                assert await stream.receive_some() == b""
            except trio.BrokenResourceError:
                assert linger_seconds is not None
            heard.set()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(listen)
            await wait_all_tasks_blocked()
            gate.shut()
            other.close()
            await trio.sleep(10)
            assert not heard.is_set()
            gate.open()
            await heard.wait()


def test_a_socket_behind_a_shut_gate_neither_sends_nor_receives() -> None:
    """Not even if the server does not wait until it is ready."""
    gate, (here, there) = Gate(), socket.socketpair()
    there.setblocking(False)
    with SocketSelector(CountingIoLayer()) as sockets, there, GatedSocket(here, gate, sockets) as gated:  # type: ignore[arg-type]  # needs no replica
        there.send(b"early")
        gate.shut()
        with pytest.raises(BlockingIOError):
            gated.send(b"late")
        with pytest.raises(BlockingIOError):
            sockets.receive(gated)
        with pytest.raises(BlockingIOError):
            there.recv(10)
        gate.open()
        assert sockets.receive(gated) == b"early"
        gated.send(b"now")
        assert there.recv(10) == b"now"


@pytest.mark.posix("chooses a socket's number with dup2, which takes no sockets on Windows")
async def test_the_end_of_a_socket_is_held_back_but_not_the_next_one_with_its_number(
    autojump_clock: MockClock,
) -> None:
    gate, (here, there), (near, far) = Gate(), socket.socketpair(), socket.socketpair()
    with SocketSelector(CountingIoLayer(), linger_seconds=0) as sockets, there, near, far:  # type: ignore[arg-type]  # needs no replica
        gated = GatedSocket(here, gate, sockets)
        gate.shut()
        number = gated.fileno()
        gated.close()
        with socket.socket(fileno=os.dup2(near.fileno(), number)) as later:
            listener = Listener(sockets, later)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(sockets.run)
                far.send(b"hello")
                await trio.sleep(1)
                nursery.cancel_scope.cancel()
        assert [data for _, data in listener.heard] == [b"hello"]
        there.setblocking(False)
        with pytest.raises(BlockingIOError):
            there.recv(1)
        gate.open()
        assert there.recv(1) == b""
