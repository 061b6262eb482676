"""The tree walk behind the searches for znodes, locks and jobs.

Unlike `walk.Walk`, it yields the children of each znode together, and skips the subtrees that it may not
read.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable

from coord import Client, CoordError, GetChildren, NoAuth
from coord.client.compound_operations import next_list_count, read_many
from coord.client.protocol.requests import check_listed_paths
from coord.tools.formats import sort_names

WIDE_CHILDREN, COUNT_REQUESTS_MAX = 5000, 20
"""A znode with many children is usually a queue, whose children have no children. One getAllChildrenNumber
request confirms that without listing each child. Such requests are limited because each makes the server scan
all znodes."""


class SearchWalk:
    """Lists the children of every znode under `root`. Parents come first, and siblings are sorted by name.

    By default the nearest znodes come first, which requires the paths of a whole level in memory. With
    `depth_first`, the walk keeps only the children of one batch for each level.

    A znode that has been deleted in the meantime, or may not be read, is treated as having no children.
    However, the paths in `known` count as the children of a parent that may not be read.
    """

    def __init__(
        self, zk: Client, root: str, *, depth_first: bool = False, known: Iterable[str] = ()
    ) -> None:
        self._zk = zk
        self._root = root
        self._depth_first = depth_first
        self._queue = deque([root])
        self._batch_size = 1
        self._count_requests = 0
        self._skipped: set[str] = set()
        self._known_children: dict[str, list[str]] = {}
        for path in set(known):
            parent, _, name = path.rpartition("/")
            if name:
                self._known_children.setdefault(parent or "/", []).append(name)
        self.seen = 1
        """The number of znodes found so far."""
        self.hidden: list[str] = []
        """The znodes so far whose children this client may not list."""

    @property
    def is_done(self) -> bool:
        return not self._queue

    def skip(self, paths: Iterable[str]) -> None:
        """Do not list these znodes or anything below them, unless the walk has entered them already."""
        self._skipped.update(paths)

    def skips(self, path: str) -> bool:
        return path in self._skipped

    async def next_batch(self) -> list[tuple[str, list[str]]]:
        """Read the next batch of znodes. Returns the path and the child names of those that have children."""
        count = min(self._batch_size, len(self._queue))
        batch = [self._queue.popleft() for _ in range(count)]
        paths = [path for path in batch if path not in self._skipped]
        if paths != [self._root]:
            check_listed_paths(self._zk.chroot, paths, "search")
        replies = await read_many(self._zk, [GetChildren(path) for path in paths], batch=count)
        self.hidden += [path for path, reply in zip(paths, replies, strict=True) if isinstance(reply, NoAuth)]
        child_lists = [
            self._known_children.get(path) if isinstance(reply, NoAuth) else reply
            for path, reply in zip(paths, replies, strict=True)
        ]
        listed = [
            (path, sort_names(names))
            for path, names in zip(paths, child_lists, strict=True)
            if names and isinstance(names, list)
        ]
        children: list[str] = []
        for path, names in listed:
            self.seen += len(names)
            if not await self._is_flat(path, len(names)):
                prefix = path.rstrip("/")
                children.extend(f"{prefix}/{name}" for name in names)
        if self._depth_first:
            self._queue.extendleft(reversed(children))
        else:
            self._queue.extend(children)
        longest = max((len(names) for _, names in listed), default=1)
        self._batch_size = next_list_count(self._batch_size, longest)
        return listed

    async def _is_flat(self, path: str, children: int) -> bool:
        """Return whether the znode is known to have no grandchildren. Only wide znodes are checked."""
        if children < WIDE_CHILDREN or self._count_requests == COUNT_REQUESTS_MAX:
            return False
        self._count_requests += 1
        try:
            return await self._zk.count_descendants(path) == children
        except CoordError:  # deleted in the meantime, or the server cannot count
            return False
