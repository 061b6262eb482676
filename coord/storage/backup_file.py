"""The format of a backup file: the state at one zxid, as a checksummed stream of bytes.

::

    header    the line ``coord backup 1 {"zxid": "0x500000123", "time": …}\\n``, which `head -1` shows
    chunk     length u32 (never 0), crc32, a chunk of the state's snapshot, compressed by zlib
    ...
    end       0 u32, crc32                                                     (big-endian throughout)

Each CRC continues the previous one, starting with that of the header. A chunk that is missing, reordered or
from another backup therefore fails verification. This module treats the chunks as opaque.
"""

from __future__ import annotations

import json
import zlib
from collections.abc import Generator, Iterable, Iterator
from datetime import datetime
from pathlib import Path
from struct import Struct
from typing import Final, NamedTuple

from coord.internal.formatting import utc_time
from coord.internal.user_files.text_files import compression_format
from coord.storage.files import SYNC_CHUNK_BYTES, StorageDamaged, UnknownFormat, wrap_read_errors

MAGIC: Final = b"coord backup "
VERSION: Final = 1

_CHUNK = Struct(">II")
_LINE_BYTES_MAX = 4096
_CHUNK_BYTES_MAX = 256 * 1024 * 1024
"""A larger chunk is treated as corrupt, so that a malicious file cannot exhaust the memory."""
_COMPRESSION = 1
"""zlib's fastest level. Level 6 takes four times as long, and saves only a tenth more."""
_BYTES_PER_STEP = 128 * 1024  # Compressing them takes a few milliseconds.


class BackupHeader(NamedTuple):
    zxid: int
    time_ms: int
    """The time of the backup on the server's clock, in milliseconds since the Unix epoch."""
    znodes: int
    ensemble: str
    """The ensemble's id."""
    coord: str
    """The server's version."""

    def encode(self) -> bytes:
        values = {
            "zxid": f"0x{self.zxid:x}",
            "time": utc_time(self.time_ms),
            "znodes": self.znodes,
            "ensemble": self.ensemble,
            "coord": self.coord,
        }
        return MAGIC + f"{VERSION} {json.dumps(values)}\n".encode()

    @classmethod
    def decode(cls, line: bytes) -> BackupHeader:
        """Raises `ValueError`, `LookupError` or `TypeError` if the line is malformed."""
        values = json.loads(line.removeprefix(MAGIC).partition(b" ")[2])
        time_ms = round(datetime.fromisoformat(values["time"]).timestamp() * 1000)
        return cls(
            int(values["zxid"], 16),
            time_ms,
            int(values["znodes"]),
            str(values["ensemble"]),
            str(values["coord"]),
        )


