"""The data structure of `Cache`: a copy of a subtree that turns read results into change events. Sans-I/O.

- The copy never has a znode without its parent. Parents are added before their children, and children are
  removed before their parents.
- A list of children is up to date while the znode's pzxid equals its value from before the listing.
- A znode that was deleted and recreated yields `Removed` and `Added` instead of `Updated`, even if its data
  and version are the same. So does a znode that was created again after the servers had lost their data.
- To save memory and time with 100,000 znodes, equal numbers and paths share one object, and sorted lists are
  cached until they change.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from typing import Final

from coord import Node, Stat
from coord.client.versions import identity_of, version_of
from coord.wire.paths import join, parent_of


@dataclass(frozen=True, slots=True)
class Added:
    """A new znode."""

    path: str
    node: Node


@dataclass(frozen=True, slots=True)
class Updated:
    """The znode's data was set. `old` is the node as last read; states in between may have been missed."""

    path: str
    node: Node
    old: Node


@dataclass(frozen=True, slots=True)
class Removed:
    """A znode that no longer exists; `node` is as it was last read."""

    path: str
    node: Node


Change = Added | Updated | Removed


class TreeCopy:
    """The znodes from `root` down to `depth` levels below it (None for all levels)."""

    def __init__(self, root: str, depth: int | None = None) -> None:
        self.root: Final = root
        self.depth: Final = depth
        self.nodes: Final[dict[str, Node]] = {}
        self._child_paths: dict[str, set[str]] = {}  # by parent
        self._listed_at: dict[str, int] = {}  # the znode's pzxid before its children were listed
        self._names: dict[str, list[str]] = {}  # a cache of sorted child names
        self._paths: list[str] | None = None  # all paths, sorted

    def covers(self, path: str) -> bool:
        """Whether the znode belongs to this copy, if it exists."""
        level = self._level(path)
        return level is not None and (self.depth is None or level <= self.depth)

    def covers_children(self, path: str) -> bool:
        level = self._level(path)
        return level is not None and (self.depth is None or level < self.depth)

    def _level(self, path: str) -> int | None:
        """The number of levels below the root; None for a path outside the subtree."""
        if path == self.root:
            return 0
        above = "/" if self.root == "/" else self.root + "/"
        return path.count("/", len(above)) + 1 if path.startswith(above) else None

    def children(self, path: str) -> list[str]:
        """The names of the known children, sorted. Raises KeyError if the znode itself is not known."""
        if path not in self.nodes:
            raise KeyError(path)
        names = self._names.get(path)
        if names is None:
            names = self._names[path] = sorted(
                child.rpartition("/")[2] for child in self._child_paths.get(path, ())
            )
        return list(names)

    def paths(self) -> list[str]:
        """All paths, parents before their children. Do not change the list."""
        if self._paths is None:
            self._paths = sorted(self.nodes)
        return self._paths

    def child_paths(self, path: str) -> list[str]:
        return list(self._child_paths.get(path, ()))

    def knows_children(self, path: str, stat: Stat) -> bool:
        """Whether the known children are up to date according to the znode's `stat`."""
        count = len(self._child_paths.get(path, ()))
        return count == stat.num_children and (not count or self._listed_at.get(path) == stat.pzxid)

    # -- updates from reads --------------------------------------------------------------------------

    def update(self, path: str, node: Node) -> list[Change]:
        """Store a znode that was read, and return the changes. If its parent is not in the copy, it is
        ignored, and will be read again after the parent's children have been listed."""
        if path != self.root and parent_of(path) not in self.nodes:
            return []
        old = self.nodes.get(path)
        if old is not None and version_of(old) == version_of(node):
            return []  # other fields of the Stat may be new, but they cause no event
        node = Node(node.data, compact_stat(node.stat))
        if old is not None and identity_of(old.stat) == identity_of(node.stat):
            self.nodes[path] = node
            return [Updated(path, node, old)]
        changes = self.remove(path)
        self.nodes[path] = node
        self._paths = None
        if path != self.root:
            self._child_paths.setdefault(parent_of(path), set()).add(path)
            self._names.pop(parent_of(path), None)
        return [*changes, Added(path, node)]

    def remove(self, path: str) -> list[Change]:
        """Remove a znode and its descendants, and return the changes."""
        if path not in self.nodes:
            return []
        self._paths = None
        if path != self.root:
            self._child_paths[parent_of(path)].discard(path)
            self._names.pop(parent_of(path), None)
        removed = [path]
        for current in removed:  # the list grows: each znode comes after its parent
            removed += self._child_paths.pop(current, ())
            self._names.pop(current, None)
            self._listed_at.pop(current, None)
        return [Removed(current, self.nodes.pop(current)) for current in reversed(removed)]

    def prune_children(self, path: str, names: Collection[str], pzxid: int = 0) -> list[Change]:
        """Remove the known children that are not in `names`, and return the changes. `pzxid` is the znode's
        pzxid from before the listing."""
        if pzxid:
            self._listed_at[path] = pzxid
        known = self._child_paths.get(path)
        if not known:
            return []
        missing = known.difference(join(path, name) for name in names)
        return [change for child in sorted(missing) for change in self.remove(child)]


def compact_stat(stat: Stat) -> Stat:
    """Return an equal Stat whose equal fields share one int object, as most do in an unmodified znode."""
    czxid, mzxid, ctime, mtime, version, cversion, aversion, owner, length, children, pzxid = stat
    mzxid = czxid if mzxid == czxid else mzxid
    mtime = ctime if mtime == ctime else mtime
    pzxid = czxid if pzxid == czxid else pzxid
    return Stat(czxid, mzxid, ctime, mtime, version, cversion, aversion, owner, length, children, pzxid)


def difference(old: Mapping[str, Node], new: Mapping[str, Node]) -> list[Change]:
    """Return the changes that turn `old` into `new`."""
    removed: set[str] = set()
    for path in sorted(old):  # a path sorts after that of its parent
        is_kept = path in new and identity_of(old[path].stat) == identity_of(new[path].stat)
        if not is_kept or parent_of(path) in removed:
            removed.add(path)
    changes: list[Change] = [Removed(path, old[path]) for path in sorted(removed, reverse=True)]
    for path in sorted(new):
        if path not in old or path in removed:
            changes.append(Added(path, new[path]))
        elif version_of(old[path]) != version_of(new[path]):
            changes.append(Updated(path, new[path], old[path]))
    return changes


def apply_changes(changes: Iterable[Change], nodes: dict[str, Node]) -> dict[str, Node]:
    """Apply the changes to `nodes`, in place, and return it."""
    for change in changes:
        if isinstance(change, Removed):
            del nodes[change.path]
        else:
            nodes[change.path] = change.node
    return nodes
