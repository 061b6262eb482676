"""The contents of the data directory that a test writes on Windows, and that Linux then opens."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from coord import blocking
from coord.testing import server_in_thread

ZNODES: Final = {f"/größe:東京-{number}": bytes([number]) + b"\r\n\x1a\n" for number in range(130)}


def check_data_directory(data_dir: Path) -> None:
    """Serve the directory, and check that it has all `ZNODES` and accepts a write."""
    with server_in_thread(data_dir=data_dir) as server, blocking.connect(server.connect_string) as zk:
        assert {path: zk.get(path)[0] for path in ZNODES} == ZNODES
        zk.create("/opened")
