"""Checks that the volumes of a server's log and snapshots are present, before the server writes anything.

Without its log, an intact disk would count as damaged, and a member would lose its vote. The server never
moves the log itself, because it cannot tell a new volume from one that is not mounted. The file `owner` tells
both from a volume that has lost its log. The file `separate-log` tells a forgotten dataLogDir from a deleted
log. A symbolic link means that a volume is absent if it dangles, or if its target lacks files that the other
files prove to have existed.
"""

from __future__ import annotations

import logging
import shlex
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import Final

import trio

from coord.config import Config
from coord.internal import file_checks
from coord.internal.logs import fields
from coord.server.startup.disk_owner import WrongDisk
from coord.storage import snapshots
from coord.storage.files import (
    LOG_DIR,
    SNAPSHOT_DIR,
    StorageDamaged,
    StorageFailed,
    delete_files,
    replace_durably,
    wrap_os_errors,
)
from coord.storage.log import REPLACED_PREFIX
from coord.storage.metadata_files import COORD_DIR, STARTS, load_epochs, load_extent
from coord.storage.segments import read_header, segment_paths
from coord.storage.unfinished import is_unfinished

log = logging.getLogger("coord.storage")

_SEPARATE_LOG: Final = "separate-log"
_NO_OWN_LOG: Final = b"no log in dataDir\n"
"""The marker's contents if dataDir had no `log` when it was written. Otherwise the marker is empty."""
_HAS_SNAPSHOT: Final = "has-snapshot"
_POLL_SECONDS: Final = 1.0
_ATTEMPTS_PER_MESSAGE: Final = 60


class LogVolumeMissing(WrongDisk):
    """The log or the snapshots of the server whose data is in dataDir are on a volume that is absent."""


def require_link_targets(config: Config) -> None:
    """Raise `LogVolumeMissing` if the `log` or the `snapshots` that the server uses is a dangling symbolic
    link. This only reads. Also raises `StorageFailed`."""
    if config.data_dir is None or config.log_dir is None:
        return
    _require_target(config.log_dir / COORD_DIR / LOG_DIR)
    _require_target(config.data_dir / COORD_DIR / SNAPSHOT_DIR)


def require_link_targets_in(coord_dir: Path) -> None:
    """Like `require_link_targets`, for a command that reads one directory and has no zoo.cfg."""
    with wrap_os_errors(coord_dir):
        uses_log = not file_checks.exists(coord_dir / _SEPARATE_LOG)
        uses_snapshots = file_checks.exists(coord_dir / "epochs")  # A dataLogDir does not have this file.
    if uses_log:
        _require_target(coord_dir / LOG_DIR)
    if uses_snapshots:
        _require_target(coord_dir / SNAPSHOT_DIR)


def _require_target(link: Path) -> None:
    with wrap_os_errors(link):
        if file_checks.is_symlink(link) and not file_checks.exists(link):
            raise LogVolumeMissing(_advice_for_link(link, "does not exist"))


def require_log_volume(config: Config) -> None:
    """Raise `LogVolumeMissing` if a linked volume is absent, or if dataLogDir seems to be new, not mounted or
    forgotten, and `WrongDisk` if dataLogDir is swapped with dataDir. This only reads, so call it before
    `lock_directories`, which creates files. Also raises `StorageFailed`."""
    if config.data_dir is None or config.log_dir is None:
        return
    require_not_swapped(config)
    require_link_targets(config)
    coord_dir = config.data_dir / COORD_DIR
    coord_log_dir = config.log_dir / COORD_DIR
    if not _expects_log(coord_dir, coord_log_dir):
        return
    if _exists(coord_log_dir) and not _are_separate(coord_dir, coord_log_dir):
        _require_log_in_data_dir(coord_dir)
    else:
        _require_log_in_log_dir(coord_dir, coord_log_dir)
    _require_files_behind_links(coord_dir, coord_log_dir)


def _expects_log(coord_dir: Path, coord_log_dir: Path) -> bool:
    """Whether a server has used dataDir, and no interrupted repair has moved its log."""
    # A first start that is killed may leave `owner` in dataDir alone, but it has not saved `epochs` yet.
    was_used = _exists(coord_dir / "owner") and _exists(coord_dir / "epochs")
    return was_used and not _exists(coord_log_dir / f"{LOG_DIR}.kept")


