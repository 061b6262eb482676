"""Protects a session from the server at an unconfirmed address, which may belong to another ensemble."""

from __future__ import annotations

from coord.errors import ConnectionLost
from coord.limits import REPLY_FRAME_BYTES_MAX
from coord.wire.frames import FrameBuffer
from coord.wire.records import decode_connect_reply


class ResumptionCheck:
    """Sees the bytes of a handshake before the session does. Only a server that resumes the session passes,
    so no other server can end the session, or receive its credentials."""

    def __init__(self, session_id: int) -> None:
        self._session_id = session_id
        self._frames = FrameBuffer(REPLY_FRAME_BYTES_MAX)
        self._has_passed = False

    def receive(self, data: bytes) -> None:
        """Raises `CoordError` if `data` completes a first frame that does not resume the session."""
        if self._has_passed:
            return
        self._frames.receive(data)
        for frame in self._frames.frames():
            reply = decode_connect_reply(frame)
            if reply.timeout_ms <= 0 or reply.session_id != self._session_id:
                raise ConnectionLost("the server does not know the session, but may be in another ensemble")
            self._has_passed = True
            return
