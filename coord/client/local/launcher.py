"""Starts a *local server*: the daemon that a client program starts on demand for ``local:/directory``.

A file lock lets one program at a time start the server. The new process gets a minimal environment and a
pipe, on which it reports its status. It then detaches itself (`coord.operating.commands.local_server`).

`data_dir` is always the subdirectory with the server's files: ``/var/lib/app/coord`` for
``local:/var/lib/app``.
"""

from __future__ import annotations

import fcntl
import logging
import os
import pwd
import selectors
import signal
import stat
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, Final

from coord.internal.child_python import BASIC_VARIABLES, child_environment, module_command, posix_spawn
from coord.internal.local_directory import (
    AUTOSTART_MARKER,
    BUSY,
    SERVING,
    STARTING,
    CannotServe,
    another_server_has_run,
    connect_in,
    is_marked_local,
    unmark_local,
)

logger = logging.getLogger("coord.client")

FAILURE_BACKOFF_SECONDS: Final = 2.0
"""For this long after a failed start, programs report the stored error instead of trying again."""
START_SECONDS: Final = 60.0
"""How long a program waits for the new server before it releases the lock."""
REFUSED_SECONDS: Final = 10.0
"""How long a program retries a refused connection while a process holds the lock of the data directory."""
RETRY_SECONDS: Final = 0.02

_SERVER_FILES: Final = ("owner", "epochs", "extent", "log")
"""Any of these shows that a server has run in the directory."""
_SHARED_STICKY: Final = stat.S_ISVTX | stat.S_IWOTH  # the mode of a shared directory such as /tmp

_starting: Final = set[tuple[int, str]]()
"""The (pid, directory) of each start in progress. A `lockf` lock does not exclude threads of one process."""
_started: Final = set[int]()  # the pids of the servers that this process has started


def check_owner(data_dir: str) -> None:
    """Raise `CannotServe` if `data_dir` belongs to another user, or if root would create it inside another
    user's directory. A program must neither trust the files there nor create any."""
    uid = os.geteuid()
    for path in (Path(data_dir), *Path(data_dir).parents):
        try:
            status = path.stat()
        except FileNotFoundError:
            continue
        except OSError as error:
            raise CannotServe(f"{data_dir}: {error.strerror}") from None
        if status.st_uid == uid:
            return
        problem = f"{path} belongs to {_user_name(status.st_uid)}, but this program runs as {_user_name(uid)}"
        if path == Path(data_dir):
            raise CannotServe(
                f"{problem}: run it as that user, use another directory, or change the owner with `chown -R`"
            )
        if uid == 0 and status.st_mode & _SHARED_STICKY != _SHARED_STICKY:
            raise CannotServe(
                f"{problem}, which would lock that user out: run it as that user, or create {data_dir} "
                "first if only root is to use it"
            )
        return


def _user_name(user: int) -> str:
    try:
        return pwd.getpwuid(user).pw_name
    except KeyError:  # as in many containers
        return f"user {user}"


def start(data_dir: str) -> bool:
    """Start the server, and return True once it accepts connections. Return False at once if another program
    is starting it. Raises `OSError`, which is `CannotServe` if a retry cannot help."""
    _make_directory(data_dir)
    with suppress(FileNotFoundError), _start_lock(data_dir) as file:
        if file is None:
            return False
        if _is_listening(data_dir):
            return True
        _claim(Path(data_dir))
        # Repeat the error of a start that has just failed, if any.
        _raise_failure(data_dir, file.read() if _age(file) < FAILURE_BACKOFF_SECONDS else "")
        status = _launch(data_dir)
        file.truncate(0)
        if not status.startswith((SERVING, BUSY)):  # a permanent failure: store it for other programs
            file.write(status)
            file.flush()
        _raise_failure(data_dir, status)
        return True
    return False  # the directory was just deleted


def _is_listening(data_dir: str) -> bool:
    """Return whether a server listens. On macOS, a server with a full backlog refuses connections too."""
    deadline = time.monotonic() + REFUSED_SECONDS
    while True:
        try:
            connect_in(data_dir).close()
        except FileNotFoundError:
            return False
        except ConnectionRefusedError:
            if time.monotonic() > deadline or not _is_locked(data_dir):
                return False
            time.sleep(RETRY_SECONDS)
            continue
        except BlockingIOError:  # the backlog is full
            pass
        return True


def _is_locked(data_dir: str) -> bool:
    """Return whether a server holds the lock of the data directory."""
    try:
        with open(os.path.join(data_dir, "lock"), "rb") as file:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
            fcntl.flock(file, fcntl.LOCK_UN)  # closing is not enough if another thread has just forked
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False


def _make_directory(data_dir: str) -> None:
    directory = os.path.dirname(data_dir)
    try:
        os.makedirs(directory, exist_ok=True)
        with suppress(FileExistsError):
            os.mkdir(data_dir, 0o700)
    except OSError as error:
        raise CannotServe(f"cannot use the directory {directory}: {error.strerror}") from None


