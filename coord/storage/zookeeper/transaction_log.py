"""Reads Apache ZooKeeper's file ``log.<zxid>``, and decodes the transactions in it.

ZooKeeper preallocates the file, so zeros follow the last entry. A crash may leave an incomplete entry, which
was never acknowledged. An incomplete entry counts as such a torn write if no entries follow it, and as
corruption otherwise. (ZooKeeper stops reading in both cases, and silently loses the later entries.)

Transactions contain results, not requests: a sequential znode has its final name, and versions are the new
ones.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from pathlib import Path
from struct import Struct
from typing import BinaryIO, Final, NamedTuple
from zlib import adler32

from coord.errors import ProtocolError
from coord.storage.files import StorageDamaged, UnknownFormat, wrap_read_errors
from coord.storage.zookeeper.stream import decode_string
from coord.wire.jute import Reader
from coord.wire.records import ACL, Id

NAME: Final = re.compile(r"log\.([0-9a-f]{1,16})")

_MAGIC: Final = b"ZKLG\0\0\0\2"
_FILE_HEADER_BYTES: Final = 16
_PREFIX: Final = Struct(">qi")  # precedes each entry: its Adler-32 checksum and its length
_HEADER: Final = Struct(">qiqqi")  # the fields of `LogEntry` before the body
_END: Final = b"B"  # follows each entry
_PIECE_BYTES: Final = 1024 * 1024


class LogEntry(NamedTuple):
    session_id: int
    cxid: int
    zxid: int
    time_ms: int
    type: int
    body: bytes
    """The encoded transaction, which `changes_in` decodes."""


def read_log(path: Path, start: int = 0) -> Iterator[tuple[int, LogEntry]]:
    """Yield (offset, entry) from the offset `start` on, or from the first entry if `start` is 0. An empty
    file has no entries. Raises `StorageDamaged` or `StorageFailed`."""
    with wrap_read_errors(path), path.open("rb") as file:
        header = file.read(_FILE_HEADER_BYTES)
        if header.strip(b"\0") and header[: len(_MAGIC)] != _MAGIC:
            raise UnknownFormat(path, 0, "it is not a log of ZooKeeper 3.4 to 3.9")
        offset = start or _FILE_HEADER_BYTES
        file.seek(offset)
        while len(begin := file.read(_PREFIX.size)) == _PREFIX.size:
            checksum, length = _PREFIX.unpack(begin)
            content = file.read(length) if 0 < length <= _PIECE_BYTES else _read_large(file, length)
            if length <= 0 or len(content) < length or file.read(1) != _END:
                _check_torn_write(path, file, offset)
                return
            if adler32(content) != checksum or length < _HEADER.size:
                raise StorageDamaged(path, offset, "the transaction's checksum is wrong")
            session_id, cxid, zxid, time_ms, kind = _HEADER.unpack_from(content)
            yield offset, LogEntry(session_id, cxid, zxid, time_ms, kind, content[_HEADER.size :])
            offset += _PREFIX.size + length + len(_END)


def find_incomplete_write(path: Path) -> int | None:
    """Return the offset of the incomplete entry in which the file ends, or None if there is none. Raises
    `StorageDamaged` or `StorageFailed`."""
    end = _FILE_HEADER_BYTES
    for offset, entry in read_log(path):
        end = offset + _PREFIX.size + _HEADER.size + len(entry.body) + len(_END)
    with wrap_read_errors(path), path.open("rb") as file:
        file.seek(end)
        begin = file.read(_PREFIX.size)
    is_cut = 0 < len(begin) < _PREFIX.size  # An entry begins with zeros, like the preallocated space.
    return end if is_cut or any(begin) else None


def _read_large(file: BinaryIO, length: int) -> bytes:
    """Read in pieces, because a corrupt length may exceed the available memory."""
    parts = []
    while length > 0 and (piece := file.read(min(length, _PIECE_BYTES))):
        parts.append(piece)
        length -= len(piece)
    return b"".join(parts)


def _check_torn_write(path: Path, file: BinaryIO, offset: int) -> None:
    """Raise `StorageDamaged` if complete entries follow the incomplete one at `offset`."""
    file.seek(offset)
    pieces = []
    zeros = bytes(_PIECE_BYTES)
    while piece := file.read(_PIECE_BYTES):
        if piece != zeros[: len(piece)]:
            pieces.append(piece)
    rest = b"".join(pieces)
    end = rest.find(_END)
    while end != -1:
        if _is_entry(rest, end + 1):
            raise StorageDamaged(path, offset, "the transaction is incomplete, but others follow")
        end = rest.find(_END, end + 1)


def _is_entry(data: bytes, start: int) -> bool:
    if start + _PREFIX.size > len(data):
        return False
    checksum, length = _PREFIX.unpack_from(data, start)
    begin = start + _PREFIX.size
    end = begin + length
    return length >= _HEADER.size and data[end : end + 1] == _END and adler32(data[begin:end]) == checksum


# -- transactions --------------------------------------------------------------------------------------

_DIGEST_BYTES: Final = 12
_DIGEST_VERSION: Final = b"\0\0\0\2"
ERROR: Final = -1
"""The transaction type of a failed request."""


class Create(NamedTuple):
    path: str
    data: bytes | None
    acl: tuple[ACL, ...]
    session: int
    """The owner of an ephemeral znode, or 0."""
    lifetime: int | None
    """The TTL in milliseconds, 0 for a container, or None for any other znode."""
    parent_cversion: int
    """The parent's new cversion, or -1 if it is simply incremented."""


