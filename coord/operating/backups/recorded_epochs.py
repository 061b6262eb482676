"""Finds the highest epoch that a damaged disk records outside the file `epochs`, which may be lost or old.

The ensemble may have granted fencing tokens in that epoch, so a salvage must continue above it.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from coord.internal import file_checks
from coord.operating.backups.archive_reader import zxid_of
from coord.operating.joining.member_disk import saved_membership_in
from coord.server.log_ages import LogAges
from coord.storage import metadata_files, snapshots
from coord.storage.files import StorageDamaged, wrap_os_errors
from coord.storage.segments import read_valid_prefix, segment_paths
from coord.zab.history import epoch_of


def highest_recorded_epoch(coord_dir: Path, coord_log_dir: Path) -> int:
    """Return 0 if no file names an epoch. Deletes a corrupt lineage. Raises `StorageFailed`."""
    zxids = list(_zxids_in_metadata(coord_dir))
    for directory in dict.fromkeys((coord_dir, coord_log_dir)):
        with wrap_os_errors(directory):
            zxids += _zxids_below(directory, depth=2)  # That includes log/replaced-ZXID and salvaged-N/log.
    return epoch_of(max(zxids))


def _zxids_in_metadata(coord_dir: Path) -> Iterator[int]:
    ends, _, watermark = metadata_files.load_lineage(coord_dir)
    yield from ends
    yield watermark
    yield LogAges.load(coord_dir, wall_ms=0).last_zxid
    yield saved_membership_in(coord_dir).version
    with suppress(StorageDamaged):
        yield metadata_files.load_extent_epoch(coord_dir) << 32
    with suppress(StorageDamaged):
        if takeover := metadata_files.load_takeover(coord_dir):
            yield takeover.epoch << 32


def _zxids_below(directory: Path, depth: int) -> Iterator[int]:
    """Yield the latest zxids of the snapshots and logs in the subdirectories, following links."""
    for path in file_checks.list_directory(directory) if depth else ():
        with suppress(PermissionError):  # It is somebody else's directory, such as lost+found.
            if file_checks.is_dir(path):
                yield from _zxids_in_files(path)
                yield from _zxids_below(path, depth - 1)


def _zxids_in_files(directory: Path) -> Iterator[int]:
    """Even a damaged file has a zxid in its name. Only the newest segment can contain a later one."""
    newest_segment = segment_paths(directory)[-1:]
    yield from map(zxid_of, [*newest_segment, *snapshots.paths_after(directory, 0)])
    for path in newest_segment:
        with suppress(StorageDamaged):
            yield max((last_zxid for _, last_zxid, _ in read_valid_prefix(path)), default=0)
