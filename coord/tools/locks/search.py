"""Reads the holders and waiters of one lock, and searches a subtree for locks.

Locks are not registered anywhere, so they are recognized by the znode names of their contenders, which
`contenders` interprets. This covers the locks, read/write locks, semaphores and elections of coord, kazoo
and Curator, and the locks of a queue's items. As in the recipes, an application's own persistent znodes are
not contenders, even if their names end in a number.
"""

from __future__ import annotations

import re
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from coord import Client, NoAuth, NoNode, Watch
from coord.client.compound_operations import children_or_empty, filter_persistent, get_many, owner_names
from coord.recipes import CURATOR, KAZOO, Kind
from coord.recipes.base.contender_names import ambiguous_names, parse_contenders
from coord.recipes.base.participants import is_coord_member
from coord.recipes.queues.layout import queue_of_idle_consumers
from coord.recipes.queues.status import children_of
from coord.recipes.rates.layout import WAITERS
from coord.recipes.semaphore.demand import Demand
from coord.recipes.semaphore.layout import limit_in_name, semaphore_paths
from coord.recipes.semaphore.pending_permit import granted_permits
from coord.tools.locks.contenders import (
    ITEM,
    ContenderStatus,
    LockPaths,
    LockStatus,
    entry_names,
    is_curator_permit,
    lock_paths,
    ordered_queue,
    queue_command,
)
from coord.tools.recipe_search import Finder, RecipeSearch, ZnodeReader
from coord.wire.paths import parent_of

SAMPLE_SIZE: Final = 200
GUID_LENGTH: Final = 32
"""A queue may have 100,000 children. Beyond the first `SAMPLE_SIZE` names, the search therefore checks only
those that are long enough to contain a GUID."""

ENTRY_SAMPLE_SIZE: Final = 16
"""This many children are checked to tell the entries of a queue from the locks of its items."""

_PLAIN_GUID: Final = re.compile(r"[0-9a-f]{32}|[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")
"""The name of a participant in kazoo's or Curator's double barrier."""


def _lock_candidate(path: str, names: Sequence[str]) -> str | None:
    """A semaphore without holders may have no children, so its wait queue stands for it."""
    if not _may_be_lock(path, names):
        return None
    if _is_waiter_for_curator_permit(names[0]):
        return parent_of(path)
    return _kazoo_semaphore_of(path) or path


async def read_lock(reader: ZnodeReader, path: str, *, with_waiter_owners: bool = True) -> list[LockStatus]:
    """Return the status of the lock at `path`, or nothing if its children are not the contenders of one."""
    status = await read_lock_status(reader.zk, path, with_waiter_owners=with_waiter_owners)
    is_lock = _has_recognized_contender(status) and not await why_not_a_lock(reader.zk, status)
    return [status] if is_lock else []


def _item_locks_candidate(path: str, names: Sequence[str]) -> str | None:
    return path if entry_names(names[:SAMPLE_SIZE]) and not _may_be_lock(path, names) else None


async def _read_item_locks(reader: ZnodeReader, path: str) -> list[LockStatus]:
    """The entries of a long queue are told from locks by a sample, without listing them all again."""
    names, _ = await children_of(reader.zk, path, SAMPLE_SIZE)
    if await _stores_entries(reader.zk, path, entry_names(names)):
        return []
    status = await read_lock_status(reader.zk, path)
    return [status] if status.has_item_locks else []


LOCKS: Final = Finder(read_lock, _lock_candidate, has_siblings=True)
"""Finds the locks, elections and semaphores that have contenders."""
ITEM_LOCKS: Final = Finder(_read_item_locks, _item_locks_candidate)


def lock_search(zk: Client, root: str, *, depth_first: bool = False) -> RecipeSearch[LockStatus]:
    return RecipeSearch(zk, root, [LOCKS, ITEM_LOCKS], depth_first=depth_first)


async def _stores_entries(zk: Client, path: str, entries: list[str]) -> bool:
    """Whether the children `entries` are a queue's entries, which are persistent, and not their locks. The
    last ones are checked, because consumers delete the first ones."""
    return bool(await filter_persistent(zk, path, entries[-ENTRY_SAMPLE_SIZE:]))


def _may_be_lock(path: str, names: Sequence[str]) -> bool:
    sample = [*names[:SAMPLE_SIZE], *(name for name in names[SAMPLE_SIZE:] if len(name) >= GUID_LENGTH)]
    if any(contender.kind is not Kind.UNKNOWN for contender in parse_contenders(sample)):
        return True
    return lock_paths(path, sample).permits is not None


def _has_recognized_contender(status: LockStatus) -> bool:
    """Persistent znodes may have the names of contenders by chance, and any znode may end in a number."""
    unrecognized = (Kind.UNKNOWN.value, ITEM)
    return any(each.stat.ephemeral_owner and each.kind not in unrecognized for each in status.contenders)