class Delete(NamedTuple):
    path: str


class SetData(NamedTuple):
    path: str
    data: bytes | None
    version: int


class SetAcl(NamedTuple):
    path: str
    acl: tuple[ACL, ...]
    aversion: int


class OpenSession(NamedTuple):
    timeout_ms: int


class CloseSession(NamedTuple):
    paths: tuple[str, ...]
    """The ephemeral znodes that are deleted. Versions up to 3.5 do not list them."""


Change = Create | Delete | SetData | SetAcl | OpenSession | CloseSession


def changes_in(entry: LogEntry) -> list[Change]:
    """Return the entry's changes in order. A failed request has none. Raises `ProtocolError`."""
    reader = Reader(entry.body)
    if entry.type == _MULTI:
        return _read_multi(reader, entry.session_id)
    return _read(entry.type, reader, entry.session_id)


def _read(kind: int, reader: Reader, session_id: int) -> list[Change]:
    if kind == ERROR:
        return []
    read = _DECODERS.get(kind)
    if read is None:
        raise ProtocolError(f"there is no transaction of type {kind} in ZooKeeper 3.4 to 3.9")
    return list(read(reader, session_id))


def _read_multi(reader: Reader, session_id: int) -> list[Change]:
    parts = [(reader.read_int(), reader.read_buffer() or b"") for _ in range(reader.read_int())]
    if any(kind == ERROR for kind, _ in parts):
        return []  # the multi failed, although the operations before the error keep their types
    return [change for kind, body in parts for change in _read(kind, Reader(body), session_id)]


def _string(reader: Reader) -> str:
    try:
        return decode_string(reader.read_buffer() or b"")
    except UnicodeError as error:
        raise ProtocolError(f"a string is not UTF-8: {error}") from None


def _acl(reader: Reader) -> tuple[ACL, ...]:
    return tuple(reader.read_vector(lambda: ACL(reader.read_int(), Id(_string(reader), _string(reader)))))


def _create(reader: Reader, session_id: int) -> Iterator[Change]:
    path = _string(reader)
    data = reader.read_buffer()
    acl = _acl(reader)
    owner = session_id if reader.read_bool() else 0
    # Versions up to 3.3 did not write the parent's cversion.
    yield Create(path, data, acl, owner, None, -1 if reader.at_end() else reader.read_int())


def _create_container(reader: Reader, _: int) -> Iterator[Change]:
    yield Create(_string(reader), reader.read_buffer(), _acl(reader), 0, 0, reader.read_int())


def _create_ttl(reader: Reader, _: int) -> Iterator[Change]:
    path = _string(reader)
    data = reader.read_buffer()
    acl = _acl(reader)
    cversion = reader.read_int()
    yield Create(path, data, acl, 0, reader.read_long(), cversion)


def _delete(reader: Reader, _: int) -> Iterator[Change]:
    yield Delete(_string(reader))


def _set_data(reader: Reader, _: int) -> Iterator[Change]:
    yield SetData(_string(reader), reader.read_buffer(), reader.read_int())


def _set_acl(reader: Reader, _: int) -> Iterator[Change]:
    yield SetAcl(_string(reader), _acl(reader), reader.read_int())


def _check(reader: Reader, _: int) -> Iterator[Change]:
    return iter(())


def _open_session(reader: Reader, _: int) -> Iterator[Change]:
    yield OpenSession(reader.read_int())


def _close_session(reader: Reader, _: int) -> Iterator[Change]:
    # The body has a list of paths, a digest (which begins with its version, 2), both or neither.
    rest = reader.data[reader.position :]
    is_digest = len(rest) == _DIGEST_BYTES and rest.startswith(_DIGEST_VERSION)
    yield CloseSession(tuple(reader.read_vector(lambda: _string(reader))) if rest and not is_digest else ())


_MULTI: Final = 14
_DECODERS: Final[dict[int, Callable[[Reader, int], Iterator[Change]]]] = {  # by `ZooDefs.OpCode`
    1: _create,
    15: _create,
    19: _create_container,
    21: _create_ttl,
    2: _delete,
    20: _delete,
    5: _set_data,
    16: _set_data,
    7: _set_acl,
    13: _check,
    -10: _open_session,
    -11: _close_session,
}
