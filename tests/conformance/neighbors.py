"""Participants from kazoo and Curator that use the same path as a recipe.

kazoo's own recipes play kazoo wherever they do not block. Curator needs a JVM, so its znodes are written here
literally, independently of coord's layouts. `tests/interop` runs Curator itself.
"""

from __future__ import annotations

import json
import struct
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Any

from recipes import CURATOR, INT32, KAZOO, KAZOO_SHALLOW, Layout

GUID = "0d4f3c1e-6b1a-4c58-9a77-2f0e5b8c9d10"


def utcnow():
    """kazoo's default, `datetime.utcnow`, is deprecated since Python 3.12."""
    return datetime.now(UTC).replace(tzinfo=None)


def _enters(scene, actor, options):
    return True


@dataclass(frozen=True)
class Neighbor:
    """A participant that `arrive(kazoo, path)` creates for the adapters with the names in `adapters`.

    A subject that interoperates waits until the neighbor has left if the neighbor `excludes` it. Otherwise
    it enters at once, and `is_seen(scene, actor, options)` becomes true. A subject with a different `layout`
    may raise `LayoutConflict` instead, and every subject must raise it if the neighbor `conflicts`.
    """

    name: str
    adapters: tuple[str, ...]
    arrive: Callable[[Any, str], object]
    layout: Layout | None
    excludes: bool = False
    conflicts: bool = False
    is_seen: Callable[[Any, Any, Mapping[str, Any]], bool] = _enters
    options: Mapping[str, Any] = field(default_factory=dict)


def _znode(name, data=b"", *, ephemeral=True, sequence=False):
    return lambda kazoo, path: kazoo.create(path + name, data, None, ephemeral, sequence, makepath=True)


def _count_is(expected):
    return lambda scene, actor, options: scene.count(**options) == expected


def _is_refused(scene, actor, options):
    return actor.entries[0].handle is None


_LOCKS = ("Lock", "MultiLock", "ElectionLead", "ElectionRun")
_SIDES = ("ReadLock", "WriteLock")
_HOUR = timedelta(hours=1)
_QUEUED = b"\x00\x01\x00\x01" + b"\x01" + struct.pack(">i", 3) + b"job" + b"\x02"
_INSTANCE = {"name": "web", "id": GUID, "address": "java", "port": 80, "serviceType": "DYNAMIC"}

