"""The extension of addWatch with which a cache learns what it has missed between two connections.

docs/design/resuming_caches.md describes the protocol.
"""

from __future__ import annotations

from typing import Final

from coord.wire.records import Long, Record, String, Strings

FIRST_REQUEST: Final = 0
"""The zxid in the first request of a watch, which has missed nothing."""
REREADING: Final = -1
"""The zxid in the request of a client that has already decided to read everything again."""

NOTICE: Final = 100
"""The event type of a notice. It has either the path of a watch under which an ACL has changed or withheld
an event, or no path and a `Position` with the tag of a new epoch."""


class Position(Record):
    """A point in a history, as seen with a set of identities. It follows the fields of an addWatch."""

    zxid: Long
    tag: Long
    """The tag of the zxid's epoch."""
    identities: Long
    """A hash of the connection's identities."""


class MissedChanges(Record):
    """This follows the member's current `Position` in the reply, which follows the usual error code."""

    reread_reason: String
    """Why the changes are unknown, or "" if the lists are complete."""
    deleted: Strings
    written: Strings
    """The paths that were created or set. A path that was recreated is in both lists."""


def plain_add_watch_length(body: bytes) -> int:
    """Return the length of an addWatch's path and mode."""
    return int.from_bytes(body[:4]) + 8
