"""A directory for a local server, which ends with the test."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from tests.support.waiting import wait_until

PROGRAM = """
import sys
from coord.blocking import Once, connect

with connect(sys.argv[1]) as zk, Once(zk, "/jobs/report").turn("today") as grant:
    print("reporting" if grant else "done already")
"""


@pytest.fixture
def folder(tmp_path: Path) -> Iterator[Path]:
    folder = tmp_path / "app"
    yield folder
    kill_servers(folder)
    shutil.rmtree(folder, ignore_errors=True)


def kill_servers(folder: Path) -> None:
    """Kill the local servers in or below the directory, and wait until they have ended."""

    def none_is_left() -> bool:
        for server in (servers := servers_of(folder)):
            with suppress(ProcessLookupError):
                os.kill(server, signal.SIGKILL)
        return not servers

    wait_until(none_is_left, f"the servers of {folder} end")


def servers_of(folder: Path) -> list[int]:
    """Return the processes that serve this directory or one below it, or are about to."""
    command = os.fsencode(f"coord.operating.commands.local_server {folder}/")
    return [process for process, line in _command_lines() if command in line]


def _command_lines() -> Iterator[tuple[int, bytes]]:
    if not os.path.isdir("/proc/self"):  # macOS. Small Linux images have no `ps`.
        for line in subprocess.check_output(["ps", "-axww", "-o", "pid=,command="]).splitlines():
            yield int(line.split()[0]), line
        return
    for process in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError):
            yield int(process), Path(f"/proc/{process}/cmdline").read_bytes().replace(b"\0", b" ")
