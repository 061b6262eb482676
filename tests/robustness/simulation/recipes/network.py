"""The clients' connections to an embedded ensemble. A client can be moved to any member after any frame.

The seed, and not the client's list of hosts, decides which member a connection reaches. It prefers members
that lag, because those can show a client an older state.

A client with a preferred server is the exception: each of its hosts is one member. Its preferred member
refuses most handshakes, so that the client often has to return there with a voluntary move.
"""

from __future__ import annotations

import struct
from collections import Counter, defaultdict, deque
from collections.abc import Callable
from random import Random
from typing import Final

import trio
from trio_util import AsyncValue

from coord import Client, SessionHandle
from coord.client.connection.connector import Connector
from coord.client.connection.host_provider import HostProvider
from coord.client.connection.hosts import Address, Host
from coord.client.connection.session_guard import LiveSession
from coord.client.protocol.requests import Chroot
from coord.client.protocol.session import Session
from coord.limits import REPLY_FRAME_BYTES_MAX
from coord.testing import EmbeddedEnsemble, EmbeddedMember
from coord.wire.frames import FrameBuffer, pack_frame
from coord.wire.records import WRITES, Op, Xid

SESSION_SECONDS: Final = 10.0
CONNECT_SECONDS: Final = 1.0
LATENCY_SECONDS_MAX: Final = 0.01
SLOW_PIECE_BYTES: Final = 4
SLOW_PIECE_SECONDS: Final = 1.0
"""This is less than a client waits for a silent server."""
HOSTS: Final = [Host("127.0.0.1", port) for port in (1, 2, 3)]
"""Placeholders. No connection is opened to them."""
REFUSAL_PROBABILITY: Final = 0.8
"""How often a preferred member refuses a handshake."""
MOVE_REFUSAL_PROBABILITY: Final = 0.2
"""The same during a voluntary move."""

_REPLY_HEADER: Final = struct.Struct(">iqi")


class ClientNetwork:
    """Creates clients, and decides the fate of their connections."""

    read_only = False
    """Whether the clients accept a member without a quorum."""

    def __init__(
        self, ensemble: EmbeddedEnsemble, random: Random, note: Callable[[str], None], counts: Counter[str]
    ) -> None:
        self.ensemble = ensemble
        self.random = random
        self.note = note
        self.faults = counts
        self.messages: Counter[str] = Counter()
        self.lagging: set[int] = set()
        """The ids of the members that currently apply no commits."""
        self.cut_off: set[str] = set()
        """The names of the clients whose traffic is dropped."""
        self.slow: set[str] = set()
        """The names of the clients that receive their replies in small pieces, with pauses."""
        self.stopped: set[str] = set()
        """The names of the clients that a scenario has frozen or crashed. Their traffic is also dropped."""
        self.after_transaction: dict[str, Callable[[Connection], None]] = {}
        """For the name of a client, a function that is called once when it has sent its next transaction."""
        self.names: list[str] = []
        self.newest_holder = AsyncValue("")
        """The name of the client that has received a grant most recently."""
        self.events_have_zxids = True
        """If false, the zxids are removed from events, as by Apache ZooKeeper before 3.9."""
        self.move_after_event = 0.0
        """The probability that a connection breaks after an event."""
        self.move_after_other = 0.0
        """The same after a reply or a request."""
        self.voluntary_moves = 0
        """How often a client has left a working connection and reached its preferred member."""
        self.abandoned_writes: list[str] = []
        """The writes that had no reply when their client began a voluntary move. There must be none."""

    def client(self, name: str, session: SessionHandle | None = None, prefer: Host | None = None) -> Client:
        async def open_stream(address: Address) -> Connection:
            member = self.ensemble.members[HOSTS.index(address.host)] if prefer else self.choose_member()
            self.note(f"{name} connects to member {member.id}")
            stream = await trio.open_tcp_stream(member.host, member.port)
            return Connection(self, name, stream, connector.session, is_preferred=address.host == prefer)

        if name not in self.names:
            self.names.append(name)
        core = Session(SESSION_SECONDS, read_only=self.read_only, handle=session)
        addresses = HostProvider(HOSTS, Random(self.random.random()), [prefer] if prefer else [])
        addresses.accepts_read_only = self.read_only
        connector = Connector(core, addresses, connect_timeout=CONNECT_SECONDS, open_stream=open_stream)
        return Client(connector, core, Chroot(""))

    def choose_member(self) -> EmbeddedMember:
        members = self.ensemble.members
        weights = [4 if member.id in self.lagging else 1 for member in members]
        return self.random.choices(members, weights)[0]


