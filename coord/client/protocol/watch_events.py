"""Decodes a server's watch events, and finds their receivers. Sans-I/O."""

from __future__ import annotations

from typing import Final

from coord.client.protocol.calls import WatchFired
from coord.client.protocol.watch_table import WatchEvent, WatchReceiver, WatchTable
from coord.wire.cache_resumption import NOTICE, Position
from coord.wire.fast_client import read_event, suffix_of_event
from coord.wire.records import REPLY_HEADER_BYTES, EventType

_DELETED: Final = int(EventType.DELETED)
_EVENT_TYPES: Final = {int(event_type): event_type for event_type in EventType}


def fire_watches(watches: WatchTable, frame: bytes, zxid: int) -> WatchFired | None:
    """Fire the watches that the event in `frame` concerns. Return None if there are none."""
    type_code, path = read_event(frame, REPLY_HEADER_BYTES)
    if type_code not in _EVENT_TYPES:
        if type_code == NOTICE:
            return _apply_notice(watches, path, suffix_of_event(frame, REPLY_HEADER_BYTES))
        return None  # no receiver gets such events
    event = WatchEvent(_EVENT_TYPES[type_code], path, zxid)
    watchers = watches.fire(event)
    if not watchers:
        return None
    # Without a zxid, the next server could show an older state than that of the siblings.
    has_siblings = type_code == _DELETED and zxid > 0
    siblings = suffix_of_event(frame, REPLY_HEADER_BYTES) if has_siblings else b""
    return WatchFired(event, watchers, siblings)


def _apply_notice(watches: WatchTable, path: str, suffix: bytes) -> WatchFired | None:
    watchers: set[WatchReceiver] = set()
    for watcher, position in watches.positions.items():
        if not path:
            position.note_tag(Position.from_bytes(suffix))
        elif path == position.path:
            position.require_reread("an ACL has changed, or has withheld an event")
            if position.reports_acl_notices:
                watchers.add(watcher)
    return WatchFired(WatchEvent(EventType.NONE, path), watchers, b"") if watchers else None
