"""Finds and ends the server of a ``local:`` directory on Windows."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import NamedTuple

from tests.support.waiting import wait_until

REMOVAL_SECONDS = 30
"""This is half of the time after which an idle server would exit by itself."""


class Listener(NamedTuple):
    port: int
    pid: int


def clients_file(directory: Path) -> Path:
    return directory / "coord" / "clients"


def listener_of(directory: Path) -> Listener:
    return Listener(*map(int, clients_file(directory).read_text().split()))


def remove_directory(directory: Path) -> None:
    """Repeat the deletion until it succeeds. That ends an idle server."""

    def is_removed() -> bool:
        shutil.rmtree(directory, ignore_errors=True)
        return not directory.exists()

    wait_until(is_removed, f"the removal of {directory}", timeout=REMOVAL_SECONDS, interval=0.1)