class Connection(trio.abc.Stream):
    """One connection of a client. It delivers one frame at a time, and may break after each."""

    def __init__(
        self,
        network: ClientNetwork,
        name: str,
        stream: trio.SocketStream,
        session: LiveSession,
        *,
        is_preferred: bool,
    ) -> None:
        self._network = network
        self._name = name
        self._stream = stream
        self._session = session
        self._is_preferred = is_preferred
        self._unanswered_writes: set[int] = set()
        self._requests = FrameBuffer(REPLY_FRAME_BYTES_MAX)
        self._replies = FrameBuffer(REPLY_FRAME_BYTES_MAX)
        self._undelivered: deque[bytes] = deque()
        self._rest = b""  # of the frame that is being delivered
        self._sent_at: defaultdict[int, deque[float]] = defaultdict(deque)  # unanswered requests, by xid
        self._acknowledged_at = trio.current_time()  # when the newest answered request was sent
        self._has_sent = False
        self._has_received = False
        self._is_broken = False
        self._loses_frames = False
        self._receiving = trio.CancelScope()

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        if not self._has_sent:  # a handshake or a four-letter word
            self._has_sent = True
            if self._is_preferred and data[0] == 0:
                probability = MOVE_REFUSAL_PROBABILITY if self._session.is_moving else REFUSAL_PROBABILITY
                self._break_by_chance("refusal by a preferred member", probability)
            await self._forward(bytes(data))
            return
        self._requests.receive(bytes(data))
        for frame in list(self._requests.frames()):
            xid, op = struct.unpack_from(">ii", frame)
            self._network.messages[Op(op).name] += 1
            self._network.note(f"{self._name} sends {Op(op).name} (xid {xid}) {frame[8:120]!r}")
            self._sent_at[xid].append(trio.current_time())
            if op in WRITES:
                self._unanswered_writes.add(xid)
            await self._forward(pack_frame(frame))
            if op == Op.MULTI and self._name in self._network.after_transaction:
                self._network.after_transaction.pop(self._name)(self)
            self._break_by_chance("move after a request", self._network.move_after_other)

    async def _forward(self, data: bytes) -> None:
        if not self._is_broken and not self._is_cut_off():
            await self._stream.send_all(data)

    async def wait_send_all_might_not_block(self) -> None:
        await trio.lowlevel.checkpoint()

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        lease_limit = self._acknowledged_at + SESSION_SECONDS * 5 / 6
        if self._has_received:
            assert self._session.valid_until < lease_limit + 0.001, f"the lease of {self._name} is too long"
        if not self._is_broken:
            with trio.CancelScope() as self._receiving:
                return await self._next_piece()
        return b""

    async def _next_piece(self) -> bytes:
        is_after_handshake = self._has_received
        self._rest = self._rest or await self._next_frame()
        size = len(self._rest)
        if is_after_handshake and self._name in self._network.slow:
            await trio.sleep(SLOW_PIECE_SECONDS)
            size = SLOW_PIECE_BYTES
        piece = self._rest[:size]
        self._rest = self._rest[size:]
        return piece

    async def _next_frame(self) -> bytes:
        while not self._undelivered:
            data = await self._stream.receive_some()
            await trio.sleep(self._network.random.uniform(0, LATENCY_SECONDS_MAX))
            if self._is_cut_off():
                await trio.sleep_forever()
            if not self._has_received and not data.startswith(b"\0"):
                return bytes(data)  # the answer to a four-letter word
            if not data:
                return b""
            self._replies.receive(bytes(data))
            self._undelivered += self._replies.frames()
        frame = self._undelivered.popleft()
        if self._has_received:
            frame = self._after_reply(frame)
        elif self._is_preferred and self._session.is_moving:
            self._network.voluntary_moves += 1
            self._network.note(f"{self._name} has moved to its preferred member")
        self._has_received = True
        return pack_frame(frame)

    def _after_reply(self, frame: bytes) -> bytes:
        """Return the frame to deliver, and decide whether it is the last one."""
        network = self._network
        xid, zxid, error = _REPLY_HEADER.unpack_from(frame)
        self._unanswered_writes.discard(xid)
        if self._sent_at[xid]:
            self._acknowledged_at = max(self._acknowledged_at, self._sent_at[xid].popleft())
        if xid == Xid.NOTIFICATION and not network.events_have_zxids:
            zxid = -1
        network.note(f"{self._name} receives xid {xid}, zxid {zxid:#x}, error {error}")
        if xid == Xid.NOTIFICATION:
            self._break_by_chance("move after an event", network.move_after_event)
        else:
            self._break_by_chance("move after a reply", network.move_after_other)
        return _REPLY_HEADER.pack(xid, zxid, error) + frame[_REPLY_HEADER.size :]

    def _break_by_chance(self, fault: str, probability: float) -> None:
        if not self._is_broken and self._network.random.random() < probability:
            self._network.faults[fault] += 1
            self._network.note(f"{self._name}: {fault}")
            self.break_off()

    def break_off(self) -> None:
        """Deliver no further frame in either direction. The client sees the end of the stream."""
        self._is_broken = True
        self._receiving.cancel()

    def _is_cut_off(self) -> bool:
        """Once a frame was dropped, all later ones are, because TCP leaves no gaps."""
        self._loses_frames |= self._name in self._network.cut_off or self._name in self._network.stopped
        return self._loses_frames

    async def aclose(self) -> None:
        if self._session.is_moving:
            self._network.abandoned_writes += [
                f"xid {xid} of {self._name}" for xid in self._unanswered_writes
            ]
        await self._stream.aclose()
