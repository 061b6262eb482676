"""Selects a few of a znode's children, so that a lock or a queue need not list all of them.

This is a coord extension of getChildren2. `ChildSelector` in `wire.records` lists the selections, and
docs/design/recipes.md explains why a recipe can rely on them. Returning all children is always correct.

A *series* is a group of children whose names differ only in hexadecimal ids and in the sequence number, such
as all contenders of one kind of lock. Each selection needs a sorted *index* of the children. A member builds
it on first use, and drops it with the last child. A write only notes a new child as *pending*, and the next
read sorts it in.
"""

from __future__ import annotations

import re
import sys
from bisect import bisect_left, insort
from collections.abc import Callable, Collection, Iterator, Mapping
from itertools import chain, islice
from typing import Any, Final

from coord.state.node import Node
from coord.state.steps import STEP
from coord.wire.records import ChildSelector

FEW_CHILDREN: Final = 8
"""A znode with at most this many children needs no index, because all of them are returned."""
SELECTED_MAX: Final = 100
"""If the series would contribute more children than this, beyond the requested count, all children are
returned instead."""
CHUNK_KEYS_MAX: Final = 1000

_SEQUENCE: Final = re.compile(r"(?:(?<![0-9A-Za-z])-[0-9]{10}|-[0-9]{9}|[0-9]{10})\Z")
"""A number as ``%010d`` prints it. A dash before ten digits is a sign only if it follows a separator."""
_SEQUENCE_LENGTH_MAX: Final = 11
_ID: Final = re.compile(r"[0-9a-f]{32,}|[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_BEYOND_NUMBERS: Final = 10**10

SeriesKey = tuple[str, int, str]
"""The sort key of a child: its series, its sequence number and its path."""


class SortedKeys:
    """A sorted list that is split into chunks, so that a change takes the same time at any size."""

    def __init__(self) -> None:
        self._chunks: list[list[Any]] = []
        self._lasts: list[Any] = []  # the last key of each chunk

    def add(self, key: Any) -> None:
        if not self._chunks:
            self._chunks, self._lasts = [[key]], [key]
            return
        number = min(bisect_left(self._lasts, key), len(self._lasts) - 1)
        chunk = self._chunks[number]
        insort(chunk, key)
        self._lasts[number] = chunk[-1]
        if len(chunk) > CHUNK_KEYS_MAX:
            half = len(chunk) // 2
            self._chunks[number : number + 1] = chunk[:half], chunk[half:]
            self._lasts.insert(number, chunk[half - 1])

    def remove(self, key: Any) -> None:
        number = bisect_left(self._lasts, key)
        chunk = self._chunks[number]
        del chunk[bisect_left(chunk, key)]
        if chunk:
            self._lasts[number] = chunk[-1]
        else:
            del self._chunks[number], self._lasts[number]

    def __iter__(self) -> Iterator[Any]:
        return chain.from_iterable(self._chunks)

    def starting_at(self, low: Any) -> Iterator[Any]:
        """Yield the keys that are not less than `low`, in order."""
        for number in range(bisect_left(self._lasts, low), len(self._chunks)):
            chunk = self._chunks[number]
            for position in range(bisect_left(chunk, low), len(chunk)):
                yield chunk[position]

    def before(self, high: Any) -> Any:
        """Return the greatest key that is less than `high`, or None."""
        number = bisect_left(self._lasts, high)
        if number < len(self._chunks) and (position := bisect_left(self._chunks[number], high)):
            return self._chunks[number][position - 1]
        return self._lasts[number - 1] if number else None


class _Index:
    """The children of one znode, sorted by `key_of(path)`. A child whose key is None is left out."""

    def __init__(self, children: Collection[str], key_of: Callable[[str], Any]) -> None:
        self.pending = dict.fromkeys(children)
        self.sorted = SortedKeys()
        self.has_overflowed = False
        """Whether a selection has ever exceeded `SELECTED_MAX`, so that the next may be expensive, too."""
        self._key_of = key_of
        self._keys: dict[str, Any] = {}

    def sort_pending(self) -> None:
        """Sort in up to `STEP` of the pending children."""
        for _ in range(min(STEP, len(self.pending))):
            path, _ = self.pending.popitem()
            if (key := self._key_of(path)) is not None:
                self._keys[path] = key
                self.sorted.add(key)

    def remove(self, path: str) -> None:
        self.pending.pop(path, None)
        if (key := self._keys.pop(path, None)) is not None:
            self.sorted.remove(key)


class ChildIndexes:
    """Answers selections for one tree, which reports each added and removed child of an `indexed` node."""

    def __init__(self, nodes: Mapping[str, Node]) -> None:
        self._nodes = nodes
        self.indexed: dict[Node, dict[bool, _Index]] = {}
        """The indexes of each parent. The key is True for the order by name, and False for that by series."""

    def added(self, parent: Node, path: str) -> None:
        for index in self.indexed[parent].values():
            index.pending[path] = None

    def removed(self, parent: Node, path: str) -> None:
        if not parent.children:
            del self.indexed[parent]
            return
        for index in self.indexed[parent].values():
            index.remove(path)

    def backlog(self, parent: Node, selector: int) -> int:
        """Return about how many children the next selection has to sort or to list."""
        index = self.indexed.get(parent, {}).get(selector == ChildSelector.FIRST)
        return len(parent.children or ()) if index is None or index.has_overflowed else len(index.pending)

    def prepare(self, parent: Node, selector: int) -> bool:
        """Do one step of the work that `select` needs first. Return True if no more is needed."""
        if parent.children is None or len(parent.children) <= FEW_CHILDREN:
            return True
        indexes = self.indexed.setdefault(parent, {})
        by_name = selector == ChildSelector.FIRST
        if (index := indexes.get(by_name)) is None:
            index = indexes[by_name] = _Index(parent.children, str if by_name else self._series_key)
        index.sort_pending()
        return not index.pending

    def select(self, parent: Node, selector: int, count: int = 0, anchor: str = "") -> Collection[str]:
        """Return the paths of the selected children. `anchor` is the path of the child whose neighbors are
        requested. `prepare` must have just returned True."""
        children = parent.children or {}
        if len(children) <= FEW_CHILDREN:
            return children
        index = self.indexed[parent][selector == ChildSelector.FIRST]
        if selector == ChildSelector.FIRST:
            return list(islice(index.sorted, count))
        if selector == ChildSelector.NEWEST:
            anchor = next(reversed(children))
            if self._nodes[anchor].czxid != parent.pzxid:
                return ()
        if selector == ChildSelector.FRONT:
            keys = _front_of_each_series(index.sorted, count)
            most = count + SELECTED_MAX
        else:
            key = self._series_key(anchor) if anchor in children else None
            keys = _from_each_series(index.sorted, key and key[1])
            most = SELECTED_MAX
        selected = list(islice(keys, most + 1))
        if len(selected) > most:
            index.has_overflowed = True
            return children
        return {path: None for _, _, path in selected}

    def _series_key(self, path: str) -> SeriesKey | None:
        """Return the child's sort key, or None if its name does not end in a sequence number."""
        name = path[path.rfind("/") + 1 :]
        sequence = _SEQUENCE.search(name, max(0, len(name) - _SEQUENCE_LENGTH_MAX))
        if sequence is None:
            return None
        number = int(sequence[0])
        if not -(2**31) <= number < 2**31:
            return name, number, path  # a series of its own
        # A name contains no slash, so these strings cannot be confused with parts of it.
        flags = ("/ephemeral" if self._nodes[path].owner else "/") + ("-" if number < 0 else "")
        return sys.intern(_ID.sub("/", name[: sequence.start()]) + flags), number, path


def _from_each_series(keys: SortedKeys, number: int | None) -> Iterator[SeriesKey]:
    """Yield the first two keys and the last key of each series and, if a `number` is given, all keys with
    that number and the nearest one before them. A key may be yielded twice."""
    front = list(islice(keys, 2))
    while front:
        series = front[0][0]
        end = series, _BEYOND_NUMBERS
        yield from front if front[-1][0] == series else front[:1]
        yield keys.before(end)
        if number is not None:
            if (nearest := keys.before((series, number))) is not None and nearest[0] == series:
                yield nearest
            for key in keys.starting_at((series, number)):
                if key[:2] != (series, number):
                    break
                yield key
        front = list(islice(keys.starting_at(end), 2))


def _front_of_each_series(keys: SortedKeys, count: int) -> Iterator[SeriesKey]:
    """Yield the first `count` keys of each series."""
    first = next(iter(keys), None) if count else None
    while first is not None:
        end = first[0], _BEYOND_NUMBERS
        for key in islice(keys.starting_at(first), count):
            if key > end:
                break
            yield key
        first = next(keys.starting_at(end), None)
