"""Lists the children of a znode in pages, in creation order. This is coord's extension of getChildren2.

With each page, the client gets a *position* (a cursor), with which it can ask any member for the next page.
Together, the pages contain the children that existed at the time of the first page, except those deleted in
the meantime. Children with the same czxid, which one multi has created, are never split across pages, so a
page may exceed the requested size.

`Node.children` is a dict in creation order, which is copied into a cached list. A page then costs a binary
search plus its size. Code that breaks the order, such as loading a snapshot, calls `mark_unsorted` or `sort`.
"""

from __future__ import annotations

import struct
from collections.abc import Mapping
from typing import Final, NamedTuple

from coord.errors import ErrorCode
from coord.state.node import Node
from coord.state.refused import Refused

LISTS_MAX: Final = 4
"""The maximum number of znodes whose list of children is cached. A list takes 8 bytes per child."""
UNSORTED_MAX: Final = 1000  # the number of znodes whose children may await sorting

_POSITION: Final = struct.Struct(">qq")
"""A position is (`until`, `after`): the zxid at the first page, and the czxid of the last child listed."""


class _Listing(NamedTuple):
    node: Node
    creates: int  # the number of children ever created under `node` when the list was made
    zxid: int
    """The state's zxid when the list was made. A listed child with a later czxid was recreated since."""
    paths: list[str]


class Paginator:
    """Returns pages of children for one tree, and caches the lists that they are cut from."""

    def __init__(self, nodes: Mapping[str, Node]) -> None:
        self._nodes = nodes
        self._listings: dict[str, _Listing] = {}
        self._unsorted: dict[str, None] = {}

    def __len__(self) -> int:
        return len(self._listings)

    def mark_unsorted(self, path: str) -> None:
        """Record that the children of `path` are out of creation order. They are sorted on demand."""
        self._listings.pop(path, None)
        self._unsorted[path] = None
        if len(self._unsorted) > UNSORTED_MAX:
            self.sort(next(iter(self._unsorted)))

    def page(self, path: str, zxid: int, limit: int, position: bytes) -> tuple[list[str], bytes]:
        """Return the paths of about `limit` children, and the next page's position (b"" after the last page).

        The znode at `path` must exist, and `zxid` is the state's zxid. Raises `Refused` for a malformed
        position.
        """
        until, after = _decode_position(position) if position else (zxid, -1)
        listing = self._listing(path, zxid, until)
        nodes = self._nodes
        paths = listing.paths
        page: list[str] = []
        for index in range(self._index_after(after, listing), len(paths)):
            node = nodes.get(child := paths[index])
            if node is None or node.czxid > listing.zxid:  # deleted since, and perhaps created again
                continue
            if node.czxid > until:
                break
            if len(page) >= limit and node.czxid != after:
                return page, _POSITION.pack(until, after)
            page.append(child)
            after = node.czxid
        return page, b""

    def _listing(self, path: str, zxid: int, until: int) -> _Listing:
        node = self._nodes[path]
        listing = self._listings.pop(path, None)
        if path in self._unsorted:
            self.sort(path)
        # The list is outdated if it may lack a child that was created before the first page.
        is_outdated = listing is not None and listing.creates != node.creates and listing.zxid < until
        if listing is None or listing.node is not node or is_outdated:
            listing = _Listing(node, node.creates, zxid, list(node.children or ()))
        if len(self._listings) >= LISTS_MAX:
            del self._listings[next(iter(self._listings))]
        self._listings[path] = listing  # the most recently used listing comes last
        return listing

    def _index_after(self, czxid: int, listing: _Listing) -> int:
        """Find the first child with a later czxid by binary search, skipping children that were deleted."""
        nodes, paths = self._nodes, listing.paths
        low = 0
        high = len(paths)
        while low < high:
            index = middle = (low + high) // 2
            while index < high and not _is_in_order(nodes.get(paths[index]), listing):
                index += 1
            if index < high and nodes[paths[index]].czxid <= czxid:
                low = index + 1
            else:
                high = middle
        return low

    def sort(self, path: str) -> None:
        self._unsorted.pop(path, None)
        nodes = self._nodes
        node = self._nodes.get(path)
        if node is not None and node.children:
            node.children = dict.fromkeys(sorted(node.children, key=lambda child: nodes[child].czxid))


def _is_in_order(node: Node | None, listing: _Listing) -> bool:
    """Whether a listed child has been neither deleted nor recreated since the list was made."""
    return node is not None and node.czxid <= listing.zxid


def _decode_position(position: bytes) -> tuple[int, int]:
    try:
        until, after = _POSITION.unpack(position)
    except struct.error:
        raise Refused(ErrorCode.BAD_ARGUMENTS) from None
    return until, after
