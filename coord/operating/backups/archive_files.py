"""The child process that copies closed log segments, and occasionally a snapshot, to the archive directory.

It is a separate process so that a slow or unresponsive archive cannot block the server. The request is
``{"archive": directory, "snapshots": directory, "segments": [path, …], "reached": zxid}``. `segments` are all
closed segments whose entries are committed, and `reached` is the last archived zxid, or 0 if that is unknown.
The reply is ``{"snapshot": zxid}``, with 0 if no snapshot was copied. Meanwhile the server may purge segments
that are already archived, and also others if its disk is getting full.

On the same file system, files are hard-linked, which takes no space until the server deletes its own link. A
snapshot is copied if the archive has none, if its log has a gap, or if the log since its last snapshot has
become larger than a new snapshot. The archive therefore grows at most twice as fast as the log, and a restore
has to replay only a limited amount of log.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from coord.server.disk import background_process
from coord.storage import snapshots
from coord.storage.files import (
    SYNC_CHUNK_BYTES,
    FileGone,
    StorageFailed,
    fsync_directory,
    make_directory,
    remove_temporary_files,
    replace_durably,
    total_size,
    wrap_os_errors,
)
from coord.storage.segments import first_zxid_of, read_header, segment_paths


def archive(directory: Path, snapshot_dir: Path, segments: Sequence[Path], reached: int) -> int:
    """Update the archive in `directory`. Return the zxid of the snapshot that was copied, or 0. Raises
    `StorageFailed` and `StorageDamaged`."""
    if reached and not directory.exists():
        raise StorageFailed(
            directory, "the archive directory is missing; if it was moved on purpose, create it again"
        )
    make_directory(directory)
    remove_temporary_files(directory)
    is_contiguous = _is_contiguous(segments[0], directory, reached)
    for path in segments:
        is_contiguous = _archive_segment(path, directory) and is_contiguous
    return _archive_snapshot(snapshot_dir, directory, is_needed=not is_contiguous)


def _is_contiguous(first: Path, directory: Path, reached: int) -> bool:
    """Return whether the segment `first` continues the archived log without a gap."""
    try:
        return (directory / first.name).exists() or read_header(first) <= reached
    except FileGone:
        return False


def _archive_segment(path: Path, directory: Path) -> bool:
    """Archive a segment. Return False if the server purged it before it was archived."""
    try:
        _link_or_copy(path, directory)
    except FileGone:
        return (directory / path.name).exists()
    return True


def _archive_snapshot(snapshot_dir: Path, directory: Path, *, is_needed: bool) -> int:
    """Archive the newest snapshot if `is_needed`, or if it is smaller than the log since the last one."""
    last = max((int(path.name[-16:], 16) for path in snapshots.paths_after(directory, 0)), default=0)
    available = snapshots.paths_after(snapshot_dir, last)
    if not available:
        return 0
    with wrap_os_errors(directory):
        log_bytes = total_size(path for path in segment_paths(directory) if first_zxid_of(path) > last)
    with wrap_os_errors(snapshot_dir):
        if not is_needed and last and log_bytes < total_size(available[:1]):
            return 0
    with snapshots.prevent_purge(snapshot_dir):
        newest = snapshots.newest_valid(snapshot_dir)
        if newest is None:
            return 0
        pin = snapshots.pin(newest.path)
    with pin:
        _link_or_copy(newest.path, directory)
    return newest.zxid


def _link_or_copy(path: Path, directory: Path) -> None:
    """Link or copy the file into `directory`, atomically and durably, unless it is already there."""
    target = directory / path.name
    with wrap_os_errors(target):
        if target.exists() and target.stat().st_size >= path.stat().st_size:
            return
        if not target.exists():
            with suppress(OSError):  # It is another file system, or one without hard links.
                os.link(path, target)
                fsync_directory(directory)
                return
    replace_durably(target, _chunks(path))
    with wrap_os_errors(target):
        os.utime(target, (path.stat().st_atime, path.stat().st_mtime))


def _chunks(path: Path) -> Iterator[bytes]:
    with wrap_os_errors(path), path.open("rb") as file:
        while chunk := file.read(SYNC_CHUNK_BYTES):
            yield chunk
        os.stat(path)  # Fail if the file was purged, because it may have been truncated.


def work(request: dict[str, Any]) -> dict[str, int]:
    os.umask(0o077)  # The archive contains data that ACLs protect.
    segments = [Path(path) for path in request["segments"]]
    directory, snapshot_dir = Path(request["archive"]), Path(request["snapshots"])
    return {"snapshot": archive(directory, snapshot_dir, segments, request["reached"])}


if __name__ == "__main__":
    sys.exit(background_process.serve_request(work))
