"""Ends one client connection during a graceful shutdown. docs/design/consensus.md has the design.

Once all accepted requests are answered, the client gets the *shutdown notice*, which tells it to send its
other requests to another member. The connection is then closed.

While kazoo authenticates, it stops for good if it receives anything but the reply, such as the notice. With
SASL, it also stops for good if the connection is closed. The notice is therefore *deferred* for a client that
may be kazoo, until it sends a request other than authentication.
"""

from __future__ import annotations

from typing import Protocol

from coord.errors import ProtocolError
from coord.replica.clients.authentication import AuthenticatingClient, Authenticator
from coord.wire.frames import REPLY_HEADER_BYTES, FrameBuffer, pack_reply_header
from coord.wire.jute import Reader, pack_buffer
from coord.wire.records import SHUTDOWN_NOTICE_ERROR, Op, RequestHeader, Xid


class DrainingClient(AuthenticatingClient, Protocol):
    """The part of a `Connection` that the shutdown uses."""

    auth: Authenticator

    def send(self, data: bytes) -> None: ...


class ShutdownNotice:
    """The notice for one connection. Like `Authenticator`, it stores no reference to that connection."""

    __slots__ = ("_is_safe", "is_deferred", "is_sent")

    def __init__(self) -> None:
        self._is_safe = False
        self.is_deferred = False
        """Whether the notice has had to wait. The connection then keeps reading during the shutdown."""
        self.is_sent = False
        """Whether the notice has entered the outbox. The transport then discards further input."""

    def allow(self) -> None:
        """Record that the client is coord's, or has sent a request other than authentication."""
        self._is_safe = True

    def try_send(self, client: DrainingClient, frames: FrameBuffer) -> bool:
        """Send the notice and close the connection, or else defer the notice and return False. The client's
        pipeline must be empty. `frames` has the requests that the connection has not accepted."""
        if not (self._is_safe or _serve_authentication(client, frames)):
            self.is_deferred = True
            return False
        self.is_sent = True
        zxid = client.context.machine.zxid
        client.send(pack_reply_header(REPLY_HEADER_BYTES, Xid.PING, zxid, SHUTDOWN_NOTICE_ERROR))
        client.close("")
        return True


def _serve_authentication(client: DrainingClient, frames: FrameBuffer) -> bool:
    """Answer the authentication requests in `frames`, even without a leader. Return True at the first other
    request, which is discarded."""
    context, auth = client.context, client.auth
    try:
        while (frame := frames.take()) is not None:  # closing the connection empties `frames`
            reader = Reader(frame)
            header = RequestHeader.decode(reader)
            body = frame[reader.position :]
            if header.op == Op.AUTH:
                if auth.receive_packet(client, header.xid, body):
                    auth.answer_packet(client, header.xid, body, context.now_ms)
            elif header.op != Op.SASL:
                return True
            elif context.begin_sasl is not None:
                auth.answer_sasl(client, header.xid, body)
            else:  # without SASL, ZooKeeper answers with no token
                client.reply(header.xid, Op.SASL, 0, 0, pack_buffer(None), context.now_ms)
    except ProtocolError as error:
        client.close(f"the client violated the protocol: {error}")
    return False
