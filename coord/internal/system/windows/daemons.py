"""Starts a *daemon*, a process that outlives the program that starts it, on Windows.

The process is detached from its start, and an exited process needs no reaping. Only `start_daemon` therefore
has work to do.
"""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Mapping, Sequence
from typing import Final

from coord.internal.child_python import without_debugger
from coord.internal.system.windows import jobs

assert sys.platform == "win32"

_SYSTEM_VARIABLES: Final = ("SYSTEMROOT", "SYSTEMDRIVE", "TEMP", "TMP", "USERNAME", "USERPROFILE")
"""Windows' own libraries need these. Winsock, for example, does not start without SYSTEMROOT."""


def start_daemon(command: Sequence[str], environment: Mapping[str, str], output: int) -> int:
    """The daemon has a hidden console. Without any console, each of its children would open a window."""
    variables = {name: os.environ[name] for name in _SYSTEM_VARIABLES if name in os.environ}
    variables["PYTHONUTF8"] = "1"  # the encoding of `output`

    def start(flags: int) -> subprocess.Popen[bytes]:
        return subprocess.Popen(
            command,
            env={**variables, **environment},
            cwd=sys.base_prefix,  # The working directory of a process cannot be deleted.
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            creationflags=flags | subprocess.CREATE_NO_WINDOW | subprocess.CREATE_NEW_PROCESS_GROUP,
        )

    with without_debugger():  # The daemon outlives the debug session.
        try:
            with jobs.breakaway_allowed():
                daemon = start(subprocess.CREATE_BREAKAWAY_FROM_JOB)
        except PermissionError:  # This program's job forbids that, so the daemon ends with the job.
            daemon = start(0)
    daemon.returncode = 0  # Nobody waits for it, which `Popen` would report with a warning.
    return daemon.pid


def reap_starter(pid: int) -> None:
    pass


def adopt_daemon(pid: int) -> None:
    pass


def reap_daemons() -> None:
    pass


def detach_daemon() -> None:
    pass