async def why_not_a_lock(zk: Client, status: LockStatus) -> str:
    """Return an explanation if the contenders are the waiters of another recipe, and otherwise "". The first
    of such waiters looks like the holder of a lock. `status` must have a contender."""
    path = status.path
    first = status.contenders[0]
    parent, _, name = path.rpartition("/")
    if name == WAITERS and first.data.isdigit():
        return f"{path} is the wait queue of the rate limiter {parent or '/'}, and has no holder"
    if (queue := queue_of_idle_consumers(path)) and not first.data and await _exists(zk, queue):
        return f"{path} is the wait queue of the idle consumers of {queue}, and has no holder"
    if semaphore := await _semaphore_of_queue(zk, path, first):
        return f"{path} is the wait queue of a semaphore; use the semaphore's path, {semaphore}"
    return ""


def _kazoo_semaphore_of(path: str) -> str | None:
    """Return the path of the semaphore in kazoo's layout whose wait queue would be at `path`."""
    semaphore = path.rpartition("-")[0]
    with suppress(ValueError):  # it is not a valid path for a semaphore
        if semaphore_paths(KAZOO, semaphore).queue == path:
            return semaphore
    return None


async def _semaphore_of_queue(zk: Client, path: str, first: ContenderStatus) -> str | None:
    """Return the path of the semaphore whose wait queue is at `path`, if there is one."""
    if kazoo := _kazoo_semaphore_of(path):
        return kazoo
    curator = path.rpartition("/")[0] or "/"
    paths = semaphore_paths(CURATOR, curator)
    if paths.queue != path or not first.name.startswith(CURATOR.head):
        return None
    with suppress(NoAuth):  # permits that may not be read are assumed to exist
        if not await _is_curator_semaphore(zk, curator):
            return None
    return curator


async def _exists(zk: Client, path: str) -> bool:
    try:
        return await zk.exists(path) is not None
    except NoAuth:
        return True


async def read_lock_status(
    zk: Client,
    path: str,
    watch: Watch | None = None,
    *,
    with_participants: bool = False,
    with_waiter_owners: bool = True,
) -> LockStatus:
    """Return the holders and waiters at `path`, and optionally the participants of a double barrier there.
    `watch` fires when they may have changed. The owner of each holder, and optionally of each waiter, costs
    a request."""
    names = await children_or_empty(zk, path, watch)
    paths = lock_paths(path, names)
    if paths.permits is not None and not paths.mixed and not await _is_curator_semaphore(zk, path, watch):
        paths = lock_paths(path, [name for name in names if name != "leases"])
    is_transient = any(limit_in_name(name) is not None for name in names)
    # Other znodes are named by GUIDs, too.
    if paths.mixed and not is_transient and not await _is_kazoo_semaphore(zk, path):
        paths = LockPaths(path)
    if paths.permits is None and not parse_contenders(names):
        paths = await _semaphore_without_holders(zk, path, names, watch) or paths
    permits: list[ContenderStatus] = []
    if paths.permits is not None:  # before the queue, as `granted_permits` requires
        permit_names = names if paths.permits == path else await children_or_empty(zk, paths.permits, watch)
        permits = await _read_permits(zk, paths.permits, list(filter(paths.is_permit, permit_names)))
    queue_names = names if paths.queue == path else await children_or_empty(zk, paths.queue, watch)
    queue_names = [name for name in queue_names if not is_participant_name(name)]
    queued = await _read_wait_queue(zk, paths, queue_names, with_waiter_owners=with_waiter_owners)
    contenders = (*granted_permits(permits, queued), *queued)
    participants = await _read_participants(zk, path, names) if with_participants else ()
    now_ms = round(time.time() * 1000)
    parents = tuple(filter(None, [paths.queue, paths.permits]))
    status = LockStatus(path, contenders, now_ms, participants=participants, parents=parents)
    return replace(status, queue_command=queue_command(path, names, has_item_locks=status.has_item_locks))


async def _semaphore_without_holders(
    zk: Client, path: str, names: Sequence[str], watch: Watch | None
) -> LockPaths | None:
    """Return the paths of the semaphore at `path`, which has no permits, if it has waiters."""
    curator = semaphore_paths(CURATOR, path)
    if curator.queue.rpartition("/")[2] in names:
        with suppress(NoAuth):  # it is more likely to be a program's own parent of locks
            if await _is_curator_semaphore(zk, path, watch):
                return LockPaths(curator.queue, curator.permits)
    if not path.rstrip("/"):
        return None
    kazoo = semaphore_paths(KAZOO, path)
    with suppress(NoAuth):
        if parse_contenders(await children_or_empty(zk, kazoo.queue, watch)):
            return LockPaths(kazoo.queue, kazoo.permits, mixed=True)
    return None


