"""Starts a *daemon*, a process that outlives the program that starts it, on POSIX systems.

The program calls `start_daemon`. That process, the *starter*, calls `detach_daemon`, which continues in a
grandchild while the starter exits.
"""

from __future__ import annotations

import fcntl
import os
import signal
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Final

from coord.internal.system.posix.processes import close_descriptors_except, posix_spawn

_LIMITS: Final = ("RLIMIT_AS", "RLIMIT_CPU", "RLIMIT_DATA", "RLIMIT_FSIZE", "RLIMIT_NPROC")

_adopted: Final = set[int]()  # the pids of the daemons that this process has started


def start_daemon(command: Sequence[str], environment: Mapping[str, str], output: int) -> int:
    """Run `command` with the pipe `output` as its standard output and error, and return the starter's pid."""
    # The descriptor must not be 0, 1 or 2, or the redirections below would close it.
    output = fcntl.fcntl(output, fcntl.F_DUPFD_CLOEXEC, 3)
    try:
        return posix_spawn()(
            command[0],
            command,
            environment,
            file_actions=[
                (os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0),
                (os.POSIX_SPAWN_DUP2, output, 1),
                (os.POSIX_SPAWN_DUP2, output, 2),
            ],
            # Ctrl-C and Ctrl-Z in this program's terminal must never reach the daemon. Many builds of Python
            # lack `setsid` here, so the daemon creates its session itself.
            setpgroup=0,
            setsigmask=[],
            setsigdef=signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP},
        )
    finally:
        os.close(output)


def reap_starter(pid: int) -> None:
    """Wait for the process that `start_daemon` has returned, unless that is the daemon itself."""
    with suppress(ChildProcessError):  # the program may reap its children itself
        os.waitpid(pid, 0)


def adopt_daemon(pid: int) -> None:
    """Make `reap_daemons` responsible for the daemon."""
    _adopted.add(pid)


def reap_daemons() -> None:
    """Reap the daemons that have exited. If this program is pid 1 of a container, its daemons become its
    children again, and would remain as zombies."""
    for pid in list(_adopted):
        try:
            ended, _ = os.waitpid(pid, os.WNOHANG)
        except ChildProcessError:  # the normal case: init has adopted the daemon
            ended = pid
        if ended:
            _adopted.discard(pid)


def detach_daemon() -> None:
    """Detach from the starting program by a double fork. Only the pipe to that program stays open."""
    # The starting program must not import these, because it may have its own module named `resource`.
    import resource

    from coord.internal.system.posix.resources import allow_open_files

    if child := os.fork():
        with suppress(ChildProcessError):
            os.waitpid(child, 0)  # Avoid a zombie in a container without an init process.
        os._exit(0)
    os.setsid()  # The first process could not do this, because it leads a process group.
    if os.fork():  # a session leader could acquire a controlling terminal
        os._exit(0)
    close_descriptors_except(0, 1, 2)
    os.chdir("/")
    os.umask(0o077)
    for name in _LIMITS:
        kind = getattr(resource, name)
        hard = resource.getrlimit(kind)[1]
        with suppress(ValueError, OSError):
            resource.setrlimit(kind, (hard, hard))
    allow_open_files()
    if sys.platform == "linux":
        with suppress(OSError):
            os.sched_setaffinity(0, range(os.cpu_count() or 1))
