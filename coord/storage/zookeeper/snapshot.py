"""Reads and writes Apache ZooKeeper's file ``snapshot.<zxid>``: sessions, ACLs and znodes, with checksums.

The snapshot is fuzzy, because ZooKeeper keeps serving while it writes one. It contains everything up to the
zxid in its name, and parts of later transactions (see `operating.takeover.replay`).

The end of the file depends on the version. Up to 3.5, nothing follows the znodes. 3.6 added a digest of all
znodes with its zxid, and 3.9 added the last zxid that had been applied when the file was complete. Only the
remaining length shows which of them are present. Every version can read a file with both, so `write` writes
both.

A leader sends its followers the same sessions, ACLs and znodes, without the header and with a different end.
"""

from __future__ import annotations

import gzip
import re
import zlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from struct import Struct
from typing import Any, BinaryIO, Final, NamedTuple
from zlib import adler32, crc32

from coord.storage.files import StorageDamaged, UnknownFormat, replace_durably, wrap_read_errors
from coord.storage.zookeeper.snappy import SnappyFile
from coord.storage.zookeeper.stream import Readable, Stream
from coord.wire.jute import pack_buffer, pack_int, pack_long, pack_ustring
from coord.wire.records import ACL, Id

NAME: Final = re.compile(r"snapshot\.([0-9a-f]{1,16})(?:\.gz|\.snappy)?")
OPEN_ACL_ID: Final = -1
"""The id of the ACL that grants all permissions to everyone. It is not in the snapshot's table of ACLs."""

_MAGIC: Final = b"ZKSN"
_VERSION: Final = 2
_DIGEST_VERSION: Final = 2
_LEADER_SIGNATURE: Final = "BenWasHere"
_CHECKSUM_BYTES: Final = 13
_DIGEST_BYTES: Final = 20 + _CHECKSUM_BYTES
_LAST_ZXID_BYTES: Final = 8 + _CHECKSUM_BYTES
_FIELDS: Final = Struct(">qqqqqiiiqq")
_HASHED: Final = Struct(">qqqqqiiiq")

Znode = tuple[Any, ...]
"""Path, data, ACL id, czxid, mzxid, ctime, mtime, version, cversion, aversion, ephemeralOwner and pzxid. The
root's path is "", and cversion counts only creates."""

Acls = Mapping[int, tuple[ACL, ...]]


class Digest(NamedTuple):
    """The sum of the hashes of all znodes, at the moment when `zxid` was the last transaction applied."""

    zxid: int
    value: int


class Snapshot:
    """A snapshot that is being read. `digest` and `last_zxid` are set once `znodes` is exhausted."""

    def __init__(self, stream: Stream, *, is_file: bool = True) -> None:
        """Read the sessions and ACLs. `is_file` is False if a leader sends the snapshot. Raises
        `StorageDamaged`."""
        self._stream = stream
        self._is_file = is_file
        if is_file:
            if stream.read_bytes(4) != _MAGIC or stream.read_int() != _VERSION:
                raise UnknownFormat(stream.path, 0, "it is not a snapshot of ZooKeeper 3.4 to 3.9")
            stream.read_long()  # the database's id, always -1
        self.sessions = {stream.read_long(): stream.read_int() for _ in range(stream.read_int())}
        """The timeout in milliseconds, by session id."""
        self.acls: Acls = {stream.read_long(): self._read_acl() for _ in range(stream.read_int())}
        self.digest: Digest | None = None
        self.last_zxid = 0
        """The last zxid that had been applied when the file was complete, or 0 if it is unknown."""

    def _read_acl(self) -> tuple[ACL, ...]:
        stream = self._stream
        return tuple(
            ACL(stream.read_int(), Id(stream.read_string(), stream.read_string()))
            for _ in range(stream.read_int())
        )

    def znodes(self) -> Iterator[Znode]:
        """Yield all znodes, parents first. Raises `StorageDamaged`, possibly after the last znode."""
        stream = self._stream
        read_bytes = self._stream.read_bytes
        unpack = _FIELDS.unpack
        while (path := stream.read_string()) != "/":  # the end marker; the root's path is ""
            data = stream.read_buffer()
            yield path, data, *unpack(read_bytes(_FIELDS.size))
        if self._is_file:
            stream.verify_checksum()
            self._read_end()
        elif stream.read_string() != _LEADER_SIGNATURE:
            raise StorageDamaged(stream.path, stream.offset, "it is truncated")

    def _read_end(self) -> None:
        stream = self._stream
        start = stream.offset
        remaining = stream.remaining(_DIGEST_BYTES + _LAST_ZXID_BYTES + 1)
        if remaining not in (0, _DIGEST_BYTES, _LAST_ZXID_BYTES, _DIGEST_BYTES + _LAST_ZXID_BYTES):
            raise StorageDamaged(
                stream.path, start, "the data after the znodes is truncated or from a later version"
            )
        if remaining in (_DIGEST_BYTES, _DIGEST_BYTES + _LAST_ZXID_BYTES):
            zxid = stream.read_long()
            version = stream.read_int()
            value = stream.read_long()
            if zxid and version == _DIGEST_VERSION:
                self.digest = Digest(zxid, value & _MASK)
            stream.verify_checksum()
        if remaining in (_LAST_ZXID_BYTES, _DIGEST_BYTES + _LAST_ZXID_BYTES):
            self.last_zxid = stream.read_long()
            stream.verify_checksum()


