"""Connects the programs of one user to the server of a data directory, through a Unix socket in it.

On macOS, a socket path has at most 103 bytes. Both sides reach a longer path through a short alias.
"""

from __future__ import annotations

import os
import socket
import struct
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple

from coord.internal.local_directory import COMMANDS, SOCKET, CannotServe
from coord.limits import LISTEN_BACKLOG

PATH_BYTES_MAX: Final = 103


@contextmanager
def listen_in(directory: Path, socket_name: str = SOCKET) -> Iterator[socket.socket]:
    """Listen on a Unix socket in `directory` for the block. Raises `OSError`, also if the file system does
    not support sockets."""
    path = directory / socket_name
    with suppress(FileNotFoundError):
        path.unlink()  # left over from a server that was killed
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as listener:
        with _socket_path(directory, socket_name) as name:
            listener.bind(name)
        created = path.stat()
        try:
            path.chmod(0o600)  # before `listen`, so that no other user can connect in between
            if os.geteuid() == 0:  # the directory's owner must be able to connect to a server run by root
                os.chown(path, directory.stat().st_uid, -1)
            listener.listen(LISTEN_BACKLOG)
            yield listener
        finally:
            with suppress(FileNotFoundError):
                if os.path.samestat(path.stat(), created):  # otherwise another server has replaced the socket
                    path.unlink()


def connect_in(directory: str | Path, socket_name: str = SOCKET) -> socket.socket:
    """Connect to the Unix socket in `directory` without blocking. Raises `FileNotFoundError` or
    `ConnectionRefusedError` if there is no server. A full listen backlog raises `BlockingIOError` on Linux,
    and `ConnectionRefusedError` on macOS."""
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        sock.setblocking(False)
        with _socket_path(directory, socket_name) as name:
            sock.connect(name)
    except BaseException:
        sock.close()
        raise
    return sock


def admit_client(sock: socket.socket) -> int | None:
    """Return the pid of an accepted client, 0 if that is unknown, or None if the client must be refused.
    Raises `OSError` if the client is gone. Here, the socket's mode has already kept other users out."""
    return peer_credentials(sock).process


def is_trusted_server(sock: socket.socket) -> bool:
    """Return whether the server at the other end runs as this user or as root. Raises `OSError` if that
    cannot be established."""
    return peer_credentials(sock).user in (0, os.geteuid())


class PeerCredentials(NamedTuple):
    process: int  # the pid
    user: int  # the uid


def peer_credentials(sock: socket.socket) -> PeerCredentials:
    """Return the peer's credentials. Without SO_PEERCRED, return pid 0 and this process's own uid."""
    if not hasattr(socket, "SO_PEERCRED"):  # not Linux: only the file permissions protect the socket
        return PeerCredentials(0, os.geteuid())
    process, user, _ = struct.unpack("iII", sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
    return PeerCredentials(process, user)


def pid_namespace() -> str:
    """Identify this process's PID namespace, uniquely across reboots. Raises `OSError` without /proc."""
    boot_id = Path("/proc/sys/kernel/random/boot_id").read_bytes().decode().strip()
    return f"{boot_id}.{os.stat('/proc/self/ns/pid').st_ino}"


@contextmanager
def _socket_path(directory: str | Path, socket_name: str) -> Iterator[str]:
    """Yield a path to the socket that is short enough for `bind` and `connect`, and valid in the block."""
    name = os.path.join(directory, socket_name)
    if len(os.fsencode(name)) <= PATH_BYTES_MAX:
        yield name
        return
    fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        if os.path.isdir(f"/proc/self/fd/{fd}"):
            yield f"/proc/self/fd/{fd}/{socket_name}"
        else:
            with _short_link(directory) as link:
                yield f"{link}/{socket_name}"
    finally:
        os.close(fd)


@contextmanager
def _short_link(directory: str | Path) -> Iterator[str]:
    """Yield a short symbolic link to the directory. Raises `CannotServe`."""
    import tempfile  # slow to import, and rarely needed

    with ExitStack() as stack:
        try:
            parent = tempfile.gettempdir()
            if len(os.fsencode(parent)) > PATH_BYTES_MAX - len(f"/coord-12345678/d/{COMMANDS}"):
                parent = "/tmp"
            link = stack.enter_context(tempfile.TemporaryDirectory(prefix="coord-", dir=parent)) + "/d"
            os.symlink(os.path.abspath(directory), link)
        except OSError as error:
            raise CannotServe(
                f"the socket path in {directory} is longer than {PATH_BYTES_MAX} bytes, and a temporary link "
                f"to it cannot be created ({error}): use a shorter path"
            ) from None
        yield link
