"""`Client.delete_recursive`: deletes a subtree depth first, in the order in which the server lists it.

Every znode is listed before it is deleted, so one that may not be read is never deleted. The requests that
list siblings or delete adjacent leaves are pipelined. They are not combined, because a server with a lowered
`jute.maxbuffer` would close the connection. A leaf whose deletion is refused is tried again by itself, which
raises its error or finds its new child.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from itertools import groupby
from typing import Final, NamedTuple

from coord.client.compound_operations import next_list_count, send_together, size_in_batch
from coord.client.conflict_backoff import count_conflict
from coord.client.observer import expecting
from coord.client.operations import Operations
from coord.client.protocol.requests import check_listed_paths
from coord.errors import NoNode, NotEmpty
from coord.wire.paths import join

ATOMIC_ATTEMPTS: Final = 3
ATOMIC_BYTES_MAX: Final = 64 * 1024
"""The size limit for a transaction that deletes a whole subtree."""
FIRST_LIST_COUNT: Final = 4


class _Child(NamedTuple):
    path: str
    names: list[str] | None
    """The znode's own children, or None if it must be listed again."""


async def delete_subtree(zk: Operations, path: str, names: list[str] | None = None) -> None:
    """Delete the znode and its descendants. `names` are its children, if they have been listed."""
    if names is None:
        names = await zk.children(path)
    while True:
        children = _Children(zk, path, names)
        while child := await children.next():
            with suppress(NoNode):
                await delete_subtree(zk, *child)
        try:
            await zk.delete(path)
            return
        except NotEmpty:
            count_conflict(path)
        deleted = set(names)
        names = await zk.children(path)
        were_recreated = bool(names) and deleted.issuperset(names)
        if were_recreated and await _delete_atomically(zk, path):
            return


class _Children:
    """Deletes those children of one znode that need no request of their own, and returns the others."""

    def __init__(self, zk: Operations, path: str, names: Sequence[str]) -> None:
        self._zk = zk
        self._parent = path
        self._unlisted = deque(names)
        self._listed: deque[list[_Child]] = deque()  # runs of leaves, and runs of other znodes
        self._singles: deque[_Child] = deque()
        self._list_count = FIRST_LIST_COUNT

    async def next(self) -> _Child | None:
        """Return the next child that the caller must delete. All earlier ones are gone."""
        while not self._singles:
            if self._listed:
                run = self._listed.popleft()
                self._singles += await self._delete_leaves(run) if _is_leaf(run[0]) else run
            elif self._unlisted:
                await self._list(self._take_batch())
            else:
                return None
        return self._singles.popleft()

    def _take_batch(self) -> list[str]:
        count = min(self._list_count, len(self._unlisted))
        return [join(self._parent, self._unlisted.popleft()) for _ in range(count)]

    async def _list(self, paths: Sequence[str]) -> None:
        check_listed_paths(self._zk._chroot.path, paths, "delete_recursive")
        with expecting(self._zk, NoNode):
            results = await send_together([self._zk._children(path) for path in paths])
        children = [
            _Child(path, result if isinstance(result, list) else None)
            for path, result in zip(paths, results, strict=True)
            if not isinstance(result, NoNode)
        ]
        self._listed += (list(run) for _, run in groupby(children, _is_leaf))
        longest = max((len(child.names or ()) for child in children), default=0)
        self._list_count = next_list_count(self._list_count, longest)

    async def _delete_leaves(self, leaves: Sequence[_Child]) -> list[_Child]:
        """Return the znodes whose deletion the server has refused."""
        with expecting(self._zk, NoNode, NotEmpty):
            results = await send_together([self._zk._delete(leaf.path) for leaf in leaves])
        return [
            _Child(leaf.path, None)
            for leaf, result in zip(leaves, results, strict=True)
            if result is not None and not isinstance(result, NoNode)
        ]


def _is_leaf(child: _Child) -> bool:
    return child.names == []


async def _delete_atomically(zk: Operations, path: str) -> bool:
    """Delete a small subtree in one transaction, and return False if it is large or keeps changing. This is
    needed if other clients recreate each znode as soon as it is deleted, as queue consumers do."""
    for _ in range(ATOMIC_ATTEMPTS):
        paths = [path]
        size = 0
        with suppress(NoNode, NotEmpty):
            for parent in paths:
                below = [join(parent, name) for name in await zk.children(parent)]
                size += sum(size_in_batch(zk, child) for child in below)
                if size > ATOMIC_BYTES_MAX:
                    return False
                paths += below
            async with zk.transaction() as transaction:
                for descendant in reversed(paths):
                    transaction.delete(descendant)
            return True
    return False