def _require_files_behind_links(coord_dir: Path, coord_log_dir: Path) -> None:
    """Recognize a link to an empty mount point."""
    log_dir = coord_log_dir / LOG_DIR
    snapshot_dir = coord_dir / SNAPSHOT_DIR
    if is_unfinished(coord_dir):  # An interrupted command may have moved the files.
        return
    with suppress(StorageDamaged), wrap_os_errors(coord_log_dir):  # The start deals with a corrupt file.
        # The log had entries if the disk once reached a zxid that no snapshot covers.
        if _is_empty_link(log_dir, "log.*", f"{REPLACED_PREFIX}*") and _needs_log(coord_dir):
            raise LogVolumeMissing(_advice_for_link(log_dir, "has no log"))
        if _is_empty_link(snapshot_dir, "snapshot.*") and _had_snapshot(coord_dir, log_dir):
            raise LogVolumeMissing(_advice_for_link(snapshot_dir, "has no snapshots"))


def _require_log_in_data_dir(coord_dir: Path) -> None:
    """Recognize a forgotten dataLogDir."""
    if not _exists(coord_dir / _SEPARATE_LOG):  # The log has always been here. If it is missing, it is lost.
        return
    if not _exists(coord_dir / LOG_DIR):  # The log is still in the former dataLogDir.
        raise LogVolumeMissing(_advice_for_forgotten_log_dir(coord_dir))
    if not _has_own_log(coord_dir):  # The same, but a move of its files has left their directory.
        raise LogVolumeMissing(_advice_for_empty_log(coord_dir))


def _require_log_in_log_dir(coord_dir: Path, coord_log_dir: Path) -> None:
    """Recognize a dataLogDir that is new or not mounted."""
    if _exists(coord_log_dir / LOG_DIR):
        return
    if _has_own_log(coord_dir):  # The setting is new, or an outdated log lies beside an absent volume.
        raise LogVolumeMissing(_advice_for_unmoved_log(coord_dir, coord_log_dir))
    if not _exists(coord_log_dir / "owner"):  # With this file, the volume is present, and the log is lost.
        raise LogVolumeMissing(_advice_for_absent_log_dir(coord_dir, coord_log_dir))


def _exists(path: Path) -> bool:
    with wrap_os_errors(path.parent):
        return file_checks.exists(path)


def _is_empty_link(directory: Path, *patterns: str) -> bool:
    """Other entries, such as ``lost+found``, do not count. Raises `OSError`."""
    if not file_checks.is_symlink(directory):
        return False
    return not any(file_checks.list_directory(directory, pattern) for pattern in patterns)


def _needs_log(coord_dir: Path) -> bool:
    """Whether the extent lies beyond the newest snapshot. Raises `StorageDamaged` and `StorageFailed`."""
    extent = load_extent(coord_dir) or 0
    return extent > 0 and not snapshots.paths_after(coord_dir / SNAPSHOT_DIR, extent - 1)


def record_snapshot(coord_dir: Path, coord_log_dir: Path) -> None:
    """Record that a snapshot exists, which a complete log does not show. Raises `StorageFailed`."""
    replace_durably(coord_dir / _HAS_SNAPSHOT, [])
    _mirror_snapshot_marker(coord_dir, coord_log_dir)


def _mirror_snapshot_marker(coord_dir: Path, coord_log_dir: Path) -> None:
    """Let dataLogDir have the marker exactly if dataDir has it. Raises `StorageFailed`."""
    copy = coord_log_dir / _HAS_SNAPSHOT
    has_snapshot = _exists(coord_dir / _HAS_SNAPSHOT)
    if has_snapshot and not _exists(copy):
        replace_durably(copy, [])
    elif not has_snapshot and _exists(copy):
        delete_files([copy])


def require_snapshots_of_log(coord_dir: Path, coord_log_dir: Path) -> None:
    """Raise `StorageDamaged` if the log belongs to snapshots that dataDir lacks. Call this if no snapshot was
    loaded. The server would later purge the log that they need. Also raises `StorageFailed`."""
    if _exists(coord_dir / _HAS_SNAPSHOT) or not _exists(coord_log_dir / _HAS_SNAPSHOT):
        return
    log_dir = coord_log_dir / LOG_DIR
    with wrap_os_errors(log_dir):
        segments = segment_paths(log_dir) if file_checks.exists(log_dir) else []
    if segments:
        reason = (
            f"expected this log's snapshots in {coord_dir}, but found none; if their volume is not mounted, "
            "mount it. If they are lost for good, run `coord salvage`"
        )
        raise StorageDamaged(segments[0], 0, reason)


