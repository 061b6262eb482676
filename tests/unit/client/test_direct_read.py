"""Direct reads: a caller reads its own reply from the socket while the trio thread sleeps."""

from __future__ import annotations

import sys
import threading
from collections.abc import Iterator

import pytest
import trio
import trio.testing

from coord.bridge.fast_path import DirectReader
from tests.unit.client.connected_sockets import shared

pytestmark = [
    pytest.mark.skipif(sys.platform != "linux", reason="direct reads need epoll, which only Linux has"),
]

PIECES = 5_000


@pytest.fixture
def frequent_switches() -> Iterator[None]:
    """Make Python switch threads as often as it can."""
    before = sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    yield
    sys.setswitchinterval(before)


async def test_only_the_owner_of_the_socket_reads() -> None:
    reader = DirectReader()
    async with shared() as (ownership, _, far, received):
        assert ownership.transfer_to("a", reader)
        assert not ownership.transfer_to("b", reader)
        await far.send_all(b"one two three")
        assert reader.epoll.poll(1)
        assert ownership.peek() == b"one two three"
        assert not ownership.finish_read("b", 3)
        assert ownership.finish_read("a", 3)
        assert not ownership.finish_read("a", 3)
        assert not reader.epoll.poll(0)
        await trio.testing.wait_all_tasks_blocked()
        assert received == [b" two three"]


async def test_a_request_of_the_trio_thread_ends_a_direct_read() -> None:
    async with shared() as (ownership, transport, far, received):
        assert ownership.transfer_to("a", DirectReader())
        transport.send(b"ping")
        await far.send_all(b"pong")
        assert not ownership.finish_read("a", 4)
        await trio.testing.wait_all_tasks_blocked()
        assert received == [b"pong"]


async def test_closing_ends_a_direct_read() -> None:
    async with shared() as (ownership, transport, _, _):
        assert ownership.transfer_to("a", DirectReader())
        await transport.close()
        assert not ownership.finish_read("a", 0)
        assert not ownership.transfer_to("a", DirectReader())
        assert ownership.peek() == b""


async def test_the_trio_thread_does_not_read_after_losing_the_socket() -> None:
    """The trio thread woke up for the data, but lost the socket before its task ran."""
    bytes_read, reader = 0, DirectReader()
    async with shared() as (ownership, _, far, _):
        while bytes_read < 10:
            await far.send_all(b".")  # then trio runs the two tasks in any order
            if ownership.transfer_to("a", reader):
                arrived = ownership.peek()
                await trio.lowlevel.checkpoint()
                await trio.lowlevel.checkpoint()
                assert ownership.peek() == arrived
                assert ownership.finish_read("a", len(arrived))
                bytes_read += len(arrived)
            await trio.testing.wait_all_tasks_blocked()


async def test_an_error_of_the_connection_is_left_to_the_trio_thread() -> None:
    async with shared() as (ownership, _, far, received):
        assert ownership.transfer_to("a", DirectReader())
        assert not ownership.finish_read("a", 1)  # there is nothing
        await far.send_all(b"later")
        await trio.testing.wait_all_tasks_blocked()
        assert received == [b"later"]


@pytest.mark.slow
async def test_each_byte_is_received_once_while_the_owner_changes(frequent_switches: None) -> None:
    """The trio thread reclaims the socket at any moment: before, during and after the caller's read."""
    read_by_caller: list[bytes] = []
    reader = DirectReader()
    finished = threading.Event()
    async with shared() as (ownership, _, far, read_by_trio):

        def read_directly() -> None:
            while not finished.is_set():
                if ownership.transfer_to("a", reader):
                    reader.epoll.poll(0.001)
                    data = ownership.peek()
                    if ownership.finish_read("a", len(data)):
                        read_by_caller.append(data)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.to_thread.run_sync, read_directly)
            for number in range(PIECES):
                await far.send_all(number.to_bytes(4, "big"))
                if number % 3 == 0:
                    ownership.reclaim()
            finished.set()
        await trio.testing.wait_all_tasks_blocked()
    numbers = [
        data[at : at + 4]
        for part in (read_by_trio, read_by_caller)
        for data in part
        for at in range(0, len(data), 4)
    ]
    assert sorted(numbers) == [number.to_bytes(4, "big") for number in range(PIECES)]
    assert read_by_trio
    assert read_by_caller
