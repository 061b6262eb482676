"""Finds the process that owns a TCP socket of this machine, in the system's table for IPv4."""

from __future__ import annotations

import ctypes
import errno
import socket
import struct
import sys
from ctypes import byref, c_int, c_long, c_void_p
from ctypes.wintypes import BOOL, DWORD, ULONG
from typing import Final, NamedTuple

from coord.internal.system.windows import api

assert sys.platform == "win32"

_OWNER_MODULE_LISTENERS: Final = 6
_OWNER_MODULE_CONNECTIONS: Final = 7
_HEADER: Final = struct.Struct("=I4x")  # the number of rows
_ROW: Final = struct.Struct("=4x4sH2x4sH2xIq128x")
"""MIB_TCPROW_OWNER_MODULE: the local and the remote address and port, the pid, and the time."""
_INITIAL_BYTES: Final = 65536
_STATUS_UNSUCCESSFUL: Final = c_long(0xC0000001).value
"""The table has changed during the call."""
_ATTEMPTS: Final = 50

_read_table = api.declare(
    "iphlpapi", "GetExtendedTcpTable", c_long, c_void_p, c_void_p, BOOL, ULONG, c_int, ULONG
)


class Entry(NamedTuple):
    """A socket in the table."""

    address: tuple[str, int]
    peer: tuple[str, int]
    pid: int
    opened_at: int
    """When the socket was bound, as a FILETIME, or 0 if the system does not record that."""


def listeners() -> list[Entry]:
    """Return the listening sockets. Raises `OSError`."""
    return _entries(_OWNER_MODULE_LISTENERS)


def find_listener(address: tuple[str, int]) -> Entry:
    """Return the socket that listens at `address`. Raises `ConnectionResetError` or another `OSError`."""
    return _only({entry for entry in listeners() if entry.address == address})


def find_peer(sock: socket.socket) -> Entry:
    """Return the other end of a loopback connection. Raises `ConnectionResetError` or another `OSError`."""
    ends = sock.getpeername(), sock.getsockname()
    connections = _entries(_OWNER_MODULE_CONNECTIONS)
    # A closed socket in TIME_WAIT has the pid 0.
    return _only({entry for entry in connections if (entry.address, entry.peer) == ends and entry.pid})


def _only(entries: set[Entry]) -> Entry:
    if len(entries) != 1:
        raise ConnectionResetError(errno.ECONNRESET, "the peer has closed its socket")
    return entries.pop()


def _entries(kind: int) -> list[Entry]:
    table = ctypes.create_string_buffer(_INITIAL_BYTES)
    for _ in range(_ATTEMPTS):
        size = DWORD(len(table))
        code = _read_table(table, byref(size), False, socket.AF_INET, kind, 0)
        if code == api.ERROR_INSUFFICIENT_BUFFER:
            table = ctypes.create_string_buffer(2 * size.value)  # The table may grow until the next call.
        elif code != _STATUS_UNSUCCESSFUL:
            break
    if code:
        raise ctypes.WinError(code)
    (count,) = _HEADER.unpack_from(table)
    return [_parse(*_ROW.unpack_from(table, _HEADER.size + index * _ROW.size)) for index in range(count)]


def _parse(host: bytes, port: int, peer_host: bytes, peer_port: int, pid: int, opened_at: int) -> Entry:
    address = socket.inet_ntoa(host), socket.ntohs(port)
    peer = socket.inet_ntoa(peer_host), socket.ntohs(peer_port)
    return Entry(address, peer, pid, opened_at)
