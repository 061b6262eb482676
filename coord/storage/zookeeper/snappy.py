"""Decompresses the output of Java's SnappyOutputStream, which ZooKeeper can use for its snapshots.

The stream is a header followed by blocks of raw Snappy data. A block has its uncompressed length, followed by
elements. The first byte of an element says whether it is a literal, or a copy of earlier output with a
distance and a length.
"""

from __future__ import annotations

from typing import BinaryIO, Final

MAGIC: Final = b"\x82SNAPPY\0"
_HEADER_BYTES: Final = 16
_BLOCK_BYTES_MAX: Final = 1 << 28


class SnappyFile:
    def __init__(self, compressed: BinaryIO) -> None:
        """Raises `ValueError` if the file has a different format."""
        self._compressed = compressed
        if compressed.read(_HEADER_BYTES)[: len(MAGIC)] != MAGIC:
            raise ValueError("it is not in the format of SnappyOutputStream")

    def read(self, size: int, /) -> bytes:
        """Return at least `size` bytes, unless the file ends first. Raises `ValueError` if it is corrupt."""
        parts: list[bytes] = []
        total = 0
        while total < size and (head := self._compressed.read(4)):
            length = int.from_bytes(head, "big")
            block = self._compressed.read(min(length, _BLOCK_BYTES_MAX))
            if len(head) < 4 or len(block) < length:
                raise ValueError("a block is truncated")
            parts.append(decompress(block))
            total += len(parts[-1])
        return b"".join(parts)


def decompress(block: bytes) -> bytes:
    """Decompress one block. Raises `ValueError` if it is corrupt."""
    try:
        return _decompress(block)
    except IndexError:
        raise ValueError("a block ends too early") from None


def _decompress(block: bytes) -> bytes:
    length, position = _length_of(block)
    out = bytearray()
    while position < len(block):
        tag = block[position]
        kind = tag & 3
        size = (tag >> 2) + 1
        position += 1
        if kind == 0:  # a literal; the kinds 1 to 3 are copies
            if size > 60:  # the length is in the next `size - 60` bytes
                length_bytes = size - 60
                size = int.from_bytes(block[position : position + length_bytes], "little") + 1
                position += length_bytes
            out += block[position : position + size]
            position += size
            continue
        if kind == 1:
            size = (tag >> 2 & 7) + 4
            distance = (tag >> 5) << 8 | block[position]
            position += 1
        else:
            width = 2 if kind == 2 else 4
            distance = int.from_bytes(block[position : position + width], "little")
            position += width
        start = len(out) - distance
        if distance == 0 or start < 0:
            raise ValueError("a block refers to bytes before its beginning")
        piece = out[start : start + size]
        out += (piece * (size // len(piece) + 1))[:size]  # a copy may overlap its own output
        if len(out) > length:
            break
    if len(out) != length:
        raise ValueError(f"a block has {len(out)} bytes instead of {length}")
    return bytes(out)


def _length_of(block: bytes) -> tuple[int, int]:
    """Return the uncompressed length, a varint at the start of the block, and the offset after it."""
    length = 0
    for position in range(5):
        length |= (block[position] & 0x7F) << (7 * position)
        if block[position] < 0x80:
            return length, position + 1
    raise ValueError("a block begins with no length")
