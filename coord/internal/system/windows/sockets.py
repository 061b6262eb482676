"""Opens TCP connections, reserves ports, and describes the errors of sockets, on Windows."""

from __future__ import annotations

import ctypes
import errno
import os
import socket
import struct
import sys
from ctypes import byref, c_char_p, c_int, c_size_t, c_void_p
from ctypes.wintypes import DWORD
from ipaddress import ip_address
from typing import Final

import trio

from coord.internal.system.windows import api

assert sys.platform == "win32"

CAN_LISTEN_WHILE_RESERVED: Final = False

_SIO_TCP_INITIAL_RTO: Final = 0x98000011
_NO_SYN_RETRANSMISSIONS: Final = struct.pack("HBx", 0xFFFF, 0xFE)
"""TCP_INITIAL_RTO_PARAMETERS with an unspecified round-trip time."""

_control_socket = api.declare(
    "ws2_32", "WSAIoctl", c_int, c_size_t, DWORD, c_char_p, DWORD, c_void_p, DWORD, *[c_void_p] * 3
)


async def open_tcp_stream(host: str, port: int) -> trio.SocketStream:
    """Windows repeats a refused attempt for two seconds. No packet is lost on loopback, so that is turned off
    if `host` is a loopback address."""
    if not _is_loopback_address(host):
        return await trio.open_tcp_stream(host, port)
    sock = trio.socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET)
    try:
        _disable_syn_retransmissions(sock.fileno())
        await sock.connect((host, port))
        return trio.SocketStream(sock)
    except BaseException:
        sock.close()
        raise


def _is_loopback_address(host: str) -> bool:
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return False


def _disable_syn_retransmissions(fileno: int) -> None:
    """A failure is ignored, because it only makes a refusal slow."""
    request = _NO_SYN_RETRANSMISSIONS
    _control_socket(fileno, _SIO_TCP_INITIAL_RTO, request, len(request), None, 0, byref(DWORD()), None, None)


def allow_rebinding(sock: socket.socket) -> None:
    """Do nothing, because Windows always allows that. SO_REUSEADDR would allow a port that is in use."""


def describe_socket_error(number: int) -> str:
    """`os.strerror` calls each of Winsock's errors "Unknown error"."""
    return ctypes.FormatError(number).removesuffix(".") if number >= errno.WSABASEERR else os.strerror(number)
