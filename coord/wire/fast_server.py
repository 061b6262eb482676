"""Hand-written decoders for the requests that a server receives most often.

Each function reads the same bytes as a record in `records`, several times as fast, and raises `ProtocolError`
for the same invalid input; tests compare the two. Use the records wherever speed does not matter.
"""

from __future__ import annotations

import struct
from typing import Any, Final

from coord.errors import ProtocolError
from coord.wire.jute import INT, Reader
from coord.wire.records import MULTI_HEADER, MULTI_WRITE_OPS, OPEN_ACL, REQUEST_OF, CreateRequest, read_acls

_unpack_int = INT.unpack_from
_unpack_header, _HEADER_BYTES = MULTI_HEADER.unpack_from, MULTI_HEADER.size
_CREATES: Final = frozenset(int(op) for op, request in REQUEST_OF.items() if request is CreateRequest)

Create = tuple[str, bytes | None, bytes, int]
"""The fields of a `CreateRequest`: the path, the data, the encoded ACL vector and the flags."""


def _malformed() -> ProtocolError:
    return ProtocolError("the request's fields do not fit its bytes")


def unpack_create(body: bytes) -> Create:
    try:
        path, data, start = _path_and_data(body)
        end = end_of_acl(body, start)
        return path, data, body[start:end], _unpack_int(body, end)[0]
    except (struct.error, UnicodeDecodeError):
        raise _malformed() from None


def unpack_operations(body: bytes, position: int, operations: list[tuple[int, Any]], count: int) -> int:
    """Decode up to `count` operations of a multi, and append them to `operations` as (opcode, request).

    Return the position of the next operation, or -1 after the last one. The result is that of
    `records.operations_of`, except that a create's request is a `Create` tuple. The loop avoids function
    calls for creates, because a starting server may replay a million of them.
    """
    acl = OPEN_ACL  # the previous create's encoded ACL
    acl_bytes = len(OPEN_ACL)
    try:
        for _ in range(count):
            op, done, _ = _unpack_header(body, position)
            position += _HEADER_BYTES
            if done:
                return -1
            if op in _CREATES:
                start = position + 4
                end = start + _unpack_int(body, position)[0]
                position = end + 4
                (length,) = _unpack_int(body, end)
                data = None
                if length >= 0:
                    data = body[position : position + length]
                    position += length
                if end < start or length < -1:  # a negative length; only the data may be null (-1)
                    raise _malformed()
                if not body.startswith(acl, position):  # a repeated ACL needs no validation
                    acl = _checked_acl(body, position)
                    acl_bytes = len(acl)
                position += acl_bytes
                create = (body[start:end].decode(), data, acl, _unpack_int(body, position)[0])
                operations.append((op, create))
                position += 4
            elif op in MULTI_WRITE_OPS:
                reader = Reader(body, position)
                operations.append((op, REQUEST_OF[op].decode(reader)))
                position = reader.position
            else:
                raise ProtocolError(f"operation {op} cannot be part of this multi")
    except (struct.error, UnicodeDecodeError):
        raise _malformed() from None
    return position


def unpack_set_data(body: bytes) -> tuple[str, bytes | None, int]:
    """Decode a `SetDataRequest` into path, data and version."""
    try:
        path, data, end = _path_and_data(body)
        return path, data, _unpack_int(body, end)[0]
    except (struct.error, UnicodeDecodeError):
        raise _malformed() from None


def unpack_path_version(body: bytes) -> tuple[str, int]:
    """Decode a `DeleteRequest` or `CheckVersionRequest` into path and version."""
    try:
        (length,) = _unpack_int(body, 0)
        if length < 0:
            raise _malformed()
        return body[4 : length + 4].decode(), _unpack_int(body, length + 4)[0]
    except (struct.error, UnicodeDecodeError):
        raise _malformed() from None


def unpack_path_watch(body: bytes) -> tuple[str, bool]:
    """Decode a `PathWatchRequest` into path and watch."""
    try:
        (length,) = _unpack_int(body, 0)
        if length < 0:
            raise _malformed()
        return body[4 : length + 4].decode(), body[length + 4] != 0
    except (struct.error, IndexError, UnicodeDecodeError):
        raise _malformed() from None


def end_of_acl(body: bytes, start: int) -> int:
    """Return the end of the ACL vector that begins at `start`. Raises `struct.error` if it is truncated."""
    if body.startswith(OPEN_ACL, start):
        return start + len(OPEN_ACL)
    (count,) = _unpack_int(body, start)
    position = start + 4
    for _ in range(count):
        for skipped in (4, 0):  # skip the permissions (4 bytes) and the scheme, and then the id
            (length,) = _unpack_int(body, position + skipped)
            if length < -1:
                raise _malformed()
            position += skipped + 4 + max(length, 0)
    return position


def _checked_acl(body: bytes, start: int) -> bytes:
    """Return the encoded ACL vector that begins at `start`. Raises `ProtocolError` if it is malformed."""
    reader = Reader(body, start)
    read_acls(reader)
    return body[start : reader.position]


def _path_and_data(body: bytes) -> tuple[str, bytes | None, int]:
    """Decode the path and data of a create or setData. Return them and the position of the next field."""
    (length,) = _unpack_int(body, 0)
    if length < 0:
        raise _malformed()
    path_end = length + 4
    (length,) = _unpack_int(body, path_end)
    data_start = path_end + 4
    if length == -1:
        return body[4:path_end].decode(), None, data_start
    data_end = data_start + length
    if length < 0 or data_end > len(body):
        raise _malformed()
    return body[4:path_end].decode(), body[data_start:data_end], data_end
