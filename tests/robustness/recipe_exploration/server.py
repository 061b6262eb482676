"""An in-memory server and network, which holds each request until a schedule selects it.

The server and the clients are the production code, with simulated sockets, disk and clock. Each client has
one connection. Replies arrive at once, because no other client could observe a delay.
"""

from __future__ import annotations

import struct
from collections import deque
from typing import Final

import trio

from coord import Client
from coord.client.client import client_with_opener
from coord.client.connection.hosts import Address, Host
from coord.wire.frames import FrameBuffer, pack_frame
from coord.zab.configuration import Configuration, Majority
from coord.zab.interfaces import Link
from tests.robustness.exploration.member import CLOSED, OPENED
from tests.robustness.exploration.replica_member import NOW_MS, ReplicaMember
from tests.robustness.recipe_exploration.schedules import Schedule

NO_REPLY: Final = "the reply is lost"
NO_REQUEST: Final = "the request is lost"
NO_SESSION: Final = "the reply and the session are lost"

FIRST_CLIENT: Final = 101
HANDSHAKE: Final = 0
EXPIRY_TICK_SECONDS: Final = 1.0
AWAY_SECONDS: Final = 25.0
"""Longer than the session timeout."""


class MemoryServer(ReplicaMember):
    """An ensemble of one member, whose disk writes complete at once."""

    def __init__(self) -> None:
        super().__init__(1, Configuration(Majority([1]), frozenset()))
        self.upgrade()
        self.lead()

    def _collect_output(self) -> None:
        elapsed_ms = int(trio.current_time() * 1000)
        self.replica.context.set_time(1 + elapsed_ms, NOW_MS + elapsed_ms)
        self.replica.scheduler.begin_iteration()
        super()._collect_output()
        if self.writes is not None:
            self.written()

    def expiry_tick(self) -> None:
        self.replica.expiry_tick()
        self._collect_output()


class ClientStream(trio.abc.Stream):
    """One connection of a client."""

    def __init__(self, network: ScheduledNetwork, link: Link) -> None:
        self._network = network
        self.link = link
        self._frames = FrameBuffer(1 << 20)
        self.pending: deque[bytes] = deque()
        """The requests that have not reached the server yet."""
        self.is_open = False
        """Whether the handshake has reached the server."""
        self._inbox = b""
        self._closed = False
        self._readable = trio.Event()

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        if self._closed:
            raise trio.BrokenResourceError
        self._frames.receive(bytes(data))
        self.pending += self._frames.frames()
        self._network.pending.set()

    async def wait_send_all_might_not_block(self) -> None:
        pass

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        while not self._inbox and not self._closed:
            self._readable = trio.Event()
            await self._readable.wait()
        data, self._inbox = self._inbox, b""
        return data

    async def aclose(self) -> None:
        self._network.close(self)
        await trio.lowlevel.checkpoint()

    def receive(self, data: bytes) -> None:
        self._inbox += data
        self._readable.set()

    def close(self) -> None:
        """Close the stream. The client notices after it has read the buffered data."""
        self._closed = True
        self._readable.set()


class ScheduledNetwork:
    """The connections of all clients."""

    def __init__(self, clients: int, server: MemoryServer) -> None:
        self.server = server
        self.streams: dict[int, ClientStream] = {}
        self.numbers = dict.fromkeys(range(FIRST_CLIENT, FIRST_CLIENT + clients), 0)
        self.away_until = dict.fromkeys(self.numbers, 0.0)
        self.pending = trio.Event()
        self.schedule: Schedule | None = None
        """The schedule that chooses the next request, or None while the order does not matter."""

    def client(self, client_id: int) -> Client:
        async def open_stream(address: Address, on_answer: object) -> ClientStream:
            await trio.sleep_until(self.away_until[client_id])
            self.numbers[client_id] += 1
            stream = self.streams[client_id] = ClientStream(self, Link(client_id, self.numbers[client_id]))
            self._send_to_server(stream, OPENED)
            return stream

        client = client_with_opener(open_stream, [Host("127.0.0.1", 1)], start_timeout=60)
        client._connector._addresses._random.seed(client_id)
        return client

    @property
    def ephemerals(self) -> list[str]:
        """The paths of all ephemeral znodes."""
        machine = self.server.replica.machine
        return [path for path, node in machine.tree.nodes.items() if node.owner in machine.sessions.timeouts]

    # -- pending requests -------------------------------------------------------------------------------

    @property
    def waiting(self) -> list[int]:
        """The ids of the clients that have a pending request."""
        return [client_id for client_id, stream in sorted(self.streams.items()) if stream.pending]

    def op(self, client_id: int) -> int:
        """Return the opcode of the client's next request, or `HANDSHAKE` on a new connection."""
        stream = self.streams[client_id]
        return int(struct.unpack_from(">i", stream.pending[0], 4)[0]) if stream.is_open else HANDSHAKE

    def deliver(self, client_id: int, fault: str = "") -> None:
        """Deliver the client's next request and its reply. A fault drops one of them, and the connection."""
        stream = self.streams[client_id]
        request, stream.is_open = stream.pending.popleft(), True
        if fault:
            stream.close()  # the client receives nothing more
        if fault != NO_REQUEST:
            self._send_to_server(stream, pack_frame(request))
        if fault:
            self.close(stream)
        if fault == NO_SESSION:
            self.away_until[client_id] = trio.current_time() + AWAY_SECONDS

    def close(self, stream: ClientStream) -> None:
        stream.close()
        if self.streams.get(stream.link.member) is stream:
            del self.streams[stream.link.member]
            self._send_to_server(stream, CLOSED)

    def expiry_tick(self) -> None:
        self.server.expiry_tick()
        self._deliver_replies()

    def _send_to_server(self, stream: ClientStream, item: str | bytes) -> None:
        link = stream.link
        if item != CLOSED or link in self.server.transports:
            self.server.deliver(link.member, link.number, item)
        self._deliver_replies()

    def _deliver_replies(self) -> None:
        sent, self.server.sent = self.server.sent, []
        for link, item in sent:
            stream = self.streams.get(link.member)
            if stream is None or stream.link != link or stream._closed:
                continue
            if item == CLOSED:
                self.close(stream)
            else:
                assert isinstance(item, bytes)
                stream.receive(item)
