"""The point up to which a cache's watch has had all events, and why it must reread. Sans-I/O.

A new connection opens a *gap*. `begin_request` returns the position to send, and `finish_request` closes the
gap with the reply. docs/design/resuming_caches.md has the rules.
"""

from __future__ import annotations

from coord.wire.cache_resumption import FIRST_REQUEST, REREADING, MissedChanges, Position
from coord.wire.jute import Reader
from coord.wire.records import REPLY_HEADER_BYTES, ErrorReply


class WatchPosition:
    def __init__(self, path: str, *, reports_acl_notices: bool = False) -> None:
        self.path = path
        self.reports_acl_notices = reports_acl_notices
        """Whether the watch's receiver gets an event of the type NONE for each notice of an ACL."""
        self.is_supported = True
        """False if the last server that answered does not know the extension."""
        self._gap: Position | None = Position(FIRST_REQUEST, 0, 0)
        self._reread_reason = ""
        self._identities = 0
        self._tags: dict[int, int] = {}  # those that the current connection has reported, by epoch
        self._is_request_current = False  # false if a connection was opened since the request began
        self._reason_of_request = ""

    @property
    def needs_request(self) -> bool:
        return self._gap is not None or bool(self._reread_reason)

    def require_reread(self, reason: str) -> None:
        """Make the next request a reread."""
        self._reread_reason = self._reread_reason or reason

    def note_tag(self, position: Position) -> None:
        self._tags[position.zxid >> 32] = position.tag

    def note_connection(self, zxid: int) -> None:
        """Open a gap. The earlier connections have delivered all events up to `zxid`."""
        if self._gap is None:
            tag = self._tags.get(zxid >> 32)
            self._gap = Position(zxid, tag or 0, self._identities)
            if tag is None or not zxid:
                self.require_reread("the previous server has not reported a position")
        elif zxid != self._gap.zxid:
            # The cache may have read from a server whose history nobody has checked.
            self.require_reread("another connection was lost before the cache could resume")
        self._tags = {}
        self._is_request_current = False

    def begin_request(self) -> Position:
        """A later reason concerns the next request, because the reread may miss its cause."""
        self._reason_of_request = self._reread_reason
        self._reread_reason = ""
        self._is_request_current = True
        return Position(REREADING, 0, 0) if self._gap is None or self._reason_of_request else self._gap

    def abandon_request(self) -> None:
        self.require_reread(self._reason_of_request)

    def finish_request(self, reply: bytes) -> MissedChanges | None:
        """Return what the watch has missed, or None if the request must be repeated. `reply` has its header,
        and is empty if the request was not sent."""
        if not self._is_request_current:
            self.abandon_request()
            return None
        start = REPLY_HEADER_BYTES + len(ErrorReply(0).encode())
        self.is_supported = len(reply) > start
        missed = MissedChanges("the server keeps no history of changes", [], [])
        if self.is_supported:
            reader = Reader(reply, start)
            position = Position.decode(reader)
            missed = MissedChanges.decode(reader)
            missed.reread_reason = self._reason_of_request or missed.reread_reason
            self.note_tag(position)
            self._identities = position.identities
        self._gap = None
        return missed
