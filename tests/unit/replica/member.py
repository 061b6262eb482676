"""Test doubles that drive a replica and its client connections without sockets, tasks or clocks."""

from __future__ import annotations

from typing import Any

from coord.config import Config
from coord.replica.clients.connection import Connection
from coord.replica.interfaces import ConnectionPhase
from coord.replica.replica import Replica
from coord.server.startup.recovery import epoch_ends
from coord.state.machine import Machine
from coord.wire.client_names import pack_announcement
from coord.wire.frames import FrameBuffer, pack_frame
from coord.wire.jute import Reader
from coord.wire.log_entry import Batch
from coord.wire.records import (
    ConnectReply,
    ConnectRequest,
    Op,
    Record,
    ReplyHeader,
    RequestHeader,
    decode_connect_reply,
)
from coord.zab.configuration import Configuration, ConfigurationLog, Majority
from coord.zab.interfaces import Epochs, WriteBatch
from coord.zab.peer import Peer


class FakeTransport:
    """A transport that records what the connection sends."""

    def __init__(self, member: Member, connection: Connection) -> None:
        self.connection = connection
        self.sent = FrameBuffer(1 << 30)
        self.raw = b""
        self.is_closed = False

    def flush(self) -> None:
        data = self.connection.take_outbox()
        self.raw += data
        self.sent.receive(data)
        if self.connection.phase is ConnectionPhase.CLOSING:
            self.close(self.connection.close_reason)
        else:
            self.connection.resume()

    def close(self, reason: str) -> None:
        self.connection.closed(reason)
        self.is_closed = True


class FakeClient:
    """A client of the member. `send` sends a request, and `receive` returns the replies as (header, body)."""

    def __init__(self, member: Member, address: str = "127.0.0.1") -> None:
        self.member = member
        connection = member.replica.clients.admit(address, 1234)
        assert connection is not None
        self.connection = connection
        self.transport = FakeTransport(member, connection)
        connection.attach_transport(self.transport)
        self.xid = 0

    def send_connect(
        self,
        session_id: int = 0,
        password: bytes = bytes(16),
        timeout_ms: int = 5000,
        zxid: int = 0,
        *,
        read_only: bool = False,
    ) -> None:
        request = ConnectRequest(0, zxid, timeout_ms, session_id, password, read_only)
        self.connection.receive(pack_frame(request.encode()))

    def announce(self, name: bytes) -> int:
        return self.send_body(Op.EXISTS, pack_announcement(name))

    def connect_reply(self) -> ConnectReply:
        self.member.flush()
        frame = self.transport.sent.take()
        assert frame is not None, "no ConnectResponse yet"
        return decode_connect_reply(frame)

    def send(self, op: Op, request: Record | None = None, xid: int | None = None) -> int:
        return self.send_body(op, b"" if request is None else request.encode(), xid)

    def send_body(self, op: Op, body: bytes, xid: int | None = None) -> int:
        self.xid += 1
        xid = self.xid if xid is None else xid
        self.connection.receive(pack_frame(RequestHeader(xid, op).encode(), body))
        return xid

    def receive(self) -> list[tuple[ReplyHeader, bytes]]:
        """Return the replies and events that have arrived since the last call."""
        self.member.flush()
        replies: list[tuple[ReplyHeader, bytes]] = []
        for frame in self.transport.sent.frames():
            reader = Reader(frame)
            header = ReplyHeader.decode(reader)
            replies.append((header, frame[reader.position :]))
        return replies


class Member:
    """A replica whose disk completes a write only when the test calls `persist`. Its `log` can start a new
    one."""

    def __init__(
        self,
        log: list[bytes] | None = None,
        epochs: Epochs | None = None,
        *,
        alone: bool = True,
        **settings: Any,
    ) -> None:
        """If `alone` is set, the member is a quorum by itself and serves at once. Otherwise it is one of
        three."""
        self.log: list[bytes] = [] if log is None else log
        history = [Batch.decode(payload) for payload in self.log]
        last_zxid = history[-1].last_zxid if history else 0
        epoch = last_zxid >> 32
        ends = epoch_ends([0, *(batch.last_zxid for batch in history)])
        voters = {1} if alone else {1, 2, 3}
        epochs = epochs or Epochs(epoch, epoch)
        peer = Peer(1, Majority(voters), last_zxid=last_zxid, epochs=epochs, ends=ends)
        defaults: dict[str, Any] = {"tick_time_ms": 1000}
        self.replica = Replica(Config(**(defaults | settings)), peer, Machine(), history, secret=b"s" * 32)
        self.replica.context.wall_ms = 1_700_000_000_000
        self.writing: WriteBatch | None = None
        while alone and not self.replica.serving:
            self.run_iteration()

    def run_iteration(self) -> None:
        """Run a complete iteration of the loop, with a disk that completes writes immediately."""
        while True:
            self.propose()
            if self.writing is None:
                if not self.replica.apply_committed() and not self.replica.requests.unsent:
                    break
                continue
            self.persist()
        self.flush()

    def propose(self) -> None:
        if self.writing is None:
            self.replica.exchange_messages()
            self.replica.propose()
            self.writing = self.replica.take_writes()

    def persist(self) -> None:
        assert self.writing is not None
        work, self.writing = self.writing, None
        if work.install is not None:
            work.restored = Machine.restore(work.install.chunks)
        self.log += [proposal.payload for proposal in work.proposals]
        self.replica.persisted(work.ticket)
        self.replica.apply_committed()
        self.flush()
        self.replica.flush_stats()

    def flush(self) -> None:
        service = self.replica.context
        while (dirty := service.take_dirty()) or service.scheduler.has_work:
            for connection in dirty:
                if connection.transport is not None:
                    connection.transport.flush()
            service.set_time(service.now_ms, service.wall_ms)
            service.scheduler.begin_iteration()
            self.replica.scheduler.run()

    def open_client(self, timeout_ms: int = 5000) -> FakeClient:
        """Return a client with a session."""
        client = FakeClient(self)
        client.send_connect(timeout_ms=timeout_ms)
        self.run_iteration()
        assert client.connect_reply().session_id
        return client

    def lose_quorum(self) -> None:
        """Make this member one of three voters, without a connection to the other two."""
        peer = self.replica.peer
        force_voters(peer, {1, 2, 3})
        peer.step_down()
        self.run_iteration()

    def regain_quorum(self) -> None:
        peer = self.replica.peer
        force_voters(peer, {1})
        peer.tick()
        while not self.replica.serving:
            self.replica.exchange_messages()
            self.run_iteration()

    def expiry_ticks(self, count: int) -> None:
        for _ in range(count):
            self.replica.expiry_tick()
            self.run_iteration()


def force_voters(peer: Peer, voters: set[int]) -> None:
    """Replace the peer's configuration without a log entry."""
    configurations = ConfigurationLog(Configuration(Majority(voters)), [], 0)
    peer.configurations = peer._core.configurations = configurations
