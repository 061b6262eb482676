"""A client that passes its requests directly to a member's connection, and acts as its transport."""

from __future__ import annotations

from coord.replica.clients.cache_resumption import _hash_of_identities
from coord.replica.interfaces import ConnectionPhase
from coord.wire.frames import FrameBuffer, pack_frame
from coord.wire.records import ConnectRequest, decode_connect_reply
from tests.robustness.odd_requests.grammar import Position
from tests.robustness.odd_requests.member import Member


class Client:
    def __init__(self, member: Member, request: ConnectRequest) -> None:
        self.member = member
        self.session = None
        self._replies = FrameBuffer(1 << 30)
        self.connection = member.replica.clients.admit("127.0.0.1", 1234)
        self.connection.attach_transport(self)
        self.connection.receive(pack_frame(request.encode()))

    @property
    def is_open(self) -> bool:
        has_restarted = self.connection.context is not self.member.replica.context
        return not has_restarted and self.connection.phase in (ConnectionPhase.OPENING, ConnectionPhase.OPEN)

    @property
    def position(self) -> Position:
        context = self.connection.context
        identities_hash = _hash_of_identities(self.connection.identities)
        return Position(context.machine.zxid, context.recent.tag, identities_hash)

    def flush(self) -> None:
        self._replies.receive(self.connection.take_outbox())
        for frame in self._replies.frames():
            if self.session is None:
                self.session = decode_connect_reply(frame)
        if self.connection.phase is ConnectionPhase.CLOSING:
            self.close("")
        else:
            self.connection.resume()

    def close(self, reason: str) -> None:
        self.connection.closed(reason)