@contextmanager
def open_snapshot(path: Path) -> Iterator[Snapshot]:
    """Open a snapshot, compressed or not. Read errors become `StorageFailed` or `StorageDamaged`."""
    with wrap_read_errors(path), path.open("rb") as file:
        try:
            yield Snapshot(Stream(path, _decompressed(path, file)))
        except (gzip.BadGzipFile, zlib.error, EOFError, ValueError) as error:
            raise StorageDamaged(path, file.tell(), f"it cannot be unpacked: {error}") from None


def _decompressed(path: Path, file: BinaryIO) -> Readable:
    if path.suffix == ".gz":
        return gzip.GzipFile(fileobj=file)
    return SnappyFile(file) if path.suffix == ".snappy" else file


# -- the digest -----------------------------------------------------------------------------------------

_MASK: Final = (1 << 64) - 1


def digest_of(znodes: Iterable[Znode]) -> int:
    """Return ZooKeeper's digest of the znodes, which excludes those below /zookeeper."""
    total, pack = 0, _HASHED.pack
    for path, data, _, czxid, mzxid, ctime, mtime, version, cversion, aversion, owner, pzxid in znodes:
        if not path.startswith("/zookeeper/"):
            stat = pack(czxid, mzxid, pzxid, ctime, mtime, version, cversion, aversion, owner)
            total += crc32(stat, crc32(data or b"", crc32(path.encode())))
    return total & _MASK


# -- writing --------------------------------------------------------------------------------------------


def write(path: Path, zxid: int, sessions: Mapping[int, int], acls: Acls, znodes: Sequence[Znode]) -> None:
    """Write a snapshot durably. Parents must precede their children in `znodes`. Raises `StorageFailed`."""
    replace_durably(path, _with_checksums(_parts(zxid, sessions, acls, znodes)))


def _parts(
    zxid: int, sessions: Mapping[int, int], acls: Acls, znodes: Sequence[Znode]
) -> Iterator[bytes | None]:
    """Yield the parts of the file, with None wherever a checksum belongs."""
    yield _MAGIC + pack_int(_VERSION) + pack_long(-1) + pack_int(len(sessions))
    for session_id, timeout_ms in sessions.items():
        yield pack_long(session_id) + pack_int(timeout_ms)
    yield pack_int(len(acls))
    for acl_id, entries in acls.items():
        yield pack_long(acl_id) + pack_int(len(entries)) + b"".join(entry.encode() for entry in entries)
    for path, data, *fields in znodes:
        yield pack_ustring(path) + pack_buffer(data) + _FIELDS.pack(*fields)
    yield pack_ustring("/")
    yield None
    value = digest_of(znodes)  # unsigned, but written as a signed long
    yield pack_long(zxid) + pack_int(_DIGEST_VERSION) + pack_long(value - (value >> 63 << 64))
    yield None
    yield pack_long(zxid)
    yield None


def _with_checksums(parts: Iterable[bytes | None]) -> Iterator[bytes]:
    checksum = 1
    for part in parts:
        written = pack_long(checksum) + pack_ustring("/") if part is None else part
        checksum = adler32(written, checksum)
        yield written
