"""Encodes the state as it was at one zxid, in small steps, while later entries are applied to it.

The tree reports each znode before it changes, and `FrozenState` keeps a copy until it has encoded that path.
This needs far less memory than a fork, in which Python's reference counts cause nearly all pages to be
copied. The bytes are those of `Machine.snapshot`. docs/design/memory_limits.md has the reasons.
"""

from __future__ import annotations

import heapq
import math
from collections.abc import Generator, Iterator, Mapping
from contextlib import contextmanager
from copy import copy
from typing import Any, Final

from coord.errors import CoordError
from coord.state import snapshot_codec
from coord.state.acl import AccessList
from coord.state.machine import Machine
from coord.state.node import Node, hash_of
from coord.state.tree import DIGEST_MASK

PATHS_PER_STEP: Final = 5000
_COPY_BYTES: Final = 350
"""The memory that the copy of a znode takes besides its data."""

_OUT_OF_MEMORY: Final = "too much data has changed during the save: raise the server's memory limit"
_CORRUPT: Final = "the znodes in memory do not match their digest: restart the server"


class EncodingFailed(CoordError):
    """The frozen state cannot be encoded. The message gives the reason."""


class FrozenStates:
    """The frozen states of one server. Their copies share one capacity."""

    def __init__(self) -> None:
        self._capacity = math.inf
        self._states: list[FrozenState] = []

    @property
    def used(self) -> int:
        return sum(state.copied_bytes for state in self._states)

    def set_capacity(self, size: float) -> None:
        self._capacity = max(size, 0)
        self._enforce_capacity()

    def _enforce_capacity(self) -> None:
        while self.used > self._capacity:
            max(self._states, key=lambda state: state.copied_bytes).abandon(_OUT_OF_MEMORY)

    @contextmanager
    def freeze(self, machine: Machine) -> Iterator[FrozenState]:
        """Keep the present state during the block. No entry may be partly applied when the block begins."""
        state = FrozenState(machine)
        listeners = machine.tree.before_change

        def before_change(path: str) -> None:
            if state.keep(path):
                self._enforce_capacity()

        self._states.append(state)
        listeners.append(before_change)
        try:
            yield state
        finally:
            listeners.remove(before_change)
            self._states.remove(state)
            state.abandon("the state is no longer frozen")

    def abandon(self, reason: str) -> None:
        for state in self._states:
            state.abandon(reason)


class FrozenState:
    def __init__(self, machine: Machine) -> None:
        self.zxid: Final = machine.zxid
        self.digest: Final = machine.digest  # From now on, the tree reports the first change of every znode.
        self.copied_bytes = 0
        self._tree = tree = machine.tree
        self._header = snapshot_codec.header_of(
            tree, machine.sessions, machine.secret, machine.zxid, machine.feature_level
        )
        self._paths = list(tree.nodes)
        self._copies: dict[str, tuple[Node, int | None]] = {}  # each with its lifetime
        self._last_encoded = ""
        self._encoded_digest = 0
        self._failure = ""

    def keep(self, path: str) -> bool:
        """Copy a znode that is about to change or to be deleted. Return False if that is not necessary."""
        if path <= self._last_encoded or path in self._copies or self._failure:
            return False
        node = self._tree.nodes[path]
        if node.czxid > self.zxid:  # It was created after the state was frozen.
            return False
        self._copies[path] = copy(node), self._tree.lifetimes.get(path)
        self.copied_bytes += _size_of(node)
        return True

    def abandon(self, reason: str) -> None:
        """Free the copies. The next step then raises `EncodingFailed`."""
        self._failure = self._failure or reason
        self._copies.clear()
        self.copied_bytes = 0

    def steps(self, *, with_secret: bool = True) -> Iterator[bytes]:
        """Yield the chunks, and b"" after each step that has produced none. Raises `EncodingFailed`."""
        numbers = yield from self._sort()
        yield snapshot_codec.encode_header(
            self._header if with_secret else self._header._replace(secret=b""), numbers
        )
        yield from snapshot_codec.encode_rows(self._rows(numbers))
        if self._encoded_digest & DIGEST_MASK != self.digest:
            raise EncodingFailed(_CORRUPT)
        yield snapshot_codec.encode_trailer(len(self._paths), self.digest)

    def _sort(self) -> Generator[bytes, None, dict[AccessList, int]]:
        """Sort the paths, and return the ACLs' numbers. One call of `sorted` would take too long."""
        paths = self._paths
        runs = []
        while paths:
            runs.append(sorted(paths[-PATHS_PER_STEP:]))
            del paths[-PATHS_PER_STEP:]
            yield b""
        numbers: dict[AccessList, int] = {}
        for path in heapq.merge(*runs):
            paths.append(path)
            node, _ = self._znode(path)
            numbers.setdefault(node.acl, len(numbers))
            if len(paths) % PATHS_PER_STEP == 0:
                yield b""
        return numbers

    def _rows(self, numbers: Mapping[AccessList, int]) -> Iterator[list[Any]]:
        for path in self._paths:
            node, lifetime = self._znode(path)
            self._last_encoded = path
            if self._copies.pop(path, None):
                self.copied_bytes -= _size_of(node)
            self._encoded_digest += hash_of(path, node, lifetime)
            yield snapshot_codec.row_of(path, node, numbers[node.acl], lifetime)

    def _znode(self, path: str) -> tuple[Node, int | None]:
        """Return the node and the lifetime that `path` had when the state was frozen."""
        if self._failure:
            raise EncodingFailed(self._failure)
        return self._copies.get(path) or (self._tree.nodes[path], self._tree.lifetimes.get(path))


def _size_of(node: Node) -> int:
    return _COPY_BYTES + len(node.data or b"")