async def _read_wait_queue(
    zk: Client, paths: LockPaths, names: list[str], *, with_waiter_owners: bool
) -> list[ContenderStatus]:
    """Return the contenders among the children `names` of `paths.queue`, in order."""
    item_names = entry_names(names)
    items = set(item_names)
    if await _stores_entries(zk, paths.queue, item_names):
        names = [name for name in names if name not in items]
    persistent = await filter_persistent(zk, paths.queue, ambiguous_names(parse_contenders(names)))
    queue = ordered_queue(name for name in names if name not in persistent)
    # In a semaphore, even the contender at the front of the queue is still waiting for a permit.
    is_lock = paths.permits is None
    entries = [
        (each.name, ITEM, True) if each.name in items else (each.name, each.kind.value, is_first and is_lock)
        for each, is_first in queue
    ]
    return await _read_contenders(zk, paths.queue, entries, with_waiter_owners=with_waiter_owners)


def is_participant_name(name: str) -> bool:
    """Whether a double barrier uses this name. If it ends in ten digits, they are not a sequence number."""
    return is_coord_member(name) or _PLAIN_GUID.fullmatch(name) is not None


async def _read_participants(zk: Client, path: str, names: Sequence[str]) -> tuple[ContenderStatus, ...]:
    """Return the participants of a double barrier, the oldest first. At least one must be a coord client,
    because kazoo and Curator name their znodes with plain GUIDs, as other recipes do."""
    if not any(map(is_coord_member, names)):
        return ()
    try:
        return tuple(await read_ephemeral_children(zk, path, names, "barrier"))
    except NoAuth:
        return ()  # unreadable participants must not change the exit code


async def read_ephemeral_children(
    zk: Client, parent: str, names: Sequence[str], kind: str
) -> list[ContenderStatus]:
    """Return the ephemeral znodes among the children `names`, with their owners, the oldest first."""
    children = await _read_contenders(zk, parent, [(name, kind, False) for name in names])
    ephemeral = [child for child in children if child.stat.ephemeral_owner]
    return sorted(ephemeral, key=lambda child: child.stat.czxid)


async def _is_curator_semaphore(zk: Client, path: str, watch: Watch | None = None) -> bool:
    """Whether the znode has a permit or a waiter of Curator's semaphore. Its children ``leases`` and
    ``locks`` could also be separate locks."""
    paths = semaphore_paths(CURATOR, path)
    permit_names = await children_or_empty(zk, paths.permits, watch)
    if any(map(is_curator_permit, permit_names)):
        return True
    if _may_be_lock(paths.permits, permit_names):
        return False
    queue_names = await children_or_empty(zk, paths.queue, watch)
    if any(map(_is_waiter_for_curator_permit, queue_names)):
        return True
    return any(name.startswith(CURATOR.head) for name in queue_names) and await _exists(zk, paths.permits)


def _is_waiter_for_curator_permit(name: str) -> bool:
    """Whether this is one of coord's waiters, which do not create the parent of the permits in advance."""
    return name.startswith(CURATOR.head) and Demand.published_in(name) is not None


async def _is_kazoo_semaphore(zk: Client, path: str) -> bool:
    """Whether the znode stores a limit or has a wait queue. kazoo stores no limit in a znode that already
    existed, and the wait queue of coord's clients is deleted when it is empty."""
    paths = semaphore_paths(KAZOO, path)
    try:
        data, _ = await zk.get(path)
        paths.decode(data)
    except (NoNode, ValueError):
        return await _exists(zk, paths.queue)
    return True


async def _read_permits(zk: Client, parent: str, names: Sequence[str]) -> list[ContenderStatus]:
    """Return the permits among `names`, the oldest first."""
    persistent = await filter_persistent(zk, parent, names)
    permits = [(name, Kind.PERMIT.value, True) for name in names if name not in persistent]
    return sorted(await _read_contenders(zk, parent, permits), key=lambda holder: holder.stat.czxid)


async def _read_contenders(
    zk: Client, parent: str, entries: Sequence[tuple[str, str, bool]], *, with_waiter_owners: bool = True
) -> list[ContenderStatus]:
    """Read the znode of each (name, kind, holds) below `parent`, and skip those that were deleted."""
    roles = {f"{parent.rstrip('/')}/{name}": (kind, holds) for name, kind, holds in entries}
    named = [path for path, (_, holds) in roles.items() if holds or with_waiter_owners]
    owners = dict(zip(named, await owner_names(zk, named), strict=True))
    nodes = await get_many(zk, list(roles))
    return [
        ContenderStatus(holds, kind, path, node.data, node.stat, owners.get(path, ""))
        for (path, (kind, holds)), node in zip(roles.items(), nodes, strict=True)
        if node is not None
    ]
