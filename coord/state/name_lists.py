"""Encodes the names of a znode's children, at once or in pieces."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from io import BytesIO
from itertools import chain, islice
from typing import Final

from coord.wire.jute import INT, pack_int
from coord.wire.paths import ROOT

_NAMES_PER_PIECE = 1000
_PIECE_BYTES: Final = 256 * 1024
"""The approximate size of each piece of a `LongList`."""
_REFERENCE_BYTES: Final = 8


def pack_names(path: str, children: Collection[str]) -> bytes:
    """Encode the names of `children`, which are full paths below `path`, as a jute vector of strings. There
    may be a million, so no Python code runs per child, and only one piece at a time is copied."""
    count = len(children)
    if count <= _NAMES_PER_PIECE:
        return pack_int(count) + _pack_piece(path, children) if count else pack_int(0)
    vector = BytesIO()  # Unlike a join, it returns its contents without a copy.
    vector.writelines(_pack_in_pieces(path, children, _NAMES_PER_PIECE))
    return vector.getvalue()


def _pack_in_pieces(path: str, children: Collection[str], names_per_piece: int) -> Iterator[bytes]:
    yield pack_int(len(children))
    remaining = iter(children)
    while piece := list(islice(remaining, names_per_piece)):
        yield _pack_piece(path, piece)


def _pack_piece(path: str, children: Iterable[str]) -> bytes:
    """Encode the names of one or more children, without their number."""
    prefix = path if path != ROOT else ""
    # Paths contain no NUL, so it marks where each name starts.
    text = ("\0" + "\0".join(children)).encode().replace(f"\0{prefix}/".encode(), b"\0")
    names = text[1:].split(b"\0")
    packed = {size: pack_int(size) for size in set(map(len, names))}
    if len(packed) == 1:  # equal lengths, as with sequential znodes, are twice as fast
        return text.replace(b"\0", pack_int(len(names[0])))
    sizes = map(packed.__getitem__, map(len, names))
    return b"".join(chain.from_iterable(zip(sizes, names, strict=True)))


class LongList:
    """The result of `pack_names`, encoded piece by piece. It has the children of the moment of its creation,
    and holds only a reference to each."""

    def __init__(self, path: str, children: Collection[str]) -> None:
        self._path = path
        self._children = tuple(children)
        prefix_bytes = len(path.encode()) + (path != ROOT)
        path_bytes = sum(map(len, map(str.encode, children)))
        self._size = INT.size + path_bytes + (INT.size - prefix_bytes) * len(children)
        self.memory_bytes = _REFERENCE_BYTES * len(children)

    def __len__(self) -> int:
        """Return the size of all pieces in bytes."""
        return self._size

    def __iter__(self) -> Iterator[bytes]:
        fitting_names = max(len(self._children) * _PIECE_BYTES // self._size, 1)
        return _pack_in_pieces(self._path, self._children, min(fitting_names, _NAMES_PER_PIECE))


class LongBody:
    """The body of a reply that contains a `LongList`. Its length is in bytes, and it yields pieces."""

    def __init__(self, parts: Sequence[bytes | LongList]) -> None:
        self._parts = parts
        self.memory_bytes = sum(len(part) if isinstance(part, bytes) else part.memory_bytes for part in parts)

    def __len__(self) -> int:
        return sum(map(len, self._parts))

    def __iter__(self) -> Iterator[bytes]:
        encoded: list[bytes] = []
        for part in self._parts:
            if isinstance(part, bytes):
                encoded.append(part)
            else:
                yield b"".join(encoded)
                encoded.clear()
                yield from part
        yield b"".join(encoded)


def list_names(path: str, children: Collection[str]) -> bytes | LongList:
    """Like `pack_names`, but do not encode a long list yet."""
    is_long = sum(map(len, children)) > _PIECE_BYTES
    return LongList(path, children) if is_long else pack_names(path, children)


def join_parts(parts: Sequence[bytes | LongList]) -> bytes | LongBody:
    encoded = [part for part in parts if isinstance(part, bytes)]
    return b"".join(encoded) if len(encoded) == len(parts) else LongBody(parts)
