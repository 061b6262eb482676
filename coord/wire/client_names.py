"""Client names, a coord extension of the client protocol with which anyone can identify a lock's holder.

The extension appends bytes to ZooKeeper's records, which servers without it ignore:

- A client announces its name after the last field of its ConnectRequest.
- An exists request that ends in `OWNER_QUERY` asks for the name of the znode's owner.
- The reply to that request has the name after the Stat.

A name is untrusted text, so every function here that decodes one passes it through `sanitize_name`.
"""

from __future__ import annotations

from typing import Final

from coord.errors import ProtocolError
from coord.limits import CLIENT_NAME_BYTES_MAX
from coord.wire.jute import INT, Reader, pack_buffer
from coord.wire.records import REPLY_HEADER_BYTES, STAT_BYTES, ConnectRequest

OWNER_QUERY: Final = b"coord:owner"
_ANNOUNCEMENT: Final = b"coord:name"
"""Precedes the name, so that a field that ZooKeeper may add to the ConnectRequest is not mistaken for one."""

_CONNECT_BYTES: Final = len(ConnectRequest(0, 0, 0, 0, b"", False).encode())  # without the password
_PRINTABLE: Final = bytes(byte if ord(" ") <= byte <= ord("~") else ord("?") for byte in range(256))


def sanitize_name(name: bytes) -> bytes:
    """Truncate a name to its limit, and replace each byte that is not printable ASCII with "?"."""
    return name[:CLIENT_NAME_BYTES_MAX].translate(_PRINTABLE)


def name_of_process(host: str, pid: int) -> bytes:
    """Return ``HOST:PID``. If that is too long for a name, the host is truncated and the pid is kept."""
    suffix = b":%d" % pid
    printable_host = sanitize_name(host.encode("ascii", errors="replace"))
    return printable_host[: CLIENT_NAME_BYTES_MAX - len(suffix)] + suffix


def name_of_address(host: str, port: int) -> bytes:
    """Return the name of a client that has announced none."""
    address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    return sanitize_name(address.encode("ascii", errors="replace"))


def pack_announcement(name: bytes) -> bytes:
    """Return the bytes that follow a ConnectRequest. There are none for an empty name."""
    return _ANNOUNCEMENT + pack_buffer(name) if name else b""


def read_announcement(frame: bytes, request: ConnectRequest) -> bytes:
    """Return the name that follows `request` in its frame, or b"" if there is no well-formed one."""
    end = _CONNECT_BYTES + len(request.password or b"")
    if not frame.startswith(_ANNOUNCEMENT, end):
        return b""
    return _read_name(frame, end + len(_ANNOUNCEMENT))


def without_owner_query(body: bytes) -> bytes | None:
    """Return the body of an exists request without its `OWNER_QUERY`, or None if it has none."""
    end = INT.size + int.from_bytes(body[: INT.size]) + 1  # the path's length, the path and the watch flag
    return body[:end] if body[end:] == OWNER_QUERY else None


def read_owner_name(frame: bytes) -> str:
    """Return the name in the reply to an exists with `OWNER_QUERY`, or "" if the server has sent none."""
    return _read_name(frame, REPLY_HEADER_BYTES + STAT_BYTES).decode("ascii")


def _read_name(frame: bytes, position: int) -> bytes:
    try:
        return sanitize_name(Reader(frame, position).read_buffer() or b"")
    except ProtocolError:
        return b""
