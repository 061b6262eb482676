"""Finds, kills and waits for ``local:`` servers, and provides a program that uses one."""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

import coord
from coord.errors import LocalServerFailed
from tests.support.waiting import time_limit, until, wait_until

PROGRAM = """
import sys
from coord.blocking import Once, connect

with connect(sys.argv[1]) as zk, Once(zk, "/jobs/report").turn("today") as grant:
    print("reporting" if grant else "done already")
"""


async def ask_until_answered(zk: coord.Client) -> None:
    """Retry a request until a server answers, because a killed server loses the requests it has read."""

    async def is_answered() -> bool:
        with suppress(coord.ConnectionLost), time_limit("a server answers"):
            await zk.sync("/")
            return True
        return False

    await until(is_answered, "a server answers")


async def refused(directory: Path) -> str:
    """Return why no server can be started in the directory."""
    with pytest.raises(LocalServerFailed) as refusal:
        async with coord.connect(f"local:{directory}"):
            pass
    return str(refusal.value)


def kill_servers(directory: Path) -> None:
    """Kill the local servers in or below the directory, and wait until they have ended."""
    killed = set()

    def none_is_left() -> bool:
        for server in (servers := servers_of(directory)):
            killed.add(server)
            with suppress(ProcessLookupError):
                os.kill(server, signal.SIGKILL)
        return not servers and not any(map(_may_have_open_files, killed))

    wait_until(none_is_left, f"the servers of {directory} end")


def _may_have_open_files(process: int) -> bool:
    """On Linux, a killed process loses its command line first. Its socket still accepts connections until
    all its threads have ended."""
    try:
        status = Path(f"/proc/{process}/status").read_text()
    except OSError:
        return False
    return "\nState:\tZ" not in status or "\nThreads:\t1\n" not in status


def servers_of(directory: Path) -> list[int]:
    """Return the processes that serve this directory or one below it, or are about to."""
    command = os.fsencode(f"coord.operating.commands.local_server {directory}/")
    return [process for process, line in _command_lines() if command in line]


def _command_lines() -> Iterator[tuple[int, bytes]]:
    if not os.path.isdir("/proc/self"):  # macOS. Small Linux images have no `ps`.
        for line in subprocess.check_output(["ps", "-axww", "-o", "pid=,command="]).splitlines():
            yield int(line.split()[0]), line
        return
    for process in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError):
            yield int(process), Path(f"/proc/{process}/cmdline").read_bytes().replace(b"\0", b" ")
