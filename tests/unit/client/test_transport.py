"""Transports: bytes that cannot be sent immediately stay in order, and errors are raised where the caller
waits."""

from __future__ import annotations

import socket
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager

import pytest
import trio
import trio.testing

from coord.client.connection.transport import Transport, transport_of
from tests.unit.client.connected_sockets import plain

SENDS_TO_FILL_SOCKET = 2 if sys.platform == "win32" else 1
"""Windows accepts a whole message of any size if the socket's buffer is not full yet."""


@asynccontextmanager
async def in_memory() -> AsyncIterator[tuple[Transport, trio.abc.Stream]]:
    near, far = trio.testing.memory_stream_pair()
    transport = transport_of(near)
    try:
        yield transport, far
    finally:
        await transport.close()


both = pytest.mark.parametrize("opened", [plain, in_memory])
Opened = Callable[[], AbstractAsyncContextManager[tuple[Transport, trio.abc.Stream]]]


async def everything(far: trio.abc.Stream, count: int) -> bytes:
    data = bytearray()
    while len(data) < count:
        data += await far.receive_some(65536)
    return bytes(data)


@both
async def test_bytes_are_sent_and_received(opened: Opened) -> None:
    async with opened() as (transport, far):
        transport.send(b"one ")
        transport.send(b"two")
        await transport.drained()
        assert not transport.has_unsent
        assert await everything(far, 7) == b"one two"
        await far.send_all(b"three")
        assert await transport.receive() == b"three"
        await far.aclose()
        assert await transport.receive() == b""


async def test_small_sends_do_not_wait() -> None:
    async with plain() as (transport, far):
        assert transport.sends_immediately
        transport.send(b"now")
        assert not transport.has_unsent
        assert await far.receive_some() == b"now"


@pytest.mark.slow
async def test_unsent_bytes_stay_in_order() -> None:
    pieces = [bytes([number]) * 1_000_000 for number in range(20)]
    async with plain() as (transport, far), trio.open_nursery() as nursery:
        for piece in pieces:
            transport.send(piece)
        assert transport.has_unsent
        nursery.start_soon(transport.drained)
        await trio.testing.wait_all_tasks_blocked()
        assert transport.has_unsent
        assert await everything(far, 20_000_000) == b"".join(pieces)
    assert not transport.has_unsent


async def test_a_broken_connection_raises_where_the_caller_waits() -> None:
    async with plain() as (transport, far):
        assert isinstance(far, trio.SocketStream)
        far.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, b"\1\0\0\0\0\0\0\0")
        await far.aclose()  # a reset
        with pytest.raises(ConnectionResetError):
            await transport.receive()
        transport.send(b"into the void")
        assert transport.has_unsent
        with pytest.raises(OSError, match=r"pipe|reset"):
            await transport.drained()


@both
async def test_receiving_can_be_cancelled(opened: Opened) -> None:
    async with opened() as (transport, far):
        with trio.move_on_after(0) as scope:
            await transport.receive()
        assert scope.cancelled_caught
        await far.send_all(b"later")
        assert await transport.receive() == b"later"


async def test_closing_ends_the_waiting() -> None:
    async with plain() as (transport, _), trio.open_nursery() as nursery:

        async def wait() -> None:
            with pytest.raises(trio.ClosedResourceError):
                await transport.receive()

        nursery.start_soon(wait)
        await trio.testing.wait_all_tasks_blocked()
        await transport.close()


@both
async def test_other_threads_cannot_send_unless_this_is_allowed(opened: Opened) -> None:
    async with opened() as (transport, _):
        assert not transport.send_from_thread(b"no", int)


async def test_only_a_plain_connection_can_be_shared() -> None:
    async with in_memory() as (transport, _):
        assert not transport.allow_direct_io()
        assert not transport.send_from_thread(b"no", int)


async def test_other_threads_do_not_send_into_the_middle_of_a_message() -> None:
    piece = b"<" + bytes(5_000_000) + b">"
    async with plain() as (transport, far):
        assert transport.allow_direct_io()
        assert transport.send_from_thread(b"first", int)
        for _ in range(SENDS_TO_FILL_SOCKET):
            transport.send(piece)
        assert transport.has_unsent
        assert not transport.send_from_thread(b"no", int)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(transport.drained)
            expected = b"first" + piece * SENDS_TO_FILL_SOCKET
            assert await everything(far, len(expected)) == expected
        assert transport.send_from_thread(b"last", int)
        assert await everything(far, 4) == b"last"


@pytest.mark.slow
async def test_messages_of_two_threads_are_not_interleaved() -> None:
    messages, small = 200, b"[small]"
    large = b"<" + b"." * 100_000 + b">"

    def send_small() -> int:
        return sum(transport.send_from_thread(small, int) for _ in range(20 * messages))

    async def send_large() -> None:
        for _ in range(messages):
            transport.send(large)
            await transport.drained()
            await trio.lowlevel.checkpoint()

    async with plain() as (transport, far):
        assert transport.allow_direct_io()
        received = bytearray()

        async def read() -> None:
            while data := await far.receive_some(1_000_000):
                received.extend(data)

        async with trio.open_nursery() as reading:
            reading.start_soon(read)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(send_large)
                count = await trio.to_thread.run_sync(send_small)
            await transport.close()
        assert received.count(large) == messages
        assert bytes(received).replace(large, b"") == small * count


async def test_a_paused_direct_send_is_neither_registered_nor_sent() -> None:
    registered: list[None] = []
    async with plain() as (transport, far):
        transport.allow_direct_io()
        transport.set_direct_sends_paused(True)
        assert not transport.send_from_thread(b"paused", lambda: registered.append(None))
        assert not registered
        transport.set_direct_sends_paused(False)
        assert transport.send_from_thread(b"sent", lambda: registered.append(None))
        assert registered
        assert await far.receive_some() == b"sent"
