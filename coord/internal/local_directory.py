"""The conventions that a server and the client programs on its machine share through the data directory.

A server listens on Unix sockets in the directory. It is started either by `coord serve`, or on demand by a
program that connects to ``local:`` (a *local server*). This module has the sockets, the markers that record
which kind of server uses the directory, the names of the files that tie sessions to processes, and the status
lines that a local server sends to the program that started it. docs/design/local_server.md gives the reasons.

The layers spread the rest of the feature over several packages:

- `client/local/` connects to the server, and starts it if necessary.
- `operating/commands/local_server.py` is the daemon.
- `operating/local_directory_control.py` looks after its directory, and lets `coord serve` replace it.
- `server/client_processes.py` ties sessions to the processes that own them.
- `replica/ephemeral_writes.py` finds the writes that change only ephemeral state.

On macOS, a socket path has at most 103 bytes. Both sides reach a longer path through a short alias.
"""

from __future__ import annotations

import os
import re
import socket
import stat
import struct
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple

from coord.limits import LISTEN_BACKLOG

DEFAULT_DATA_DIR: Final = Path("coord-data")
"""The data directory of a server without a zoo.cfg, relative to the current directory."""

SOCKET: Final = "clients"  # the socket for clients
COMMANDS: Final = "commands"  # the socket for `coord init` and `coord leave`
STARTING: Final = "starting"
"""The process that starts the server locks this file. It contains the error of the last failed start."""
AUTOSTART_MARKER: Final = "started-by-programs"
"""This file lets programs start a local server. It is the only marker that earlier versions read."""
LOCAL_EPOCHS: Final = "local-epochs"
"""The last local server's copy of the Zab metadata file `epochs`, which changes when a server starts."""
PROCESSES: Final = "processes"
"""This subdirectory has an empty *process file* for each session that ends when its process exits."""

SERVING: Final = "serving "
"""The status line of a local server that accepts connections. Its pid follows."""
BUSY: Final = "busy: "
"""The status line of a failed start that may succeed later. The reason follows."""

PATH_BYTES_MAX: Final = 103

_WRITABLE_BY_OTHERS: Final = stat.S_IWGRP | stat.S_IWOTH


class CannotServe(OSError):
    """No server is running, and another attempt to start one cannot succeed."""


def is_marked_local(data_dir: Path) -> bool:
    """Return whether `mark_local` has set the directory's sticky bit. Raises `OSError`."""
    return data_dir.stat().st_mode & (stat.S_ISVTX | _WRITABLE_BY_OTHERS) == stat.S_ISVTX


def mark_local(data_dir: Path) -> None:
    """Record that a local server serves the directory. Raises `OSError`. The record is the directory's sticky
    bit, because a tmp cleaner can delete any file."""
    (data_dir / LOCAL_EPOCHS).write_bytes((data_dir / "epochs").read_bytes())
    mode = stat.S_IMODE(data_dir.stat().st_mode)
    if not mode & _WRITABLE_BY_OTHERS:  # otherwise the bit would restrict the other writers
        data_dir.chmod(mode | stat.S_ISVTX)


def unmark_local(data_dir: Path) -> None:
    """Undo `mark_local`. Raises `OSError`."""
    if is_marked_local(data_dir):
        data_dir.chmod(stat.S_IMODE(data_dir.stat().st_mode) & ~stat.S_ISVTX)
    (data_dir / LOCAL_EPOCHS).unlink(missing_ok=True)


def another_server_has_run(data_dir: Path) -> bool:
    """Return whether a server has started since `mark_local`, as far as the remaining files show."""
    try:
        return (data_dir / LOCAL_EPOCHS).read_bytes() != (data_dir / "epochs").read_bytes()
    except FileNotFoundError:
        return False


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


class PeerCredentials(NamedTuple):
    process: int  # the pid
    user: int  # the uid


def peer_credentials(sock: socket.socket) -> PeerCredentials:
    """Return the peer's credentials. Without SO_PEERCRED, return pid 0 and this process's own uid."""
    if not hasattr(socket, "SO_PEERCRED"):  # not Linux: only the file permissions protect the socket
        return PeerCredentials(0, os.geteuid())
    process, user, _ = struct.unpack("iII", sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
    return PeerCredentials(process, user)


class ProcessFileName(NamedTuple):
    namespace: str  # the result of `pid_namespace` in the client
    pid: int
    session_id: int

    def __str__(self) -> str:
        return f"{self.namespace}.{self.pid}.{self.session_id}"

    @classmethod
    def parse(cls, name: str) -> ProcessFileName | None:
        """Return None if `name` is not the name of a process file."""
        match = re.fullmatch(r"([0-9a-f-]+\.[0-9]+)\.([1-9][0-9]{0,8})\.(-?[1-9][0-9]*)", name)
        return cls(match[1], int(match[2]), int(match[3])) if match else None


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
