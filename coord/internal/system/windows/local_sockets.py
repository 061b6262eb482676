"""Connects the programs of one user to the server of a data directory, through a loopback port.

A file in the directory has the text ``PORT PID``, and is locked while the port is open. Any user can connect
to the port, so both sides check the user of their peer. docs/design/systems.md gives the reasons.
"""

from __future__ import annotations

import errno
import os
import re
import socket
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

from coord.internal.local_directory import SOCKET
from coord.internal.system.windows import accounts, file_locks, files, tcp_table
from coord.limits import LISTEN_BACKLOG

assert sys.platform == "win32"

LOOPBACK: Final = "127.0.0.1"
CONNECT_SECONDS: Final = 0.1
"""A connection on loopback takes longer only if the backlog is full, or the server has just been killed."""

_RECORD: Final = re.compile(rb"([0-9]{1,5}) ([0-9]{1,10})\n")
_RECORD_BYTES_MAX: Final = 32


@contextmanager
def listen_in(directory: Path, socket_name: str = SOCKET) -> Iterator[socket.socket]:
    with socket.socket() as listener:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_EXCLUSIVEADDRUSE, 1)
        listener.bind((LOOPBACK, 0))
        listener.listen(LISTEN_BACKLOG)
        _, port = listener.getsockname()
        fd = files.open_file(directory / socket_name, os.O_RDWR | os.O_CREAT)
        try:
            files.truncate(fd, 0)
            files.write_all(fd, f"{port} {os.getpid()}\n".encode(), 0)
            file_locks.lock_file(fd, wait=True)  # a client may be probing the lock
            try:
                yield listener
            finally:
                file_locks.unlock_file(fd)  # Closing may release the lock late.
        finally:
            os.close(fd)


def connect_in(directory: str | Path, socket_name: str = SOCKET) -> socket.socket:
    """Blocks for up to `CONNECT_SECONDS`, and then raises `BlockingIOError`."""
    port, pid = _read_record(Path(directory, socket_name))
    with ExitStack() as on_failure:
        sock = on_failure.enter_context(socket.socket())
        sock.settimeout(CONNECT_SECONDS)
        try:
            sock.connect((LOOPBACK, port))
            listener = tcp_table.find_listener((LOOPBACK, port))
        except TimeoutError:
            raise BlockingIOError(errno.EAGAIN, "the server has not accepted the connection") from None
        except ConnectionError:
            raise _no_server() from None
        if listener.pid != pid:  # A killed server can lose its port before its lock.
            raise _no_server()
        sock.setblocking(False)
        on_failure.pop_all()
    return sock


def _read_record(path: Path) -> tuple[int, int]:
    """Return the port and the pid of the server that has locked the file."""
    with files.open_shared(path) as file:
        try:
            file_locks.lock_file(file.fileno(), shared=True)
        except BlockingIOError:
            if record := _RECORD.fullmatch(file.read(_RECORD_BYTES_MAX)):
                return int(record[1]), int(record[2])
        else:
            file_locks.unlock_file(file.fileno())
    raise _no_server()


def _no_server() -> ConnectionRefusedError:
    return ConnectionRefusedError(errno.ECONNREFUSED, "no server is listening")


def admit_client(sock: socket.socket) -> int | None:
    try:
        client = tcp_table.find_peer(sock)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with accounts.hold_process(client.pid):
            has_reused_pid = 0 < client.opened_at < accounts.started_at(client.pid)
            return client.pid if not has_reused_pid and _runs_as_this_user(client.pid) else None
    except (ConnectionError, ProcessLookupError):
        raise
    except OSError:
        return None


def is_trusted_server(sock: socket.socket) -> bool:
    """The listener stands for the server, because the connection may not have been accepted yet."""
    return _runs_as_this_user(tcp_table.find_listener(sock.getpeername()).pid)


def _runs_as_this_user(pid: int) -> bool:
    return accounts.user_of(pid) == accounts.user_of(os.getpid())


def pid_namespace() -> str:
    """Windows has no boot id. A process file from before a reboot names a process that has exited anyway."""
    return "0.0"
