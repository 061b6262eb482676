"""Reads the holders and waiters of one lock, and searches a subtree for locks.

Locks are not registered anywhere, so they are recognized by the znode names of their contenders, which
`lock_status` interprets. This covers the locks, read/write locks, semaphores and elections of coord, kazoo
and Curator. As in the recipes, an application's own persistent znodes are not contenders, even if their names
end in a number.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Final

from coord import (
    Client,
    CoordError,
    NoAuth,
    NoNode,
    Watch,
    filter_persistent,
    get_many,
    owner_names,
    read_or_watch,
)
from coord.recipes import KAZOO, Kind
from coord.recipes.base.contender_names import ambiguous_names, parse_contenders
from coord.recipes.semaphore.layout import semaphore_paths
from coord.tools.lock_status import ContenderStatus, LockPaths, LockStatus, lock_paths, ordered_queue
from coord.tools.subtrees.search_walk import SearchWalk
from coord.tools.subtrees.walk import for_each

SAMPLE_SIZE: Final = 200
GUID_LENGTH: Final = 32
"""A queue may have 100,000 children. Beyond the first `SAMPLE_SIZE` names, the search therefore checks only
those that are long enough to contain a GUID."""


class LockSearch:
    """Finds the locks at and below `root`, in the order of a `SearchWalk`.

    A lock without contenders is an empty znode, and is not found. Neither is a lock that may not be read.
    """

    def __init__(self, zk: Client, root: str, *, depth_first: bool = False) -> None:
        self._zk = zk
        self._walk = SearchWalk(zk, root, depth_first=depth_first)
        self._semaphore_queues: set[str] = set()  # these would otherwise look like separate locks

    @property
    def is_done(self) -> bool:
        return self._walk.is_done

    @property
    def seen(self) -> int:
        """The number of znodes found so far."""
        return self._walk.seen

    async def next_batch(self) -> list[LockStatus]:
        """Search the next batch of znodes, and return the locks among them."""
        candidates = {
            path: names for path, names in await self._walk.next_batch() if _may_be_lock(path, names)
        }
        locks: list[LockStatus] = []
        for status in await for_each(list(candidates), lambda path: read_lock_status(self._zk, path)):
            if isinstance(status, NoAuth):
                continue
            if isinstance(status, CoordError):
                raise status
            if status.path not in self._semaphore_queues and _is_lock(status):
                locks.append(status)
                queue = lock_paths(status.path, candidates[status.path]).queue
                if queue != status.path:
                    self._semaphore_queues.add(queue)
        return locks


def _may_be_lock(path: str, names: list[str]) -> bool:
    sample = names[:SAMPLE_SIZE] + [name for name in names[SAMPLE_SIZE:] if len(name) >= GUID_LENGTH]
    if any(contender.kind is not Kind.UNKNOWN for contender in parse_contenders(sample)):
        return True
    return lock_paths(path, sample).permits is not None


def _is_lock(status: LockStatus) -> bool:
    """Require an ephemeral contender, because other znodes may have similar names by chance."""
    return any(contender.stat.ephemeral_owner for contender in status.contenders)


async def read_lock_status(zk: Client, path: str, watch: Watch | None = None) -> LockStatus:
    """Return the holders and waiters at `path`. `watch` fires when they may have changed."""
    names = await _children(zk, path, watch)
    paths = lock_paths(path, names)
    if paths.mixed and not await _stores_limit(zk, path):  # other znodes are named by GUIDs, too
        paths = LockPaths(path)
    queue_names = names if paths.queue == path else await _children(zk, paths.queue, watch)
    permit_holders: list[ContenderStatus] = []
    if paths.permits is not None:
        permit_names = names if paths.permits == path else await _children(zk, paths.permits, watch)
        permit_holders = await _read_permits(zk, paths.permits, list(filter(paths.is_permit, permit_names)))
    persistent = await filter_persistent(zk, paths.queue, ambiguous_names(parse_contenders(queue_names)))
    queue = ordered_queue(name for name in queue_names if name not in persistent)
    # In a semaphore, even the contender at the front of the queue is still waiting for a permit.
    entries = [
        (contender.name, contender.kind, is_first and paths.permits is None) for contender, is_first in queue
    ]
    queued = await _read_contenders(zk, paths.queue, entries)
    return LockStatus(path, (*permit_holders, *queued), round(time.time() * 1000))


async def _stores_limit(zk: Client, path: str) -> bool:
    """Whether the znode's data is a number, as that of a semaphore in kazoo's layout is."""
    try:
        data, _ = await zk.get(path)
        semaphore_paths(KAZOO, path).decode(data)
    except (NoNode, ValueError):
        return False
    return True


async def _read_permits(zk: Client, parent: str, names: Sequence[str]) -> list[ContenderStatus]:
    """Return the holders of the permits among `names`, the oldest first."""
    persistent = await filter_persistent(zk, parent, names)
    permits = [(name, Kind.PERMIT, True) for name in names if name not in persistent]
    return sorted(await _read_contenders(zk, parent, permits), key=lambda holder: holder.stat.czxid)


async def _children(zk: Client, path: str, watch: Watch | None) -> list[str]:
    """Return the names of the children. If the znode is missing, return [] and watch for its creation."""
    return await read_or_watch(zk, zk.children, path, watch) or []


async def _read_contenders(
    zk: Client, parent: str, entries: Sequence[tuple[str, Kind, bool]]
) -> list[ContenderStatus]:
    """Read the znode of each (name, kind, holds) below `parent`, and skip those that were deleted."""
    paths = [f"{parent.rstrip('/')}/{name}" for name, _, _ in entries]
    owners = await owner_names(zk, paths)
    nodes = await get_many(zk, paths)
    contenders: list[ContenderStatus] = []
    for (_, kind, holds), path, node, owner in zip(entries, paths, nodes, owners, strict=True):
        if node is not None:
            contenders.append(ContenderStatus(holds, kind.value, path, node.data, node.stat, owner))
    return contenders
