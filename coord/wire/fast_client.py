"""Hand-written encoders and decoders for the client's most frequent requests and replies.

Each function handles the same bytes as a record in `records`, and raises `ProtocolError` for the same invalid
input; tests compare the two. Use the records wherever speed does not matter.
"""

from __future__ import annotations

import struct

from coord.errors import ProtocolError
from coord.wire.jute import INT, NULL, Reader
from coord.wire.records import MULTI_END, STAT_BYTES, Op, Stat, pack_multi_header, unpack_stat

_pack_int = INT.pack
_unpack_int = INT.unpack_from
_EVENT = struct.Struct(">iii")
_pack_selection = struct.Struct(">iiiii").pack
_INT_MAX = 2**31 - 1
_CONTAINER_HEADER = pack_multi_header(Op.CREATE_CONTAINER, -1)
_CREATE2_HEADER = pack_multi_header(Op.CREATE2, -1)
_CREATE2_RESULT = pack_multi_header(Op.CREATE2, 0)
_RESULT_HEADER_BYTES = len(_CREATE2_RESULT)


def pack_path_watch(path: str, watch: bool) -> bytes:
    """Encode a `PathWatchRequest`."""
    raw = path.encode()
    return _pack_int(len(raw)) + raw + (b"\x01" if watch else b"\x00")


def pack_selection(selector: int, count: int, name: str) -> bytes:
    """Encode the fields of a `ChildrenSelectionRequest` that follow the path and the watch flag."""
    raw = name.encode()
    return _pack_selection(_INT_MAX, 0, selector, min(count, _INT_MAX), len(raw)) + raw


def pack_set_data(path: str, data: bytes | None, version: int) -> bytes:
    """Encode a `SetDataRequest`."""
    raw = path.encode()
    if data is None:
        return _pack_int(len(raw)) + raw + NULL + _pack_int(version)
    return b"".join((_pack_int(len(raw)), raw, _pack_int(len(data)), data, _pack_int(version)))


def pack_delete(path: str, version: int) -> bytes:
    """Encode a `DeleteRequest`."""
    raw = path.encode()
    return _pack_int(len(raw)) + raw + _pack_int(version)


def pack_create(path: str, data: bytes | None, acl: bytes, flags: int) -> bytes:
    """Encode a `CreateRequest`, whose `acl` is encoded already."""
    raw = path.encode()
    buffer = NULL if data is None else _pack_int(len(data)) + data
    return _pack_int(len(raw)) + raw + buffer + acl + _pack_int(flags)


def pack_create_in_container(container: bytes, child: bytes) -> bytes:
    """Encode a multi of a createContainer and a create2 from their encoded requests."""
    return _CONTAINER_HEADER + container + _CREATE2_HEADER + child + MULTI_END


def read_path_stat(frame: bytes, position: int) -> tuple[str, Stat]:
    """Decode the `PathStatReply` at `position`."""
    try:
        (length,) = _unpack_int(frame, position)
        end = position + 4 + length
        if length < 0:
            raise ProtocolError(f"the frame has no path of {length} bytes at byte {position}")
        return frame[position + 4 : end].decode(), Stat._make(unpack_stat(frame, end))
    except (struct.error, UnicodeDecodeError) as error:
        raise ProtocolError(f"not a path and a Stat: {error}") from None


def find_second_path_stat(frame: bytes, position: int) -> int:
    """Return the position of the second result in the multi's reply at `position`, if its first two results
    are a `PathStatReply` each. Otherwise return -1."""
    first = position + _RESULT_HEADER_BYTES
    if frame[position:first] != _CREATE2_RESULT:
        return -1
    end = first + 4 + int.from_bytes(frame[first : first + 4]) + STAT_BYTES
    second = end + _RESULT_HEADER_BYTES
    return second if frame[end:second] == _CREATE2_RESULT else -1


def read_stat(frame: bytes, position: int) -> Stat:
    """Decode the `StatReply` at `position`."""
    try:
        return Stat._make(unpack_stat(frame, position))
    except struct.error:
        raise ProtocolError(f"the frame ends inside a Stat at byte {position}") from None


def read_data_stat(frame: bytes, position: int) -> tuple[bytes | None, Stat]:
    """Decode the `GetDataReply` at `position`."""
    try:
        (length,) = _unpack_int(frame, position)
    except struct.error:
        raise ProtocolError(f"the frame ends before its data at byte {position}") from None
    start = position + 4
    if length == -1:
        return None, read_stat(frame, start)
    end = start + length
    if length < 0 or end + STAT_BYTES > len(frame):
        raise ProtocolError(f"the frame has no data of {length} bytes and a Stat at byte {position}")
    return frame[start:end], Stat._make(unpack_stat(frame, end))


def read_selection(frame: bytes, position: int) -> tuple[list[str], Stat, str]:
    """Decode the reply to a `ChildrenSelectionRequest` at `position`: the names, the parent's Stat, and the
    path of the child that the server now watches, or ""."""
    reader = Reader(frame, position)
    names = reader.read_strings()
    stat = read_stat(frame, reader.position)
    reader.position += STAT_BYTES + INT.size  # also skips the empty position of a last page
    return names, stat, "" if reader.at_end() else reader.read_string()


def read_event(frame: bytes, position: int) -> tuple[int, str]:
    """Decode the `WatcherEvent` at `position` into its type and path."""
    try:
        kind, _, length = _EVENT.unpack_from(frame, position)
        start = position + _EVENT.size
        if length < 0 or start + length > len(frame):
            raise ProtocolError(f"the frame has no path of {length} bytes at byte {start}")
        return kind, frame[start : start + length].decode()
    except (struct.error, UnicodeDecodeError) as error:
        raise ProtocolError(f"not an event: {error}") from None


def suffix_of_event(frame: bytes, position: int) -> bytes:
    """Return the bytes after the `WatcherEvent` at `position`, which `read_event` must have accepted."""
    return frame[position + _EVENT.size + _EVENT.unpack_from(frame, position)[2] :]
