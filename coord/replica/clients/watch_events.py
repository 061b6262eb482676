"""Sends watch events to clients. Each event is encoded once for all its watchers."""

from __future__ import annotations

from collections.abc import Callable, Container, Mapping, Sequence
from operator import attrgetter
from struct import Struct
from typing import Any, Final

from coord.replica.stats import Distribution, ServerStats
from coord.state.reads import ends_of_siblings
from coord.state.tree import Tree
from coord.state.watches import Watches
from coord.state.writes import Change
from coord.wire.cache_resumption import NOTICE
from coord.wire.records import EventType, KeeperState, Xid

_HEAD: Final = Struct(">iiqiiii")
"""The frame's length, a `ReplyHeader`, and a `WatcherEvent` up to the length of its path."""
_CONNECTED: Final = int(KeeperState.SYNC_CONNECTED)
NO_ZXID: Final = -1
"""The zxid of an event that setWatches reports for a past change, whose zxid is unknown."""

WATCH_COUNT_METRICS: Final[Mapping[EventType, Callable[[ServerStats], Distribution]]] = {
    EventType.CREATED: attrgetter("node_created_watch_count"),
    EventType.DELETED: attrgetter("node_deleted_watch_count"),
    EventType.DATA_CHANGED: attrgetter("node_changed_watch_count"),
    EventType.CHILDREN_CHANGED: attrgetter("node_children_watch_count"),
}
"""For each event type, the metric that records how many watchers an event had."""


def pack_event(type_: int, path: str, zxid: int, suffix: bytes = b"") -> bytes:
    """Return a watch event's frame. It has the change's zxid, as since ZooKeeper 3.9 (ZOOKEEPER-4655)."""
    name = path.encode()
    size = _HEAD.size - 4 + len(name) + len(suffix)
    return _HEAD.pack(size, Xid.NOTIFICATION, zxid, 0, type_, _CONNECTED, len(name)) + name + suffix


def fire_watches(
    watches: Watches[Any], tree: Tree, totals: ServerStats, changes: Sequence[Change], zxid: int
) -> None:
    """Send the events for the `changes` of a log entry, which must be completely applied to `tree`.

    A client that waits in a queue also learns from a deletion who is first now, which saves it a read.
    """
    contenders = watches.contenders
    withheld: set[Any] | None = set() if watches.resuming else None
    for change in changes:
        type_, path, _ = change
        watchers = watches.fire(change, withheld)
        if withheld:
            if type_ is not EventType.CHILDREN_CHANGED:
                send_acl_notices(watches, path, withheld)
            withheld.clear()
        if not watchers:
            continue
        WATCH_COUNT_METRICS[type_](totals).add(len(watchers))
        frame = pack_event(type_, path, zxid)
        if contenders and type_ is EventType.DELETED and not contenders.isdisjoint(watchers):
            with_ends = pack_event(type_, path, zxid, ends_of_siblings(tree, path))
            for watcher in watchers:
                watcher.event(with_ends if watcher in contenders else frame)
        else:
            for watcher in watchers:
                watcher.event(frame)


def send_acl_notices(watches: Watches[Any], path: str, affected: Container[Any]) -> None:
    """Tell the caches over `path` to reread after their next reconnect. See `Watches.take_acl_notices`."""
    for watched, watcher in watches.take_acl_notices(path, affected):
        watcher.event(pack_event(NOTICE, watched, NO_ZXID))
