"""Lets the next start know whether a copy of a server's directory lacks writes.

A copy that has replaced a running server's directory is consistent in itself, and a service manager restarts
the server on it within seconds. A copy that ends within the newest segment looks like a torn write. Only the
stopping server knows where the log ends, so it records that zxid as the *extent*. The next start then treats
such a copy like any disk that has lost files (docs/design/storage.md, "Replaced directories").
"""

from __future__ import annotations

import logging
from contextlib import suppress
from pathlib import Path
from threading import Event
from typing import Final

from coord.internal.logs import fields
from coord.server.startup.restored_backup import StartTracker
from coord.server.threads import start_in_thread
from coord.storage import metadata_files
from coord.storage.files import StorageDamaged, StorageFailed
from coord.storage.log import Log
from coord.storage.pinned_directories import DirectoryReplaced, PinnedDirectories

log = logging.getLogger("coord.storage")

MARK_SECONDS: Final = 1.0
"""How long a stopping server waits for the check and the mark, because the disk may hang."""


def mark_end_of_log(pinned: PinnedDirectories, starts: StartTracker, coord_dir: Path, journal: Log) -> None:
    """Record the end of `journal` in `coord_dir`, even if a copy has replaced a directory. Call this after
    the last write, but before closing the log, which blocks if the former disk hangs. No failure is raised,
    because it would hide the reason for the stop."""
    done = Event()

    def mark() -> None:
        try:
            if not _is_replaced(pinned):
                with suppress(StorageDamaged, StorageFailed):  # The extent may lag, as after a crash.
                    if _is_from_this_run(coord_dir, starts):
                        metadata_files.advance_extent(coord_dir, journal.durable_zxid)
            elif _is_from_this_run(coord_dir, starts):
                metadata_files.overwrite_extent(coord_dir, journal.written_zxid)
        except (StorageDamaged, StorageFailed) as error:
            _warn(str(error))
        finally:
            done.set()

    start_in_thread(mark)
    if not done.wait(MARK_SECONDS):
        _warn(f"the disk has not responded within {MARK_SECONDS:g} s")


def _is_replaced(pinned: PinnedDirectories) -> bool:
    try:
        pinned.check()
    except DirectoryReplaced:
        return True
    return False


def _is_from_this_run(coord_dir: Path, starts: StartTracker) -> bool:
    """False for a volume that was mounted late, which has its own history and must stay untouched."""
    found = metadata_files.load_starts(coord_dir)
    return found is not None and starts.is_from_this_run(found)


def _warn(reason: str) -> None:
    log.warning(
        "if a copy has replaced this server's directory, the next start may not notice missing writes",
        extra=fields(reason=reason),
    )
