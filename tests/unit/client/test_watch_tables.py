"""Which watches are notified of which events."""

from __future__ import annotations

import pytest

from coord.client.protocol.watch_table import WatchEvent, WatchKind, WatchTable
from coord.wire.records import EventType


class RecordingReceiver:
    def fired(self, event: WatchEvent, siblings: bytes = b"") -> None: ...

    def session_ended(self) -> None: ...

    def resynced(self) -> None: ...


@pytest.mark.parametrize(
    ("event", "takes"),
    [
        (EventType.CREATED, {WatchKind.DATA, WatchKind.EXISTS}),
        (EventType.DATA_CHANGED, {WatchKind.DATA, WatchKind.EXISTS}),
        (EventType.DELETED, {WatchKind.DATA, WatchKind.EXISTS, WatchKind.CHILDREN}),
        (EventType.CHILDREN_CHANGED, {WatchKind.CHILDREN}),
    ],
)
def test_an_event_removes_its_one_shot_watches(event: EventType, takes: set[WatchKind]) -> None:
    watches = WatchTable()
    ears = {kind: RecordingReceiver() for kind in (WatchKind.DATA, WatchKind.EXISTS, WatchKind.CHILDREN)}
    for kind, ear in ears.items():
        watches.add(kind, "/a", ear)
    assert watches.fire(WatchEvent(event, "/a")) == {ears[kind] for kind in takes}
    assert set(watches.kinds("/a")) == set(ears) - takes
    assert watches.fire(WatchEvent(event, "/a")) == set()


def test_persistent_watches_stay() -> None:
    watches, ear = WatchTable(), RecordingReceiver()
    watches.add(WatchKind.PERSISTENT, "/a", ear)
    for event in (EventType.CREATED, EventType.CHILDREN_CHANGED, EventType.DELETED):
        assert watches.fire(WatchEvent(event, "/a")) == {ear}
    assert watches.fire(WatchEvent(EventType.CREATED, "/a/b")) == set()


def test_recursive_watches_fire_for_descendants_but_not_for_child_lists() -> None:
    watches, ear, root = WatchTable(), RecordingReceiver(), RecordingReceiver()
    watches.add(WatchKind.RECURSIVE, "/a", ear)
    watches.add(WatchKind.RECURSIVE, "/", root)
    assert watches.fire(WatchEvent(EventType.CREATED, "/a/b/c")) == {ear, root}
    assert watches.fire(WatchEvent(EventType.CREATED, "/ab")) == {root}
    assert watches.fire(WatchEvent(EventType.CHILDREN_CHANGED, "/a")) == set()


def test_a_receiver_with_several_watches_is_notified_once() -> None:
    watches, ear = WatchTable(), RecordingReceiver()
    for kind in WatchKind:
        watches.add(kind, "/a", ear)
    assert watches.fire(WatchEvent(EventType.DELETED, "/a")) == {ear}


def test_drop_returns_the_watches_that_nobody_else_uses() -> None:
    watches, watcher, other = WatchTable(), RecordingReceiver(), RecordingReceiver()
    watches.add(WatchKind.DATA, "/a", watcher)
    watches.add(WatchKind.DATA, "/b", watcher)
    watches.add(WatchKind.DATA, "/b", other)
    assert watches.drop(watcher) == [(WatchKind.DATA, "/a")]
    assert watches.drop(watcher) == []
    assert list(watches.registered()) == [(WatchKind.DATA, "/b")]
    assert watches.drop(other) == [(WatchKind.DATA, "/b")]
