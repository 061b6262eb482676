"""Finds and ends the server of a ``local:`` directory on Windows."""

from __future__ import annotations

import os
import shutil
import signal
from pathlib import Path
from typing import NamedTuple

from tests.support.waiting import wait_until
from tests.windows.programs import is_running

REMOVAL_SECONDS = 30
"""This is half of the time after which an idle server would exit by itself."""


class Listener(NamedTuple):
    port: int
    pid: int


def clients_file(directory: Path) -> Path:
    return directory / "coord" / "clients"


def listener_of(directory: Path) -> Listener:
    return Listener(*map(int, clients_file(directory).read_text().split()))


def kill_server(directory: Path) -> None:
    pid = listener_of(directory).pid
    os.kill(pid, signal.SIGTERM)  # On Windows, this calls TerminateProcess.
    wait_until(lambda: not is_running(pid), "the end of the killed server")


def remove_directory(directory: Path) -> None:
    """Repeat the deletion until it succeeds. That ends an idle server."""

    def is_removed() -> bool:
        shutil.rmtree(directory, ignore_errors=True)
        return not directory.exists()

    wait_until(is_removed, f"the removal of {directory}", timeout=REMOVAL_SECONDS, interval=0.1)
