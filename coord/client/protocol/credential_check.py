"""Finds out whether a server accepts the client's credentials, before any request depends on it. Sans-I/O.

A server closes the connection when it refuses credentials, so the writes that follow them would fail with
`ConnectionLost`. A server that requires other credentials says so only in reply to a request or a ping.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from typing import Final

from coord.client.protocol.calls import Credential
from coord.errors import AuthFailed, ConnectionLost, ErrorCode, ProtocolError
from coord.wire.frames import pack_frame
from coord.wire.records import REPLY_HEADER_BYTES, Op, ReplyHeader, RequestHeader, Xid

PING_FRAME: Final = pack_frame(RequestHeader(Xid.PING, Op.PING).encode())
AUTH_REQUIRED: Final = "the server requires clients to authenticate"


class CredentialCheck:
    """Sends the credentials and a ping. The session must not see the replies, because their zxids would count
    as proof that no watch event was missed."""

    def __init__(self, credentials: Iterable[Credential]) -> None:
        self._unanswered = deque(credentials)
        self._has_ping_reply = False
        self.requests: Final = [*map(Credential.pack, self._unanswered), PING_FRAME]

    @property
    def has_passed(self) -> bool:
        return self._has_ping_reply and not self._unanswered

    def receive(self, frame: bytes) -> None:
        """Raises `AuthFailed` for a refusal, and another `CoordError` for any other failure."""
        header = ReplyHeader.from_bytes(frame[:REPLY_HEADER_BYTES])
        if header.err == ErrorCode.SESSION_CLOSED_REQUIRE_SASL_AUTH:
            raise AuthFailed(AUTH_REQUIRED)
        if header.xid == Xid.AUTH and self._unanswered:
            credential = self._unanswered.popleft()
            if header.err:
                raise AuthFailed(credential.refusal_reason)
        elif header.xid != Xid.PING:
            raise ProtocolError(f"received a reply to no request: xid {header.xid}")
        elif header.err:
            raise ConnectionLost(f"the server answered a ping with error {header.err}")
        else:
            self._has_ping_reply = True