def _had_snapshot(coord_dir: Path, log_dir: Path) -> bool:
    """Whether a snapshot was recorded, or the log follows one. Raises `OSError`, `StorageDamaged` and
    `StorageFailed`."""
    if file_checks.exists(coord_dir / _HAS_SNAPSHOT):
        return True
    segments = segment_paths(log_dir) if file_checks.exists(log_dir) else []
    return bool(segments) and read_header(segments[0]) > 0


def _has_own_log(coord_dir: Path) -> bool:
    """Whether dataDir has a `log` that is more than the leftover of a move. Raises `StorageFailed`."""
    if not _exists(coord_dir / LOG_DIR):
        return False
    with wrap_os_errors(coord_dir):
        return not (_exists(coord_dir / _SEPARATE_LOG) and _may_be_leftover(coord_dir))


def _may_be_leftover(coord_dir: Path) -> bool:
    """Whether `log` in a dataDir with the marker may be only the directory that a move of its files has left.
    A log that was moved back can be empty, too, but it has arrived after the marker, and a snapshot covers
    it. The snapshot alone proves nothing, because the extent lags after a crash. Raises `OSError` and
    `StorageFailed`."""
    if segment_paths(coord_dir / LOG_DIR):
        return False
    if (coord_dir / _SEPARATE_LOG).read_bytes() != _NO_OWN_LOG:
        return True
    try:
        return _needs_log(coord_dir)
    except StorageDamaged:
        return True


def _advice_for_link(link: Path, problem: str) -> str:
    give_up = shlex.join(["rm", str(link.absolute())])
    return (
        f"expected a directory behind the symbolic link {link}, but its target {link.readlink()} {problem}: "
        f"mount the volume. If its files are lost for good, run `{give_up}`. A member then catches up from "
        "the others, and a sole voter needs `coord salvage` or `coord restore`"
    )


def _advice_for_unmoved_log(coord_dir: Path, coord_log_dir: Path) -> str:
    return (
        f"expected this server's log in {coord_log_dir}, but found a log only in {coord_dir}. If the volume "
        "is not mounted, mount it. If you have just added dataLogDir, move the log: run "
        f"`{_move_command(coord_dir, coord_log_dir)}` as the server's user. If the server has used that "
        f"volume and it is lost for good, rename the outdated {coord_dir / LOG_DIR}, and start again"
    )


def _advice_for_absent_log_dir(coord_dir: Path, coord_log_dir: Path) -> str:
    create = shlex.join(["mkdir", "-p", str(coord_log_dir)])
    copy = shlex.join(["cp", str(coord_dir / "owner"), str(coord_log_dir)])
    return (
        f"expected this server's log in {coord_log_dir}, but found none of its files: mount the volume, or "
        f"correct dataLogDir. If the log is lost for good, run `{create} && {copy}` as the server's user. A "
        "member then catches up from the others, and a sole voter needs `coord salvage`"
    )


def _advice_for_forgotten_log_dir(coord_dir: Path) -> str:
    give_up = shlex.join(["rm", str(coord_dir / _SEPARATE_LOG)])
    return (
        f"expected a separate dataLogDir, because this server has used one and {coord_dir} has no log, but "
        "none is configured. Stop the server, and then set dataLogDir again, or move coord/log from that "
        f"directory to {coord_dir} and rename the directory coord that it came from. If the log is lost for "
        f"good, run `{give_up}`. A member then catches up from the others, and a sole voter needs "
        "`coord salvage`"
    )


def _advice_for_empty_log(coord_dir: Path) -> str:
    marker = str(coord_dir / _SEPARATE_LOG)
    # Without the directory, the member gives up its vote even if the extent lags.
    remove_log = shlex.join(["rm", "-d", str(coord_dir / LOG_DIR)])  # It may be a link.
    confirm = shlex.join(["rm", marker])
    give_up = f"{remove_log} && {confirm}"
    return (
        f"expected a separate dataLogDir, because this server has used one and {coord_dir / LOG_DIR} is "
        "empty, but none is configured. Stop the server, and then set dataLogDir again, or move the files of "
        f"its coord/log to {coord_dir / LOG_DIR} and rename the directory coord that they came from. If the "
        f"log is lost for good, run `{give_up}`. A member then catches up from the others, and a sole voter "
        f"needs `coord salvage`. If you have moved the log back and it has no files, run `{confirm}`"
    )


