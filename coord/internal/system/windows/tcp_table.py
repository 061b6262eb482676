"""Finds the process that owns a TCP socket of this machine, in the system's table for IPv4."""

from __future__ import annotations

import ctypes
import errno
import socket
import struct
import sys
from ctypes import byref, c_int, c_void_p
from ctypes.wintypes import BOOL, DWORD, ULONG
from typing import Final, NamedTuple

from coord.internal.system.windows import api

assert sys.platform == "win32"

_OWNER_MODULE_LISTENERS: Final = 6
_OWNER_MODULE_CONNECTIONS: Final = 7
_ESTABLISHED: Final = 5
_HEADER: Final = struct.Struct("=I4x")  # the number of rows
_ROW: Final = struct.Struct("=I6s2x6s2xIq128x")
"""MIB_TCPROW_OWNER_MODULE: the state, the local and the remote address and port, the pid, and the time."""
_INITIAL_BYTES: Final = 65536

_read_table = api.declare(
    "iphlpapi", "GetExtendedTcpTable", DWORD, c_void_p, c_void_p, BOOL, ULONG, c_int, ULONG
)


class Owner(NamedTuple):
    pid: int
    opened_at: int
    """When the socket was bound, as a FILETIME, or 0 if the system does not record that."""


def find_listener(address: tuple[str, int]) -> Owner:
    """Return the owner of the socket that listens at `address`. Raises `OSError`."""
    wanted = _pack(address)
    rows = _rows(_OWNER_MODULE_LISTENERS)
    return _only([Owner(*owner) for _, local, _, *owner in rows if local == wanted])


def find_peer(sock: socket.socket) -> Owner:
    """Return the owner of the other end of a loopback connection. Raises `OSError`."""
    wanted = _ESTABLISHED, _pack(sock.getpeername()), _pack(sock.getsockname())
    rows = _rows(_OWNER_MODULE_CONNECTIONS)
    return _only([Owner(*row[3:]) for row in rows if row[:3] == wanted])


def _only(owners: list[Owner]) -> Owner:
    if len(set(owners)) != 1:
        raise ConnectionResetError(errno.ECONNRESET, "the peer has closed its socket")
    return owners[0]


def _pack(address: tuple[str, int]) -> bytes:
    host, port = address
    return socket.inet_aton(host) + port.to_bytes(2, "big")


def _rows(kind: int) -> list[tuple[int, bytes, bytes, int, int]]:
    size = DWORD(_INITIAL_BYTES)
    while True:
        table = ctypes.create_string_buffer(size.value)
        code = _read_table(table, byref(size), False, socket.AF_INET, kind, 0)
        if code != api.ERROR_INSUFFICIENT_BUFFER:
            break
        size.value *= 2  # the table may grow until the next call
    if code:
        raise ctypes.WinError(code)
    (count,) = _HEADER.unpack_from(table)
    return [_ROW.unpack_from(table, _HEADER.size + index * _ROW.size) for index in range(count)]
