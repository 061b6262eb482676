"""Reads the Jute values in an Apache ZooKeeper snapshot, and verifies the checksums between them.

ZooKeeper stores a checksum as the Adler-32 of all preceding bytes, followed by the string "/".
"""

from __future__ import annotations

from pathlib import Path
from struct import Struct
from typing import Final, Protocol
from zlib import adler32

from coord.storage.files import StorageDamaged

_PIECE_BYTES: Final = 1024 * 1024
_INT = Struct(">i")
_LONG = Struct(">q")


class Readable(Protocol):
    def read(self, size: int, /) -> bytes: ...


class Stream:
    """A buffered reader. Each `read_…` method raises `StorageDamaged`, with the offset, for invalid data."""

    def __init__(self, path: Path, file: Readable) -> None:
        self.path = path
        self._file = file
        self._data = b""
        self._position = 0  # the read position in `_data`
        self._before = 0  # the number of bytes before `_data`
        self._checksum = 1  # the checksum of those bytes

    @property
    def offset(self) -> int:
        """The read position in the uncompressed data."""
        return self._before + self._position

    def read_bytes(self, count: int) -> bytes:
        position = self._position
        end = position + count
        if end > len(self._data) or count < 0:
            self._fill(count)
            position, end = 0, count
        self._position = end
        return self._data[position:end]

    def read_int(self) -> int:
        (value,) = _INT.unpack(self.read_bytes(4))
        return int(value)

    def read_long(self) -> int:
        (value,) = _LONG.unpack(self.read_bytes(8))
        return int(value)

    def read_buffer(self) -> bytes | None:
        length = int.from_bytes(self.read_bytes(4), "big", signed=True)
        return None if length == -1 else self.read_bytes(length)

    def read_string(self) -> str:
        start = self.offset
        raw = self.read_buffer()
        try:
            return decode_string(raw or b"")
        except UnicodeError as error:
            raise StorageDamaged(self.path, start, f"a string is not UTF-8: {error}") from None

    def verify_checksum(self) -> None:
        """Read a checksum, and raise `StorageDamaged` if it does not match the preceding data."""
        start = self.offset
        actual = adler32(memoryview(self._data)[: self._position], self._checksum)
        if (self.read_long(), self.read_string()) != (actual, "/"):
            raise StorageDamaged(self.path, start, "the checksum of the preceding data is wrong")

    def buffered(self) -> bytes:
        """Return the bytes that were read from the file but not consumed yet."""
        return self._data[self._position :]

    def remaining(self, limit: int) -> int:
        """Return the number of bytes that remain, but at most `limit`."""
        try:
            self._fill(limit)
        except StorageDamaged:
            pass
        return min(len(self._data) - self._position, limit)

    def _fill(self, count: int) -> None:
        """Drop the consumed bytes, and read until the buffer holds at least `count` bytes."""
        self._checksum = adler32(memoryview(self._data)[: self._position], self._checksum)
        self._before += self._position
        parts = [self._data[self._position :]]
        size, self._position = len(parts[0]), 0
        while size < max(count, 1):
            piece = self._file.read(_PIECE_BYTES)
            if not piece:
                break
            parts.append(piece)
            size += len(piece)
        self._data = b"".join(parts)
        if not 0 <= count <= size:
            reason = (
                f"the file ends {count - size} bytes too early" if count > 0 else f"invalid length {count}"
            )
            raise StorageDamaged(self.path, self._before, reason)


def decode_string(raw: bytes) -> str:
    """Decode UTF-8 in which ZooKeeper may have written a character beyond U+FFFF as two surrogates of three
    bytes each. Raises `UnicodeError`."""
    try:
        return raw.decode()
    except UnicodeDecodeError:
        return raw.decode("utf-8", "surrogatepass").encode("utf-16", "surrogatepass").decode("utf-16")