def record_log_location(coord_dir: Path, coord_log_dir: Path) -> None:
    """Record in dataDir whether the log is in another directory. If so, remove an empty `log` from dataDir.
    Also record in dataLogDir whether there is a snapshot. Raises `StorageFailed`."""
    _mirror_snapshot_marker(coord_dir, coord_log_dir)
    marker = coord_dir / _SEPARATE_LOG
    own_log = coord_dir / LOG_DIR
    with wrap_os_errors(marker):
        recorded = marker.read_bytes() if file_checks.exists(marker) else None
    if not _are_separate(coord_dir, coord_log_dir):
        if recorded is not None:
            delete_files([marker])
        return
    with suppress(OSError):  # Only an empty directory can be removed.
        if not own_log.samefile(coord_log_dir / LOG_DIR):
            own_log.rmdir()
    with wrap_os_errors(own_log):
        has_own_log = file_checks.is_symlink(own_log) or file_checks.exists(own_log)
    contents = b"" if has_own_log else _NO_OWN_LOG
    if contents != recorded:
        replace_durably(marker, [contents])


def _are_separate(coord_dir: Path, coord_log_dir: Path) -> bool:
    """Both directories must exist. Raises `StorageFailed`."""
    with wrap_os_errors(coord_log_dir):
        return not coord_dir.samefile(coord_log_dir)


def require_not_swapped(config: Config) -> None:
    """Raise `WrongDisk` if dataDir and dataLogDir are swapped. This only reads. Also raises
    `StorageFailed`."""
    if config.data_dir is None or config.data_log_dir is None:
        return
    coord_dir = config.data_dir / COORD_DIR
    coord_log_dir = config.data_log_dir / COORD_DIR
    with wrap_os_errors(coord_dir):
        has_own_log = file_checks.exists(coord_dir / LOG_DIR)
    if has_own_log and _has_later_epochs(coord_log_dir, than=coord_dir):
        raise WrongDisk(
            f"expected the log in {coord_log_dir} and the other files in {coord_dir}, but found the reverse: "
            "swap the volumes, or the values of dataDir and dataLogDir"
        )


def _has_later_epochs(directory: Path, *, than: Path) -> bool:
    """Whether `directory` has accepted a later epoch, as a dataDir has. A dataLogDir has no file `epochs`, or
    an outdated one if it was made from a copy of dataDir."""
    try:
        own = load_epochs(directory)
        other = load_epochs(than)
    except (StorageDamaged, StorageFailed):
        return False  # The start deals with the file in dataDir, and does not need the other one.
    return own is not None and (other is None or own.accepted > other.accepted)


def _move_command(coord_dir: Path, coord_log_dir: Path) -> str:
    """The log gets its name only when it is complete, because a waiting member starts at that moment."""
    staging = coord_log_dir / "moving"
    commands = [
        ["mkdir", "-p", staging],
        ["mv", coord_dir / LOG_DIR, staging],
        ["mv", staging / LOG_DIR, coord_log_dir],
        ["rmdir", staging],
    ]
    # A file from an earlier use would look like a restored backup.
    if file_checks.exists(coord_log_dir / STARTS):
        commands.insert(0, ["rm", "-f", coord_log_dir / STARTS])
    return " && ".join(shlex.join(map(str, command)) for command in commands)


def find_unused_log(coord_dir: Path, coord_log_dir: Path) -> Path | None:
    """Return the log in dataDir if the server uses another one. Up to version 0.11.0, a member left it there
    when dataLogDir was added."""
    unused = coord_dir / LOG_DIR
    with suppress(OSError):
        if not unused.samefile(coord_log_dir / LOG_DIR) and segment_paths(unused):
            return unused
    return None


def warn_of_unused_log(unused: Path) -> None:
    """Call this only once the server serves. Until then, that log may be the only complete one."""
    log.warning(
        "dataDir has a log that this server does not use, because its log is in dataLogDir; move the unused "
        "one away",
        extra=fields(directory=unused),
    )


class LogVolumeWaiter:
    def __init__(self) -> None:
        self.reason = ""
        """Why `wait` has not returned yet, or "" if it is not waiting."""

    async def wait(self, config: Config, check: Callable[[Config], None] = require_log_volume) -> None:
        """Return once `check` succeeds. Raises `WrongDisk` if the directories are swapped."""
        for attempt in count():
            self.reason = _why_missing(config, check)
            if not self.reason:
                return
            if attempt % _ATTEMPTS_PER_MESSAGE == 0:
                log.error("waiting for the log volume", extra=fields(reason=self.reason))
            await trio.sleep(_POLL_SECONDS)


def _why_missing(config: Config, check: Callable[[Config], None]) -> str:
    try:
        with suppress(StorageFailed):  # the start that follows reports it
            check(config)
    except LogVolumeMissing as missing:
        return str(missing)
    return ""
