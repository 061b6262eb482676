"""Decides at startup whether a voter is *recovering*: its disk may have lost accepted epochs (its promises to
leaders) or acknowledged writes that a quorum relies on, so its vote must not count.

A member is recovering if it has no epochs file (it is new, or its disk was wiped), or if its snapshots and
log are corrupt or end too early. That status is made durable before the log is changed. The member regains
its vote when a leader has sent it the history, or when all other voters also have empty disks.

An operator who knows that nothing was lost can override this, as in ZooKeeper: with a file ``initialize`` in
dataDir, which counts for one start, or with ``db.autocreate=true`` (the default in ZooKeeper, not in coord).

The file `recovering` has the reason in words, so that it can be reported after a restart, too.

A sole voter cannot get its data from other members, so it refuses to start if it has lost any.
"""

from __future__ import annotations

import logging
import re
from contextlib import suppress
from enum import Enum
from pathlib import Path

from coord.config import Config
from coord.config.membership import Membership
from coord.internal import file_checks
from coord.internal.logs import fields
from coord.internal.system.files import delete_file, fsync_directory, rename
from coord.replica.members.membership_changes import membership_in
from coord.state.machine import Machine
from coord.storage import damaged_log, snapshots
from coord.storage.files import (
    SNAPSHOT_DIR,
    StorageDamaged,
    UnknownFormat,
    delete_files,
    fsync_directory_if_possible,
    wrap_os_errors,
)
from coord.storage.metadata_files import (
    SavedEpochs,
    load_epochs,
    load_line,
    save_epochs,
    save_extent,
    save_line,
)
from coord.wire.log_entry import Batch
from coord.zab.history import epoch_of
from coord.zab.interfaces import Epochs

log = logging.getLogger("coord.storage")

INITIALIZE = "initialize"
RECOVERING = "recovering"
_SALVAGE = (
    "stop all members. If copies have replaced their directories, put the former directories back. "
    "Otherwise run `coord salvage` on each member to find the newest data"
)


class VoteLoss(Enum):
    """Why a member is recovering. The file `recovering` contains the name."""

    EMPTY = "its disk was empty"
    DAMAGED = "its disk was damaged or had lost files"
    RESTORED = "its disk was restored from an old copy"
    STALE = "its disk lacks writes that another member has committed"


def record_vote_loss(coord_dir: Path, loss: VoteLoss) -> None:
    """Raises `StorageFailed`."""
    save_line(coord_dir / RECOVERING, loss.name)


def why_recovering(coord_dir: Path, epochs: Epochs, *, is_empty: bool) -> str:
    """Return why a starting member has no vote, or "" if it has one or the reason is unknown. Raises
    `StorageFailed`."""
    if not epochs.recovering:
        delete_files([coord_dir / RECOVERING])
        return ""
    reason = recorded_vote_loss(coord_dir)
    if not reason and is_empty:
        record_vote_loss(coord_dir, VoteLoss.EMPTY)
        return VoteLoss.EMPTY.value
    return reason


def recorded_vote_loss(coord_dir: Path) -> str:
    """Return the reason in the file `recovering`, or "" if there is none. Raises `StorageFailed`."""
    with suppress(StorageDamaged):
        names = re.compile("|".join(VoteLoss.__members__))
        if match := load_line(coord_dir / RECOVERING, names, "a reason"):
            return VoteLoss[match[0]].value
    return ""


def recorded_data_loss(coord_dir: Path) -> str:
    """Return how the member has lost data that it has not recovered since, or "" if its files do not say so.
    Raises `StorageFailed`."""
    with suppress(StorageDamaged):
        saved = load_epochs(coord_dir)
        reason = recorded_vote_loss(coord_dir) if saved is not None and saved.recovering else ""
        if reason not in ("", VoteLoss.EMPTY.value):
            return f"{coord_dir} belongs to a member that has not caught up, and {reason}"
    return ""


def has_other_voters(config: Config, machine: Machine, log_directory: Path) -> bool:
    """Whether there is another voter, which could supply lost data. The newest configuration that is still
    readable on the disk decides, or zoo.cfg if there is none."""
    if not config.is_ensemble:
        return False
    membership = Membership.from_znode(machine.members) if machine.members else config.membership
    try:
        for _, _, payload in damaged_log.read_valid_records(log_directory, machine.zxid):
            membership = membership_in(Batch.decode(payload)) or membership
    except UnknownFormat:
        raise
    except StorageDamaged:
        pass  # use the entries before the damage
    return any(voter != config.my_id for voter in membership.voters)


