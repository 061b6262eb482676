"""Locks a server's directories at startup, and checks that they belong to this server.

If two servers shared a directory, or a member had another member's disk, their data would be mixed. The file
`owner` in `coord_dir` (dataDir/coord) and in `coord_log_dir` (dataLogDir/coord) prevents that: it records a
random disk id, the member's id and the path of dataDir. A disk from a different ensemble is detected later,
in the handshake with the other members.
"""

from __future__ import annotations

import logging
import secrets
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

from coord.errors import CoordError
from coord.internal import file_checks
from coord.internal.logs import fields
from coord.internal.system.permissions import revoke_other_access
from coord.replica.interfaces import LoggedBatch
from coord.state.machine import SECRET_BYTES, ensemble_of
from coord.storage.files import (
    LOG_DIR,
    SNAPSHOT_DIR,
    StorageDamaged,
    StorageFailed,
    UnknownFormat,
    describe_os_error,
    lock_directory,
    lock_existing_directory,
    wrap_os_errors,
)
from coord.storage.metadata_files import Owner, load_owner, save_owner
from coord.wire.log_entry import Batch
from coord.wire.records import Op

log = logging.getLogger("coord.storage")

STAGING_DIRECTORY: Final = "coord-prepared"
"""The directory in dataDir and dataLogDir that holds the migrated data until ZooKeeper has stopped."""


class WrongDisk(CoordError):
    """The directory belongs to another server."""


@contextmanager
def lock_directories(coord_dir: Path, coord_log_dir: Path) -> Iterator[None]:
    """Lock both directories during the block. Raises `DirectoryInUse` or `StorageFailed`."""
    with ExitStack() as stack:
        stack.enter_context(lock_directory(coord_dir))
        if coord_log_dir.resolve() != coord_dir.resolve():
            stack.enter_context(lock_directory(coord_log_dir))
        _lock_linked_log(stack, coord_log_dir / LOG_DIR, coord_dir / SNAPSHOT_DIR)
        for directory in dict.fromkeys((coord_dir, coord_log_dir)):
            _restrict_access(directory)
        yield


def _lock_linked_log(stack: ExitStack, log_dir: Path, snapshot_dir: Path) -> None:
    """A copy of the directories has the same link, so lock its target. Raises `DirectoryInUse`."""
    with suppress(StorageFailed), wrap_os_errors(log_dir):  # NFS cannot lock a directory exclusively.
        # A purge and the readers of snapshots lock the snapshots' directory themselves.
        if file_checks.is_symlink(log_dir) and log_dir.resolve() != snapshot_dir.resolve():
            stack.enter_context(
                lock_existing_directory(log_dir, "a server whose directory has the same link")
            )


def _restrict_access(directory: Path) -> None:
    """Remove other users' access to the files, which older versions allowed."""
    with wrap_os_errors(directory):
        failures = list(revoke_other_access(directory))
    if failures:
        file = failures[0].filename
        reason = describe_os_error(failures[0])
        log.warning(
            "cannot remove other users' access to some data files",
            extra=fields(file=file, reason=reason, files=len(failures)),
        )


def claim_disk(coord_dir: Path, coord_log_dir: Path, member: int | None) -> Owner:
    """Return the owner of both directories. If they have none, record this server as their owner.

    `member` is None for a standalone server. A disk may pass from a standalone server to a member and back.
    Raises `WrongDisk`, `UnknownFormat` or `StorageFailed`.
    """
    owners = {
        directory: _load_owner_if_valid(directory) for directory in dict.fromkeys((coord_dir, coord_log_dir))
    }
    known = [(directory, recorded) for directory, recorded in owners.items() if recorded is not None]
    for directory, recorded in known:
        if None not in (recorded.member, member) and recorded.member != member:
            raise WrongDisk(
                f"{directory} belongs to member {recorded.member}, but this is member {member}; mount the "
                "right disk, or start with an empty directory"
            )
        if recorded.disk != known[0][1].disk:
            raise WrongDisk(
                f"{coord_dir} and {coord_log_dir} belong to different servers; mount the matching disks"
            )
    if not known:
        require_no_staged_takeover(coord_dir)
    data = coord_dir.parent.resolve()
    owner = known[0][1] if known else Owner(secrets.token_hex(8), member, data)
    if owners[coord_dir] is None and owner.data != data:
        raise WrongDisk(
            f"{coord_log_dir} contains the log of the server whose dataDir is {owner.data}, not {data}; give "
            f"each server its own dataLogDir, or copy the file {coord_log_dir}/owner to {coord_dir} if "
            "this server has moved"
        )
    if owner.data != data:
        with wrap_os_errors(coord_dir):
            _require_own_files(coord_dir, coord_log_dir, owner)
    owner = owner._replace(member=owner.member if member is None else member, data=data)
    for directory, saved in owners.items():
        if saved != owner:
            save_owner(directory, owner)
    return owner


