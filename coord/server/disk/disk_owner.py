"""Locks a server's directories at startup, and checks that they belong to this server.

If two servers shared a directory, or a member had another member's disk, their data would be mixed. The file
`owner` in `coord_dir` (dataDir/coord) and in `coord_log_dir` (dataLogDir/coord) prevents that: it records a
random disk id, the member's id and the path of dataDir. A disk from a different ensemble is detected later,
in the handshake with the other members. The file also tells a volume that is not mounted from one that has
lost its log.
"""

from __future__ import annotations

import logging
import secrets
import shlex
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from itertools import count
from pathlib import Path
from typing import Final

import trio

from coord.config import Config
from coord.errors import CoordError
from coord.internal.logs import fields
from coord.internal.system.permissions import revoke_other_access
from coord.state.machine import SECRET_BYTES, ensemble_of
from coord.storage.files import (
    StorageDamaged,
    StorageFailed,
    UnknownFormat,
    describe_os_error,
    lock_directory,
    wrap_os_errors,
)
from coord.storage.metadata_files import COORD_DIR, LOG_DIR, Owner, load_owner, save_owner
from coord.wire.log_entry import Batch
from coord.wire.records import Op

log = logging.getLogger("coord.storage")

STAGING_DIRECTORY: Final = "coord-prepared"
"""The directory in dataDir and dataLogDir that holds the migrated data until ZooKeeper has stopped."""

_VOLUME_POLL_SECONDS: Final = 1.0
_ATTEMPTS_PER_MESSAGE: Final = 60


class WrongDisk(CoordError):
    """The directory belongs to another server."""


class LogVolumeMissing(WrongDisk):
    """dataLogDir lacks all files of the server whose data is in dataDir."""


def require_log_volume(config: Config) -> None:
    """Raise `LogVolumeMissing` if dataLogDir seems not to be mounted. This only reads, so call it before
    `lock_directories`, which creates files. Also raises `StorageFailed`."""
    if config.data_dir is None or config.log_dir is None:
        return
    coord_dir, coord_log_dir = config.data_dir / COORD_DIR, config.log_dir / COORD_DIR
    with wrap_os_errors(coord_dir):
        # A first start that is killed may leave `owner` in dataDir alone, but it has not saved `epochs` yet.
        was_used = (coord_dir / "owner").exists() and (coord_dir / "epochs").exists()
        has_own_log = (coord_dir / LOG_DIR).exists()  # dataLogDir has just been added to zoo.cfg
    with wrap_os_errors(coord_log_dir):
        is_mounted = (coord_log_dir / "owner").exists() or (coord_log_dir / LOG_DIR).exists()
    if was_used and not has_own_log and not is_mounted:
        create = shlex.join(["mkdir", "-p", str(coord_log_dir)])
        copy = shlex.join(["cp", str(coord_dir / "owner"), str(coord_log_dir)])
        raise LogVolumeMissing(
            f"expected this server's log in {coord_log_dir}, but found none of its files: mount the volume, "
            f"or correct dataLogDir. If the log is lost for good, run `{create} && {copy}` as the server's "
            "user. A member then catches up from the others, and a sole voter needs `coord salvage`"
        )


class LogVolumeWaiter:
    def __init__(self) -> None:
        self.reason = ""
        """Why `wait` has not returned yet, or "" if it is not waiting."""

    async def wait(self, config: Config) -> None:
        """Return once `require_log_volume` succeeds."""
        for attempt in count():
            self.reason = _why_missing(config)
            if not self.reason:
                return
            if attempt % _ATTEMPTS_PER_MESSAGE == 0:
                log.error("waiting for the log volume", extra=fields(reason=self.reason))
            await trio.sleep(_VOLUME_POLL_SECONDS)


def _why_missing(config: Config) -> str:
    try:
        with suppress(StorageFailed):  # the start that follows reports it
            require_log_volume(config)
    except LogVolumeMissing as missing:
        return str(missing)
    return ""


@contextmanager
def lock_directories(coord_dir: Path, coord_log_dir: Path) -> Iterator[None]:
    """Lock both directories during the block. Raises `DirectoryInUse` or `StorageFailed`."""
    with ExitStack() as stack:
        stack.enter_context(lock_directory(coord_dir))
        if coord_log_dir.resolve() != coord_dir.resolve():
            stack.enter_context(lock_directory(coord_log_dir))
        for directory in dict.fromkeys((coord_dir, coord_log_dir)):
            _restrict_access(directory)
        yield


def _restrict_access(directory: Path) -> None:
    """Remove other users' access to the files, which older versions allowed."""
    with wrap_os_errors(directory):
        failures = list(revoke_other_access(directory))
    if failures:
        file, reason = failures[0].filename, describe_os_error(failures[0])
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
    owner = owner._replace(member=owner.member if member is None else member, data=data)
    for directory, saved in owners.items():
        if saved != owner:
            save_owner(directory, owner)
    return owner


def require_no_staged_takeover(coord_dir: Path) -> None:
    """Raise `WrongDisk` if a takeover has staged the directories that are to replace `coord_dir`."""
    staging = coord_dir.parent / STAGING_DIRECTORY
    if staging.exists():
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


def ensemble_id_from_log(history: Sequence[Batch]) -> str:
    """Return the ensemble's id, a hash of the session password key in the first log entry, or "" if that
    entry may be uncommitted. A second entry proves the commit, since a leader proposes no other before it."""
    if len(history) < 2:
        return ""
    _, _, op, _, body = history[0].requests[0]
    return ensemble_of(body) if op == Op.SET_SECRET and len(body) == SECRET_BYTES else ""
