"""Checks every frame that one client receives against the committed history.

The checker tracks the client's watches and the newest zxid that it has seen. It decodes the frames itself, so
it depends on neither the server nor the client core. It raises `Violation` if one of these invariants is
broken:

- A client never sees an older zxid after a newer one, across all its connections and sessions.
- A watch's event arrives before any reply that reflects the change, even if the client was disconnected when
  the change happened. As in ZooKeeper, an exists watch misses a znode that was created and deleted during a
  disconnection. The replies to the client's announcement and to all but its last setWatches request may
  precede missed events, because no caller sees them.
- An event reports a real change with its zxid, and matches a watch. A one-shot watch fires once.
- During one connection, a recursive watch reports every change below its znode, once and in order.
"""

from __future__ import annotations

from collections import deque
from struct import Struct
from typing import Final

from coord.client.protocol.watch_table import WatchKind
from coord.wire.records import REPLY_HEADER_BYTES, EventType, WatcherEvent, Xid
from tests.robustness.simulation.consensus_checker import require
from tests.robustness.simulation.full_stack.state_checker import Change, StateChecker
from tests.robustness.simulation.trace import format_zxid

_HEADER = Struct(">iqi")
_REQUEST_START = Struct(">ii")
_LENGTH_BYTES: Final = 4
_FIRES: Final[dict[int, tuple[bool, ...]]] = {
    EventType.CREATED: (False,),
    EventType.DATA_CHANGED: (False,),
    EventType.DELETED: (False, True),
    EventType.CHILDREN_CHANGED: (True,),
}
"""The one-shot watches that each event fires: data watches (False) and child watches (True)."""


class WatchChecker:
    def __init__(self, client: int, state_checker: StateChecker) -> None:
        self.last_zxid = 0
        self._newest_zxid = 0  # unlike `last_zxid`, this includes the announcement's reply
        self._client = client
        self._state_checker = state_checker
        self._armed: dict[tuple[str, bool], tuple[int, set[WatchKind]]] = {}
        """Maps (path, is a child watch) to the zxid at which it was set, and the client's kinds of watch."""
        self._catching_up = False
        self._unanswered_set_watches = 0
        self._double_events: set[str] = set()
        """Paths that were deleted during a disconnection and had both kinds of watch, so two events arrive.
        """
        self._recursive = ""
        self._position: int | None = None
        """The recursive watch's position in the state checker's changes, or None while it is not set."""
        self._received: deque[Change] = deque()

    # -- connections and sessions ---------------------------------------------------------------------

    def attached(self) -> None:
        self._catching_up = bool(self._armed or self._recursive)
        self._unanswered_set_watches = 0
        self._position = None
        self._received.clear()
        self._double_events.clear()

    def sent(self, data: bytes) -> None:
        """Count the setWatches requests among the frames that the client sends after the handshake."""
        offset = 0
        while offset < len(data):
            length, xid = _REQUEST_START.unpack_from(data, offset)
            self._unanswered_set_watches += xid == Xid.SET_WATCHES
            offset += _LENGTH_BYTES + length

    def session_over(self) -> None:
        """Forget the one-shot watches, which end with the session."""
        self._armed.clear()

    # -- watches --------------------------------------------------------------------------------------

    def armed(self, kind: WatchKind, path: str, zxid: int) -> None:
        """Record that a reply has set a watch."""
        if kind is WatchKind.RECURSIVE:
            self._recursive = path
            self._position = self._state_checker.index_after(zxid)
            return
        key = path, kind is WatchKind.CHILDREN
        since, kinds = self._armed.get(key, (zxid, set()))
        self._armed[key] = since, kinds | {kind}

    # -- frames ---------------------------------------------------------------------------------------

    def frame(self, frame: bytes, announcement_xid: int | None = None) -> None:
        """Check a frame before the client core receives it. The handshake's reply is not passed here."""
        xid, zxid, _ = _HEADER.unpack_from(frame)
        if xid == Xid.NOTIFICATION:
            record = WatcherEvent.from_bytes(frame, REPLY_HEADER_BYTES)
            self._event(zxid, EventType(record.type), record.path)
        elif xid != Xid.AUTH and zxid > 0:
            self._require_monotonic(zxid)
            self._unanswered_set_watches -= xid == Xid.SET_WATCHES
            is_partial = xid == Xid.SET_WATCHES and self._unanswered_set_watches > 0
            is_early_announcement = xid == announcement_xid and self._catching_up
            if not (is_partial or is_early_announcement):
                self._reply(xid, zxid)

    def _event(self, zxid: int, type_: EventType, path: str) -> None:
        keys = [(path, of_children) for of_children in _FIRES[type_] if (path, of_children) in self._armed]
        change = (zxid, type_, path)
        if not keys and path in self._double_events:
            self._double_events.remove(path)
            return
        if self._catching_up and len(keys) == 2:
            self._double_events.add(path)
        below = self._recursive and path.startswith(self._recursive) and type_ != EventType.CHILDREN_CHANGED
        heard = bool(below) and not self._catching_up
        require(bool(keys) or heard, "%d hears what it does not wait for: %s", self._client, change)
        if not self._catching_up:
            index = self._state_checker.index_after(zxid - 1)
            here = self._state_checker.changes[index : self._state_checker.index_after(zxid)]
            require(change in here, "%d hears what has not happened: %s", self._client, change)
            require(zxid > self.last_zxid, "%d hears what it has seen: %s", self._client, change)
            if heard:
                self._received.append(change)
        for key in keys:
            since, _ = self._armed.pop(key)
            missed = self._state_checker.next_change(*key, since)
            # Events for changes during a disconnection have no zxid.
            passed = missed is not None and (self._catching_up or missed <= zxid)
            require(passed, "%d hears what is old: %s", self._client, change)

    def _require_monotonic(self, zxid: int) -> None:
        require(
            zxid >= self._newest_zxid,
            "%d sees %s after %s",
            *(self._client, format_zxid(zxid), format_zxid(self._newest_zxid)),
        )
        self._newest_zxid = zxid

    def _reply(self, xid: int, zxid: int) -> None:
        if xid == Xid.SET_WATCHES:
            self._rearmed(zxid)
        if zxid > self.last_zxid:
            for (path, of_children), (since, _) in self._armed.items():
                missed = self._state_checker.next_change(path, of_children, since)
                require(
                    missed is None or missed > zxid,
                    "%d sees %s before the event of %s%s",
                    *(self._client, format_zxid(zxid), path, " (children)" * of_children),
                )
            self._follow(zxid)
            self.last_zxid = zxid

    def _rearmed(self, zxid: int) -> None:
        self._catching_up = False
        if self._recursive:
            self._position = self._state_checker.index_after(zxid)
        for (path, of_children), (_, kinds) in self._armed.items():
            if kinds == {WatchKind.EXISTS} and self._state_checker.data(path, zxid) is None:
                self._armed[path, of_children] = zxid, kinds

    def _follow(self, zxid: int) -> None:
        if self._position is None:
            return
        changes = self._state_checker.changes
        while self._position < len(changes) and changes[self._position][0] <= zxid:
            change = changes[self._position]
            self._position += 1
            if change[1] != EventType.CHILDREN_CHANGED and change[2].startswith(self._recursive):
                heard = self._received.popleft() if self._received else None
                require(
                    heard == change,
                    "%d sees %s, and should have heard %s, not %s",
                    *(self._client, format_zxid(zxid), change, heard),
                )