def _require_own_files(coord_dir: Path, coord_log_dir: Path, owner: Owner) -> None:
    """Raise `WrongDisk` if the directories are a copy that shares files with the one in `owner.data`."""
    original = owner.data / coord_dir.name
    if _is_same(coord_dir, original) and not _is_shared_link(coord_dir, original):
        return  # The former path leads to this directory.
    counterparts = {
        coord_dir: original,
        coord_dir / SNAPSHOT_DIR: original / SNAPSHOT_DIR,
        coord_log_dir / LOG_DIR: original / LOG_DIR,
    }
    links = [path for path, counterpart in counterparts.items() if _is_shared_link(path, counterpart)]
    if coord_log_dir != coord_dir and _has_disk_id(original, owner.disk):
        # No file records the original's dataLogDir, so any link in this one may lead there.
        links += filter(file_checks.is_symlink, (coord_log_dir, coord_log_dir / LOG_DIR))
    if links:
        raise WrongDisk(
            f"expected a server with its own files, but {coord_dir} is a copy of {original} that has the "
            f"link {links[0]}; replace it with a copy of its target, as `cp -rL` does. If the server has "
            f"moved, rename {original}, and never start a server on it again"
        )


def _is_shared_link(path: Path, counterpart: Path) -> bool:
    """Whether `path` is a link that leads to the same place as `counterpart` in another directory."""
    is_elsewhere = not _is_same(path.parent, counterpart.parent)
    return is_elsewhere and file_checks.is_symlink(path) and _is_same(path, counterpart)


def _is_same(one: Path, other: Path) -> bool:
    try:
        return one.samefile(other)
    except OSError:  # The original may be gone, or belong to another user.
        return False


def _has_disk_id(coord_dir: Path, disk: str) -> bool:
    try:
        owner = load_owner(coord_dir)
    except (StorageDamaged, StorageFailed):
        return False
    return owner is not None and owner.disk == disk


def require_one_ensemble(coord_dir: Path, coord_log_dir: Path) -> None:
    """Raise `WrongDisk` if one of the directories was absent during a salvage, and has returned since."""
    with suppress(StorageDamaged):  # `claim_disk` deals with such a file.
        one = load_owner(coord_dir)
        other = load_owner(coord_log_dir)
        if one and other and one.disk == other.disk and len({one.ensemble, other.ensemble} - {""}) > 1:
            raise WrongDisk(
                f"expected the files of one ensemble, but {coord_dir} and {coord_log_dir} belong to "
                "different ensembles, as they do if a volume was absent during a salvage. To continue from "
                "the salvaged data, unmount that volume. The earlier data is on it, and in the directory "
                "salvaged-N of the other one"
            )


def require_no_staged_takeover(coord_dir: Path) -> None:
    """Raise `WrongDisk` if a takeover has staged the directories that are to replace `coord_dir`."""
    staging = coord_dir.parent / STAGING_DIRECTORY
    if file_checks.exists(staging):
        raise WrongDisk(
            f"the takeover from ZooKeeper is incomplete; start with --take-over again, or delete {staging}"
        )


def _load_owner_if_valid(directory: Path) -> Owner | None:
    """Return None if the file is missing or corrupt, so that it is written again."""
    try:
        return load_owner(directory)
    except UnknownFormat:
        raise
    except StorageDamaged as damage:
        log.warning("lost the record of the disk's owner", extra=fields(reason=damage))
        return None


def write_owner_files(coord_dir: Path, coord_log_dir: Path, owner: Owner) -> None:
    """Raises `StorageFailed`."""
    for directory in dict.fromkeys((coord_dir, coord_log_dir)):
        save_owner(directory, owner)


def ensemble_id_from_log(history: Sequence[LoggedBatch]) -> str:
    """Return the ensemble's id, a hash of the session password key in the first log entry, or "" if that
    entry may be uncommitted. A second entry proves the commit, since a leader proposes no other before it."""
    if len(history) < 2:
        return ""
    assert isinstance(history[0], Batch)
    _, _, op, _, body = history[0].requests[0]
    return ensemble_of(body) if op == Op.SET_SECRET and len(body) == SECRET_BYTES else ""
