"""`Node` is one znode in the server's tree. This module also computes the hashes of znodes.

A node does not know its own path. Its `children` are full paths, the same string objects as the keys of
`Tree.nodes`, or None if it has no children. `creates` counts all children ever created, for sequence numbers.
The cversion that clients see also counts deletions: ``2 * creates - number of children``.

The sum of all znodes' hashes is the tree's *fingerprint*, which members compare. Snapshots store its lower 64
bits. A hash consists of three CRC-32 values: *low* covers `pack_first` and the data, *middle* continues that
with the path, and *high* covers `pack_second` and the path.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from itertools import repeat
from struct import Struct
from typing import Final
from zlib import crc32

from coord.state.acl import AccessList
from coord.wire.jute import Reader
from coord.wire.records import Stat, pack_stat


class Node:
    """One znode. Equal zxids, times and ACLs are shared objects, to save memory."""

    __slots__ = (
        "acl",
        "aversion",
        "children",
        "creates",
        "ctime",
        "czxid",
        "data",
        "mtime",
        "mzxid",
        "owner",
        "pzxid",
        "version",
    )

    def __init__(self, data: bytes | None, acl: AccessList, zxid: int, time_ms: int, owner: int) -> None:
        self.data = data
        self.acl = acl
        self.czxid = self.mzxid = self.pzxid = zxid
        self.ctime = self.mtime = time_ms
        self.version = self.aversion = self.creates = 0
        self.owner = owner
        """The id of the session that owns an ephemeral znode; otherwise 0."""
        self.children: dict[str, None] | None = None

    def pack_stat(self) -> bytes:
        children = self.children
        count = len(children) if children else 0
        data = self.data
        cversion = 2 * self.creates - count
        if not -0x80000000 <= cversion <= 0x7FFFFFFF:  # wraps like Java's int
            cversion = (cversion + (1 << 31)) % (1 << 32) - (1 << 31)
        return pack_stat(
            self.czxid,
            self.mzxid,
            self.ctime,
            self.mtime,
            self.version,
            cversion,
            self.aversion,
            self.owner,
            len(data) if data else 0,
            count,
            self.pzxid,
        )

    def stat(self) -> Stat:
        return Stat.read(Reader(self.pack_stat()))

    def _set_data(self, data: bytes | None, version: int, mzxid: int, mtime: int) -> None:
        self.data = data
        self.version = version
        self.mzxid = mzxid
        self.mtime = mtime

    def _set_acl(self, acl: AccessList, aversion: int) -> None:
        self.acl, self.aversion = acl, aversion


def new_siblings(node: Node, contents: Iterable[bytes | None]) -> Iterator[Node]:
    """Yield a copy of the newly created `node` for each item of `contents`, faster than the constructor."""
    new = Node.__new__
    acl = node.acl
    zxid = node.czxid
    time_ms = node.ctime
    owner = node.owner
    for data in contents:
        sibling = new(Node)
        sibling.data = data
        sibling.acl = acl
        sibling.czxid = sibling.mzxid = sibling.pzxid = zxid
        sibling.ctime = sibling.mtime = time_ms
        sibling.version = sibling.aversion = sibling.creates = 0
        sibling.owner = owner
        sibling.children = None
        yield sibling


pack_first: Final = Struct(">qqiiqI?").pack
"""Packs czxid, mzxid, version, aversion, owner, the ACL's checksum, and whether the data is null."""
pack_second: Final = Struct(">qqqqq").pack
"""Packs ctime, mtime, pzxid, creates and the lifetime (see `hash_of`)."""
NO_LIFETIME: Final = -1


def hash_of(path: str, node: Node, lifetime: int | None) -> int:
    """Return the hash of one znode. The two functions below and `TreeLoader` inline the same computation.

    `lifetime` is the TTL in ms, 0 for a container, -2 for an implicit parent, or None for any other znode.
    """
    data = node.data
    first = pack_first(
        node.czxid, node.mzxid, node.version, node.aversion, node.owner, node.acl.crc, data is None
    )
    low = crc32(data or b"", crc32(first))
    second = pack_second(
        node.ctime, node.mtime, node.pzxid, node.creates, NO_LIFETIME if lifetime is None else lifetime
    )
    name = path.encode()
    return crc32(name, crc32(second)) << 64 | crc32(name, low) << 32 | low


def sum_of_hashes(paths: Iterable[str], nodes: Mapping[str, Node], lifetimes: Mapping[str, int]) -> int:
    """Return the sum of `hash_of` over those `paths` that are in `nodes`. There may be a million."""
    lows = middles = highs = 0
    node_at, lifetime_of = nodes.get, lifetimes.get
    for path in paths:
        node = node_at(path)
        if node is None:
            continue
        data = node.data
        first = pack_first(
            node.czxid, node.mzxid, node.version, node.aversion, node.owner, node.acl.crc, data is None
        )
        second = pack_second(node.ctime, node.mtime, node.pzxid, node.creates, lifetime_of(path, NO_LIFETIME))
        name = path.encode()
        low = crc32(data or b"", crc32(first))
        lows += low
        middles += crc32(name, low)
        highs += crc32(name, crc32(second))
    return (highs << 64) + (middles << 32) + lows


def sum_of_sibling_hashes(node: Node, contents: Mapping[str, bytes | None]) -> int:
    """Return the sum of `hash_of` over new znodes that differ from `node` only in their path and data."""
    fields = node.czxid, node.mzxid, node.version, node.aversion, node.owner, node.acl.crc
    null_crc = crc32(pack_first(*fields, True))
    first_crc = crc32(pack_first(*fields, False))
    second_crc = crc32(pack_second(node.ctime, node.mtime, node.pzxid, node.creates, NO_LIFETIME))
    names = list(map(str.encode, contents))
    lows = [null_crc if data is None else crc32(data, first_crc) for data in contents.values()]
    highs = sum(map(crc32, names, repeat(second_crc)))
    return (highs << 64) + (sum(map(crc32, names, lows)) << 32) + sum(lows)
