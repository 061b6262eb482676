"""Makes the offline commands atomic: ``coord restore``, ``coord salvage --write`` and ``coord migrate``.

A command first saves its snapshot in the directory `unfinished`, then changes the other files, and finally
renames that directory to `snapshots`. While it contains a snapshot, the other files may be in any state, so
only a repeated command may use the disk (docs/design/security.md, "Interrupted commands").
"""

from __future__ import annotations

from pathlib import Path

from coord.errors import CoordError
from coord.storage import snapshots
from coord.storage.files import UNFINISHED_DIR, delete_files, rename_durably
from coord.storage.metadata_files import SNAPSHOT_DIR


class CommandInterrupted(CoordError):
    """An offline command has written only a part of this disk."""


def is_unfinished(coord_dir: Path) -> bool:
    """Raises `StorageFailed`."""
    return bool(snapshots.paths_after(coord_dir / UNFINISHED_DIR, -1))


def require_finished(coord_dir: Path) -> None:
    """Raises `CommandInterrupted` and `StorageFailed`."""
    if is_unfinished(coord_dir):
        raise CommandInterrupted(
            "`coord restore`, `coord salvage --write` or `coord migrate` was interrupted, and its data is in "
            f"{coord_dir / UNFINISHED_DIR}; run that command again"
        )


def finish(coord_dir: Path) -> None:
    """Commit the newest unfinished snapshot. The disk must have no other. Raises `StorageFailed`."""
    delete_files(snapshots.paths_after(coord_dir / UNFINISHED_DIR, -1)[1:])  # those of interrupted runs
    rename_durably(coord_dir / UNFINISHED_DIR, coord_dir / SNAPSHOT_DIR)