def _claim(data_dir: Path) -> None:
    """Create the marker file that lets programs start the server, or raise `OSError` if the directory belongs
    to `coord serve`, whose remote clients would lose their sessions: a local server has no TCP ports."""
    was_local = is_marked_local(data_dir)  # a sticky bit, which outlasts the deletion of files
    has_data = any((data_dir / name).exists() for name in _SERVER_FILES)
    if was_local and not has_data:
        logger.warning("all data in %s was deleted; the local server starts empty", data_dir)
        unmark_local(data_dir)
    if (data_dir / AUTOSTART_MARKER).exists():
        return
    if has_data and (not was_local or another_server_has_run(data_dir)):
        unmark_local(data_dir)  # earlier versions of `coord serve` leave the sticky bit set
        raise OSError(
            "this directory belongs to a `coord serve` server that is not running; start it, or create the "
            f"file {data_dir}/{AUTOSTART_MARKER} to let clients start a server automatically"
        )
    (data_dir / AUTOSTART_MARKER).touch()


def _age(file: IO[str]) -> float:
    return abs(time.time() - os.fstat(file.fileno()).st_mtime)


def _raise_failure(data_dir: str, status: str) -> None:
    """Raise an exception if `status`, the server's last line of output, reports a failure."""
    if status.startswith(BUSY):
        raise OSError(status.removeprefix(BUSY))
    if status and not status.startswith(SERVING):
        raise CannotServe(f"cannot start a server in {os.path.dirname(data_dir)}: {status}")


@contextmanager
def _start_lock(data_dir: str) -> Iterator[IO[str] | None]:
    """Lock the file `STARTING` for the block and yield it, or yield None if another caller has the lock.

    The file contains the error of the last failed start. The lock uses `lockf`, because a process that
    another thread forks meanwhile would inherit an `flock` lock and keep it.
    """
    key = os.getpid(), data_dir
    if key in _starting:
        yield None
        return
    _starting.add(key)
    try:
        with open(os.path.join(data_dir, STARTING), "a+") as file:
            file.seek(0)
            try:
                fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except (BlockingIOError, PermissionError):
                yield None
            else:
                yield file
    finally:
        _starting.discard(key)


def _launch(data_dir: str) -> str:
    """Start the server. Return its status line: `SERVING` and its pid, `BUSY` and a reason, or an error."""
    _reap_zombies()
    read_end, write_end = os.pipe()
    try:
        try:
            child = _spawn(data_dir, write_end)
        finally:
            os.close(write_end)
        status = _read_status(read_end)
    finally:
        os.close(read_end)
    with suppress(ChildProcessError):  # the program may reap its children itself
        os.waitpid(child, 0)
    if status.startswith(SERVING):
        _started.add(int(status.removeprefix(SERVING)))
    return status


def _read_status(pipe: int) -> str:
    """Read the server's output until it serves or exits, and return the last line. Waiting for EOF is not
    enough, because a process that another thread has forked meanwhile may keep the pipe open."""
    text, deadline = b"", time.monotonic() + START_SECONDS
    with selectors.DefaultSelector() as selector:  # `select.select` rejects descriptors above 1023
        selector.register(pipe, selectors.EVENT_READ)
        while f"\n{SERVING}".encode() not in b"\n" + text:
            if not selector.select(deadline - time.monotonic()):
                return f"{BUSY}the server has not answered within {START_SECONDS:g} s"
            data = os.read(pipe, 65536)
            if not data:
                break
            text = (text + data)[-65536:]
    *_, last = text.decode("utf-8", "replace").strip().splitlines() or [f"{BUSY}the new server was killed"]
    return last


def _reap_zombies() -> None:
    """Reap the servers that have exited. If this program is pid 1 of a container, its daemons become its
    children again, and would remain as zombies."""
    for pid in list(_started):
        try:
            ended, _ = os.waitpid(pid, os.WNOHANG)
        except ChildProcessError:  # the normal case: init has adopted the server
            ended = pid
        if ended:
            _started.discard(pid)


def _spawn(data_dir: str, output: int) -> int:
    try:
        command = module_command("coord.operating.commands.local_server", data_dir)
    except OSError as error:
        raise CannotServe(f"cannot start a server: {error}; run `coord serve` instead") from None
    # The descriptor must not be 0, 1 or 2, or the redirections below would close it.
    output = fcntl.fcntl(output, fcntl.F_DUPFD_CLOEXEC, 3)
    try:
        return posix_spawn()(
            command[0],
            command,
            # Other variables might configure the server, or let it notify the program's systemd unit.
            child_environment({name: os.environ[name] for name in BASIC_VARIABLES if name in os.environ}),
            file_actions=[
                (os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0),
                (os.POSIX_SPAWN_DUP2, output, 1),
                (os.POSIX_SPAWN_DUP2, output, 2),
            ],
            # Ctrl-C and Ctrl-Z in this program's terminal must never reach the server. Many builds of Python
            # lack `setsid` here, so the server creates its session itself.
            setpgroup=0,
            setsigmask=[],
            setsigdef=signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP},
        )
    finally:
        os.close(output)