NEIGHBORS = (
    Neighbor("kazoo's Lock", _LOCKS, lambda kazoo, path: kazoo.Lock(path).acquire(), KAZOO, excludes=True),
    Neighbor("Curator's mutex", _LOCKS, _znode(f"/_c_{GUID}-lock-", sequence=True), CURATOR, excludes=True),
    Neighbor(
        "kazoo's WriteLock",
        (*_SIDES, "ContenderQueue"),
        lambda kazoo, path: kazoo.WriteLock(path).acquire(),
        KAZOO,
        excludes=True,
    ),
    Neighbor(
        "Curator's write lock", _SIDES, _znode(f"/_c_{GUID}-__WRIT__", sequence=True), CURATOR, excludes=True
    ),
    Neighbor(
        "kazoo's Semaphore",
        ("Semaphore",),
        lambda kazoo, path: kazoo.Semaphore(path, max_leases=1).acquire(),
        KAZOO,
        excludes=True,
    ),
    Neighbor(
        "Curator's InterProcessSemaphoreV2",
        ("Semaphore",),
        _znode(f"/leases/_c_{GUID}-lease-", sequence=True),
        CURATOR,
        excludes=True,
    ),
    Neighbor(
        "kazoo's NonBlockingLease",
        ("Lease",),
        lambda kazoo, path: kazoo.NonBlockingLease(path, _HOUR, "kazoo", utcnow),
        KAZOO,
        is_seen=_is_refused,
    ),
    Neighbor(
        "kazoo's MultiNonBlockingLease",
        ("MultiLease",),
        lambda kazoo, path: kazoo.MultiNonBlockingLease(2, path, _HOUR, "kazoo", utcnow),
        KAZOO,
        is_seen=_count_is(2),
    ),
    Neighbor(
        "kazoo's LockingQueue",
        ("QueueTake",),
        lambda kazoo, path: kazoo.LockingQueue(path).put(b"job"),
        KAZOO,
    ),
    Neighbor("kazoo's Queue", ("QueueTake",), lambda kazoo, path: kazoo.Queue(path).put(b"job"), None),
    Neighbor(
        "Curator's DistributedQueue",
        ("QueueTake",),
        _znode("/queue-", _QUEUED, ephemeral=False, sequence=True),
        CURATOR,
    ),
    Neighbor(
        "kazoo's LockingQueue",
        ("QueuePut",),
        lambda kazoo, path: kazoo.LockingQueue(path).put(b"job"),
        KAZOO,
        is_seen=_count_is(2),
    ),
    Neighbor(
        "Curator's DistributedQueue",
        ("QueuePut",),
        _znode("/queue-", _QUEUED, ephemeral=False, sequence=True),
        CURATOR,
        is_seen=_count_is(2),
    ),
    Neighbor(
        "a member of kazoo's SetPartitioner, which sorts integers by value",
        ("Partitioner",),
        lambda kazoo, path: kazoo.ShallowParty(f"{path}/party", "a").join(),
        KAZOO,
        is_seen=lambda scene, actor, options: sorted(map(int, actor.states)) == [9, 11],
        options={"items": range(8, 12)},
    ),
    Neighbor(
        "a member of kazoo's SetPartitioner, which has no sticky allocation",
        ("StickyPartitioner",),
        lambda kazoo, path: kazoo.ShallowParty(f"{path}/party", "a").join(),
        KAZOO,
        conflicts=True,
    ),
    Neighbor(
        "kazoo's Barrier",
        ("Barrier",),
        lambda kazoo, path: kazoo.Barrier(path).create(),
        KAZOO,
        excludes=True,
    ),
    Neighbor("kazoo's DoubleBarrier", ("DoubleBarrier",), _znode("/" + GUID.replace("-", "")), KAZOO),
    Neighbor("Curator's DistributedDoubleBarrier", ("DoubleBarrier",), _znode(f"/{GUID}"), CURATOR),
    Neighbor(
        "kazoo's DoubleBarrier",
        ("CyclicBarrier",),
        _znode("/" + GUID.replace("-", "")),
        KAZOO,
        conflicts=True,
    ),
    Neighbor(
        "Curator's DistributedDoubleBarrier", ("CyclicBarrier",), _znode(f"/{GUID}"), CURATOR, conflicts=True
    ),
    Neighbor(
        "kazoo's Party", ("Party",), lambda kazoo, path: kazoo.Party(path).join(), KAZOO, is_seen=_count_is(2)
    ),
    Neighbor(
        "kazoo's ShallowParty",
        ("Party",),
        lambda kazoo, path: kazoo.ShallowParty(path, "kazoo").join(),
        KAZOO_SHALLOW,
        is_seen=_count_is(2),
    ),
    Neighbor("Curator's GroupMember", ("Party",), _znode("/java"), CURATOR, is_seen=_count_is(2)),
    Neighbor(
        "Curator's x-discovery",
        ("Discovery",),
        _znode(f"/web/{GUID}", json.dumps(_INSTANCE).encode()),
        CURATOR,
        is_seen=_count_is(2),
    ),
    Neighbor(
        "Curator's x-discovery",
        ("ServiceProvider",),
        _znode(f"/web/{GUID}", json.dumps(_INSTANCE).encode()),
        CURATOR,
        is_seen=lambda scene, actor, options: actor.states[0].address == "java",
    ),
    Neighbor(
        "kazoo's Counter",
        ("Counter",),
        lambda kazoo, path: kazoo.Counter(path) + 6,
        KAZOO,
        is_seen=_count_is(7),
    ),
    Neighbor(
        "Curator's SharedCount",
        ("Counter",),
        _znode("", struct.pack(">i", 6), ephemeral=False),
        CURATOR,
        is_seen=_count_is(7),
        options={"codec": INT32},
    ),
)


def neighbors_of(adapter):
    return [neighbor for neighbor in NEIGHBORS if adapter.__name__ in neighbor.adapters]
