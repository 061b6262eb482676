"""Finds the files of an archive that only old restore points need. This module only reads.

docs/design/security.md gives the reasons for the rules.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from math import inf
from pathlib import Path

from coord.internal import file_checks
from coord.operating.backups.archive_history import HISTORY_FILE, MEMBER_DIRECTORY
from coord.operating.backups.archive_reader import ENSEMBLE_DIRECTORY, DataNotFound, zxid_of
from coord.storage import snapshots
from coord.storage.files import StorageDamaged, wrap_os_errors
from coord.storage.segments import scan_segment, segment_paths


def member_directories(archive: Path) -> list[Path]:
    """Return the members' subdirectories of an archive, or of a part of one. Raises `DataNotFound` if there
    are none, and `StorageFailed`."""
    with wrap_os_errors(archive):
        directories = _member_directories(archive)
    if not directories:
        raise DataNotFound(
            f"expected a log archive, but {archive} contains none: pass the archiveDir, or the subdirectory "
            "of an ensemble or a member in it. A server purges its own data directory"
        )
    return directories


def _member_directories(directory: Path) -> list[Path]:
    if not file_checks.is_dir(directory):
        return []
    if file_checks.is_file(directory / HISTORY_FILE) or _has_name_of_member(directory.resolve()):
        return [directory]
    return [
        member
        for child in file_checks.list_directory(directory)
        if ENSEMBLE_DIRECTORY.fullmatch(child.name) or MEMBER_DIRECTORY.fullmatch(child.name)
        for member in _member_directories(child)
    ]


def _has_name_of_member(directory: Path) -> bool:
    return bool(
        MEMBER_DIRECTORY.fullmatch(directory.name) and ENSEMBLE_DIRECTORY.fullmatch(directory.parent.name)
    )


def unneeded_files(directory: Path, since: float, report: Callable[[StorageDamaged], None]) -> list[Path]:
    """Return the files of a member's subdirectory that no restore point from the Unix time `since` on needs.
    `report` gets the error of each damaged snapshot that would otherwise be kept. Raises `StorageFailed`."""
    with wrap_os_errors(directory):
        newest_first = snapshots.paths_after(directory, 0)
        segments = segment_paths(directory)
        recent = [path for path in (*newest_first, *segments) if path.stat().st_mtime > since]
    first_recent_zxid = min(map(zxid_of, recent), default=inf)
    for path in newest_first:
        if zxid_of(path) >= first_recent_zxid:
            continue
        try:
            kept = snapshots.verify(path)
        except StorageDamaged as damage:
            report(damage)
            continue
        older_snapshots = [older for older in reversed(newest_first) if zxid_of(older) < kept.zxid]
        return [*older_snapshots, *_segments_before(segments, kept.zxid)]
    return []


def _segments_before(segments: list[Path], zxid: int) -> list[Path]:
    """Return the segments that end before the entry `zxid`."""
    earlier = [path for path in segments if zxid_of(path) <= zxid]
    return earlier[:-1] if earlier and _may_reach(earlier[-1], zxid) else earlier


def _may_reach(path: Path, zxid: int) -> bool:
    with suppress(StorageDamaged):
        segment = scan_segment(path, sealed=True).segment
        return segment is not None and segment.last_zxid >= zxid
    return True