def encode(header: BackupHeader, chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the file's parts. An empty one marks the end of a step without output, also in `chunks`."""
    line = header.encode()
    yield line
    crc = zlib.crc32(line)
    for chunk in chunks:
        if not chunk:
            yield b""
            continue
        pieces = yield from _compress(chunk)
        del chunk  # A server under a memory limit must not hold it while it encodes the next one.
        for piece in pieces:
            crc = zlib.crc32(piece, crc)
        yield _CHUNK.pack(sum(map(len, pieces)), crc)
        yield from pieces
        pieces.clear()
    yield _CHUNK.pack(0, _final_crc(crc))


def _compress(chunk: bytes) -> Generator[bytes, None, list[bytes]]:
    """Return the pieces of the compressed chunk, and yield b"" after each step."""
    compressor = zlib.compressobj(_COMPRESSION)
    pieces = []
    for begin in range(0, len(chunk), _BYTES_PER_STEP):
        pieces.append(compressor.compress(chunk[begin : begin + _BYTES_PER_STEP]))
        yield b""
    return [*pieces, compressor.flush()]


def _final_crc(crc: int) -> int:
    return zlib.crc32(b"end", crc)


class BackupReader:
    """Decodes and verifies a backup that arrives in pieces of any size. If it is corrupt, the methods raise
    `StorageDamaged` with the offset."""

    def __init__(self, path: Path) -> None:
        """`path` is used only in error messages."""
        self.header: BackupHeader | None = None
        """None until the first line has arrived."""
        self.is_complete = False
        self._path = path
        self._offset = 0
        self._buffer = bytearray()
        self._crc = 0

    def feed(self, data: bytes) -> Iterator[bytes]:
        """Consume the next bytes, and yield the chunks that they complete."""
        self._buffer += data
        if self.header is None and not self._read_header():
            return
        while not self.is_complete and len(self._buffer) >= _CHUNK.size:
            length, expected = _CHUNK.unpack_from(self._buffer)
            if length > _CHUNK_BYTES_MAX:
                raise self._damage(f"invalid chunk length: {length} bytes")
            if len(self._buffer) < _CHUNK.size + length:
                return
            compressed = bytes(self._buffer[_CHUNK.size : _CHUNK.size + length])
            self._crc = zlib.crc32(compressed, self._crc) if length else _final_crc(self._crc)
            if self._crc != expected:
                raise self._damage("a chunk fails its checksum")
            if length:
                yield self._decompress(compressed)
            self.is_complete = not length
            self._consume(_CHUNK.size + length)
        if self.is_complete and self._buffer:
            raise self._damage("the backup has trailing data")

    def finish(self) -> None:
        """Signal the end of the input. Raises `StorageDamaged` if the backup is incomplete."""
        if not self.is_complete:
            self._consume(len(self._buffer))
            raise self._damage("the backup is truncated")

    def _read_header(self) -> bool:
        line, newline, _ = self._buffer.partition(b"\n")
        if not line.startswith(MAGIC[: len(line)]):
            _reject_compressed_file(self._path, bytes(line[:3]))
            raise self._damage("this is not a backup")
        if not newline:
            if len(line) > _LINE_BYTES_MAX:
                raise self._damage("its first line is incomplete")
            return False
        version = bytes(line).removeprefix(MAGIC).partition(b" ")[0]
        if version.isdigit() and int(version) > VERSION:
            reason = f"it is a backup of format {int(version)}; this version of coord reads {VERSION}"
            raise UnknownFormat(self._path, 0, reason)
        try:
            self.header = BackupHeader.decode(bytes(line))
        except (ValueError, LookupError, TypeError):
            raise self._damage("its first line is malformed") from None
        self._crc = zlib.crc32(line + newline)
        self._consume(len(line) + 1)
        return True

    def _decompress(self, compressed: bytes) -> bytes:
        decompressor = zlib.decompressobj()
        try:
            chunk = decompressor.decompress(compressed, _CHUNK_BYTES_MAX)
        except zlib.error as error:
            raise self._damage(f"a chunk cannot be decompressed: {error}") from None
        if not decompressor.eof:
            raise self._damage("a chunk is truncated or too large")
        return chunk

    def _consume(self, count: int) -> None:
        del self._buffer[:count]
        self._offset += count

    def _damage(self, reason: str) -> StorageDamaged:
        return StorageDamaged(self._path, self._offset, reason)


def is_backup(path: Path) -> bool:
    """Whether the file begins like a backup. Raises `StorageFailed`, or `UnknownFormat` if the whole file is
    compressed."""
    with wrap_read_errors(path), path.open("rb") as file:
        prefix = file.read(len(MAGIC))
    _reject_compressed_file(path, prefix)
    return prefix == MAGIC


def _reject_compressed_file(path: Path, prefix: bytes) -> None:
    if packer := compression_format(prefix):
        raise UnknownFormat(path, 0, f"is compressed with {packer}: unpack it first")


def load(path: Path) -> tuple[BackupHeader, Iterator[bytes]]:
    """Return the header, and an iterator that reads and verifies the chunks lazily.

    Both the call and the iterator can raise `StorageDamaged` or `StorageFailed`. The backup is known to be
    complete only when the iterator is exhausted.
    """
    reader = BackupReader(path)
    chunks = _chunks(path, reader)
    next(chunks)
    assert reader.header is not None
    return reader.header, chunks


def _chunks(path: Path, reader: BackupReader) -> Iterator[bytes]:
    """Yield b"" once the header has been read, and then the chunks."""
    with wrap_read_errors(path), path.open("rb") as file:
        data = file.read(_LINE_BYTES_MAX)
        first = list(reader.feed(data))
        if reader.header is None:
            reader.finish()
        yield b""
        yield from first
        while data := file.read(SYNC_CHUNK_BYTES):
            yield from reader.feed(data)
        reader.finish()
