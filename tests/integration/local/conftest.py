"""A folder for a local server, which has ended when the test has."""

from __future__ import annotations

import os
import shutil
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.waiting import WAIT_SECONDS


@pytest.fixture
def folder(tmp_path: Path) -> Iterator[Path]:
    folder = tmp_path / "app"
    yield folder
    servers = servers_of(folder)
    shutil.rmtree(folder, ignore_errors=True)  # which ends the server
    for server in servers:
        wait_for_end(server)


def wait_for_end(server: int) -> None:
    deadline = time.monotonic() + WAIT_SECONDS
    while Path(f"/proc/{server}").exists():
        assert time.monotonic() < deadline, "the server does not end"
        time.sleep(0.01)


def servers_of(folder: Path) -> list[int]:
    """The processes that serve the folder, or are about to."""
    found = []
    for process in map(int, filter(str.isdigit, os.listdir("/proc"))):
        try:
            command = Path(f"/proc/{process}/cmdline").read_bytes().split(b"\0")
        except OSError:
            continue
        if b"coord.operating.commands.local_server" in command and os.fsencode(folder / "coord") in command:
            found.append(process)
    return found