def repair_disk(coord_dir: Path, log_directory: Path, machine: Machine, damage: StorageDamaged) -> None:
    """Make the member a recovering voter, and move its damaged files away. It keeps `machine`, the state of
    the newest valid snapshot, and the valid log after it. Raises `StorageFailed`."""
    log.warning("the data directory is damaged or has lost files", extra=fields(reason=damage))
    damaged_snapshots = [
        path for path in snapshots.paths_after(coord_dir / SNAPSHOT_DIR, machine.zxid) if _is_damaged(path)
    ]
    try:
        saved = load_epochs(coord_dir)
    except UnknownFormat:
        raise
    except StorageDamaged:
        saved = None
    record_vote_loss(coord_dir, VoteLoss.DAMAGED)
    # An accepted epoch of 0 would mean a new member, but this one has made promises.
    accepted = max(saved.accepted if saved else 0, epoch_of(machine.zxid), 1)
    save_epochs(coord_dir, SavedEpochs(accepted, saved.current if saved else accepted, recovering=True))
    # The damaged files of a member that could vote may be the last copy of a write, so keep them.
    voted = saved is None or not saved.recovering
    for path in reversed(damaged_snapshots):
        with wrap_os_errors(path), suppress(FileNotFoundError):
            if voted:
                rename(path, path.with_name("snapshot.damaged"))  # the newest one is kept
            else:
                delete_file(path)
            fsync_directory(path.parent)
    damaged_directory, reached = damaged_log.repair(log_directory, machine.zxid, has_voted=voted)
    epoch = epoch_of(reached)
    save_epochs(coord_dir, SavedEpochs(max(accepted, epoch), epoch, recovering=True))
    save_extent(coord_dir, reached)  # the zxid up to which the next start must find data
    if damaged_directory is None:
        log.warning(
            "the log was replaced by its valid records; only the damaged logs of earlier repairs are kept",
            extra=fields(upto=f"0x{reached:x}"),
        )
    else:
        log.warning(
            "the damaged log was moved away; delete it when the ensemble is healthy",
            extra=fields(directory=damaged_directory, upto=f"0x{reached:x}"),
        )


def _is_damaged(snapshot: Path) -> bool:
    """Raises `UnknownFormat`, or `StorageFailed` if the file cannot be read."""
    try:
        snapshots.verify(snapshot)
    except UnknownFormat:
        raise
    except StorageDamaged:
        return True
    return False


def has_initialize_file(coord_dir: Path) -> bool:
    return file_checks.exists(coord_dir.parent / INITIALIZE)


def apply_initialize_file(config: Config, coord_dir: Path, saved: Epochs, *, waits: bool) -> Epochs:
    """Return the epochs, with the vote restored if the operator has declared that nothing was lost. The
    override is ignored if the member `waits` for a leader with ZooKeeper's data. Raises `StorageFailed`."""
    marker = coord_dir.parent / INITIALIZE
    if saved.recovering and not waits:
        if file_checks.exists(marker) or (config.db_autocreate and config.has_other_voters):
            saved = saved._replace(recovering=False)
            save_epochs(coord_dir, SavedEpochs(*saved[:3]))
        elif config.joins:
            log.info("this member does not vote until it has caught up with the ensemble")
        elif not config.has_other_voters:
            log.info("the disk is empty: checking for an existing ensemble before bootstrapping one")
        else:
            remedy = f"create {marker} and start again" if saved.accepted == 0 else _SALVAGE
            remedies = {"if_nobody_has_the_data": remedy}
            if config.kept_members is not None:
                remedies["to_found_another_ensemble"] = f"delete {config.members_file} and start again"
            log.warning(
                "the disk was empty or has lost data: this member does not vote until it has caught up with "
                "a leader. If all voters start with empty disks, they form a new ensemble instead",
                extra=fields(voters=",".join(map(str, sorted(config.membership.voters))), **remedies),
            )
    with wrap_os_errors(marker), suppress(FileNotFoundError):
        delete_file(marker)
        fsync_directory_if_possible(marker.parent)  # The file counts for one start only.
    return saved
