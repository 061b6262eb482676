"""Imitates a virus scanner, which opens each new file for a moment."""

from __future__ import annotations

import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

SCAN_SECONDS: Final = 0.3
POLL_SECONDS: Final = 0.005


@contextmanager
def scanning(directory: Path) -> Iterator[list[str]]:
    """Scan the files below `directory` during the block, and yield the names of the scanned files.

    Python's `open` does not share the right to delete, so nobody can rename or delete a file meanwhile."""
    scanned: list[str] = []
    scans: list[threading.Thread] = []
    has_ended = threading.Event()

    def scan(path: str) -> None:
        with suppress(OSError), open(path, "rb"):
            scanned.append(os.path.basename(path))
            has_ended.wait(SCAN_SECONDS)

    def watch() -> None:
        known: set[str] = set()
        while not has_ended.wait(POLL_SECONDS):
            present = {
                os.path.join(parent, name) for parent, _, names in os.walk(directory) for name in names
            }
            for path in present - known:
                scans.append(threading.Thread(target=scan, args=[path]))
                scans[-1].start()
            known = present

    watcher = threading.Thread(target=watch)
    watcher.start()
    try:
        yield scanned
    finally:
        has_ended.set()
        watcher.join()
        for thread in scans:
            thread.join()
