"""Scans the `RecentChanges` for those that a cache has missed.

A scan ends as soon as it has cost as much as a reread of the cache's subtree would. A reconnect thus costs
the server at most about twice the cheaper way. Costs are in the scheduler's units of about ten
microseconds. docs/design/resuming_caches.md has the rules.
"""

from __future__ import annotations

from collections.abc import Generator, Iterable
from typing import Final

from coord.limits import MISSED_CHANGES_MAX, MISSED_PATHS_BYTES_MAX, STEP_COST
from coord.state.acl import AccessList
from coord.state.reads import Caller
from coord.state.recent_changes import PackedBatch
from coord.state.steps import ReadSteps
from coord.state.tree import Tree
from coord.wire.cache_resumption import MissedChanges
from coord.wire.paths import is_within
from coord.wire.records import EventType, Perms

ACL_CHANGED: Final = EventType.DATA_WATCH_REMOVED
"""The type of a setACL in the history. No other change has it."""

SHORT_SCAN_COST: Final = 100
"""A scan that cannot cost more counts as a medium read."""

_CHILDREN_CHANGED: Final = int(EventType.CHILDREN_CHANGED)
_DELETED: Final = int(EventType.DELETED)

_REREAD_COST: Final = 20  # the round trips of the smallest reread
_ZNODE_COST: Final = 1  # reading one znode, in a reread or after a scan
_DATA_BYTE_COST: Final = 0.001  # sending a byte of a znode's data
_SEARCH_COST: Final = 0.03  # searching the paths of one batch for the root
_SEARCHED_CHARACTER_COST: Final = 0.0001
_UNPACK_COST: Final = 0.1  # unpacking one batch
_UNPACKED_CHANGE_COST: Final = 0.005
_CHANGE_COST: Final = 0.06  # filtering one change
_PERMISSION_COST: Final = 0.2  # checking an ACL that is in use
_DECODED_BYTE_COST: Final = 0.03  # decoding and checking any other ACL
_PIECE_COST: Final = 5  # of the changes that are filtered between two comparisons
_SCAN_STEP_COST: Final = STEP_COST // 5


class RereadCost:
    """The cost of reading a subtree. It visits only as much of the subtree as each comparison needs."""

    def __init__(self, tree: Tree, root: str) -> None:
        self._nodes = tree.nodes
        self.counted: float = _REREAD_COST
        """The cost of the part that has been visited."""
        self._unvisited: list[Iterable[str]] = [(root,)]  # znodes whose data and children do not count yet

    def is_below(self, cost: float) -> bool:
        while self.counted < cost and self._unvisited:
            for node in filter(None, map(self._nodes.get, self._unvisited.pop())):
                self.counted += _DATA_BYTE_COST * len(node.data or b"")
                if node.children:
                    self.counted += _ZNODE_COST * len(node.children)
                    self._unvisited.append(node.children)
        return self.counted < cost


def find_changes(
    tree: Tree, client: Caller, root: str, batches: list[PackedBatch]
) -> ReadSteps[MissedChanges]:
    """Return the changes at or below `root`, or the reason why the client must reread."""
    reread = RereadCost(tree, root)
    scan = _scan(tree, client, root, batches)
    cost = 0.0
    reported = 0.0
    while not reread.is_below(cost):
        if cost - reported >= _SCAN_STEP_COST:
            yield min(int(cost - reported), STEP_COST)
            reported = cost
        next_check = min(reread.counted, reported + _SCAN_STEP_COST)
        try:
            while cost <= next_check:
                cost += next(scan)
        except StopIteration as end:
            missed: MissedChanges = end.value
            if not reread.is_below(_ZNODE_COST * len(missed.written)):
                return missed
            break
    return MissedChanges("that is cheaper than finding the changes", [], [])


def _scan(
    tree: Tree, client: Caller, root: str, batches: list[PackedBatch]
) -> Generator[float, None, MissedChanges]:
    """Yield the cost of each piece of work. The cost of unpacking or decoding comes before that work."""
    deleted: dict[str, None] = {}
    written: dict[str, None] = {}
    readable: set[bytes] = set()  # the ACLs that have passed the check
    size = 0
    unreported = 0.0
    for batch in batches:
        cost = _SEARCH_COST + _SEARCHED_CHARACTER_COST * len(batch.paths)
        if root not in batch.paths:
            yield cost
            continue
        yield cost + _UNPACK_COST + _UNPACKED_CHANGE_COST * len(batch.types)
        for type_, path, acl in batch.changes():
            unreported += _CHANGE_COST
            if unreported >= _PIECE_COST:
                yield unreported
                unreported = 0.0
            if type_ == _CHILDREN_CHANGED or not is_within(path, root):
                continue
            if type_ == ACL_CHANGED:
                return MissedChanges("an ACL has changed", [], [])
            if acl not in readable:
                if not (yield from _may_read(tree, client, path, acl)):
                    return MissedChanges("a znode has changed that the client may not read", [], [])
                readable.add(acl)
            paths = deleted if type_ == _DELETED else written
            size += 0 if path in paths else len(path.encode())
            paths[path] = None
            if len(deleted) + len(written) > MISSED_CHANGES_MAX or size > MISSED_PATHS_BYTES_MAX:
                return MissedChanges("too many znodes have changed", [], [])
    return MissedChanges("", list(deleted), list(written))


def _may_read(tree: Tree, client: Caller, path: str, encoded: bytes) -> Generator[float, None, bool]:
    """Check the ACL that `path` had at a change. If the znode still has it, it need not be decoded."""
    node = tree.nodes.get(path)
    if node is not None and node.acl.encoded == encoded:
        acl = node.acl
        yield _PERMISSION_COST
    else:
        yield _DECODED_BYTE_COST * len(encoded)
        acl = AccessList.from_encoded(encoded)
    return acl.allows(Perms.READ, client.identities)
