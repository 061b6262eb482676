"""Recovers a member from its disk at startup: the snapshot, the epochs and the transaction log, in order.

`recover` loads the newest valid snapshot, and returns the log entries after it as history, which the replica
applies once it is known to be committed. It also runs the startup checks of the other modules in this
package. `coord_dir` is dataDir/coord, and `coord_log_dir` is dataLogDir/coord (see `storage.metadata_files`).

A torn write at the end of the log is dropped with a warning. Corruption or a gap is `StorageDamaged`, and so
is a corrupt snapshot, unless an older snapshot and the log reach as far. A standalone server or a sole voter
then refuses to start. Any other member keeps its valid data and starts as *recovering*: it has no vote until
it has caught up (see `recovering_voter`). An operator overrides that with the file ``initialize``.
"""

from __future__ import annotations

import logging
import shlex
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from functools import partial
from math import ceil, inf
from pathlib import Path
from time import monotonic, sleep
from typing import Final

from coord.config import Config
from coord.config.membership import Membership
from coord.internal import file_checks
from coord.internal.logs import fields
from coord.internal.system.files import fsync_directory
from coord.limits import PEER_TIMEOUT_ZAB_TICKS
from coord.replica.interfaces import LoggedBatch
from coord.replica.members.membership import MigrationZxids
from coord.replica.members.membership_changes import (
    changes_in,
    configuration_in,
    configuration_of,
    stored_configuration,
)
from coord.replica.stats import ServerStats
from coord.server.disk.writer import Disk, MemoryDisk, ThreadedDisk
from coord.server.startup.data_volume import record_data_volume, require_data_volume
from coord.server.startup.disk_owner import (
    claim_disk,
    ensemble_id_from_log,
    lock_directories,
    require_one_ensemble,
    write_owner_files,
)
from coord.server.startup.log_volume import (
    find_unused_log,
    record_log_location,
    require_log_volume,
    require_snapshots_of_log,
)
from coord.server.startup.migration_checks import check_migration, require_migrated_data
from coord.server.startup.recovering_voter import (
    VoteLoss,
    apply_initialize_file,
    has_initialize_file,
    has_other_voters,
    record_vote_loss,
    repair_disk,
    why_recovering,
)
from coord.server.startup.restored_backup import (
    REPORTED_BY_PEERS,
    StartTracker,
    record_start,
    restore_evidence,
)
from coord.server.startup.saved_membership import SavedMembership
from coord.server.startup.stale_copy import mark_end_of_log
from coord.server.startup.stored_batches import read_history
from coord.state.machine import Machine
from coord.storage import metadata_files, snapshots
from coord.storage.damaged_log import FilesMissing, require_extent
from coord.storage.files import LOG_DIR, SNAPSHOT_DIR, FileGone, StorageDamaged, UnknownFormat, wrap_os_errors
from coord.storage.log import Log, MemoryLog
from coord.storage.metadata_files import COORD_DIR, add_version_hint
from coord.storage.pinned_directories import PinnedDirectories
from coord.storage.unfinished import require_finished
from coord.wire.log_entry import Batch
from coord.wire.peer_messages import Lineage
from coord.zab.configuration import Majority
from coord.zab.history import RECENT_BYTES_MAX, epoch_of
from coord.zab.interfaces import Epochs
from coord.zab.lineage import UNKNOWN
from coord.zab.peer import Peer
from coord.zab.timing import Timing

log = logging.getLogger("coord.storage")

STANDALONE_ID = 1

PEER_WAIT_MS: Final = 1500
"""How long a member with an empty disk waits for an existing ensemble to contact it before it bootstraps."""
SOLE_VOTER_PEER_WAIT_MS: Final = 3500
"""The wait of a sole voter, which can bootstrap alone. It covers other members' longest retry interval."""


@dataclass(slots=True)
class Recovered:
    """Everything that a server starts with. `snapshot_directory` is None if there is no dataDir."""

    peer: Peer
    machine: Machine
    disk: Disk
    history: list[LoggedBatch] = field(default_factory=list)
    segment_ends: list[int] = field(default_factory=list)
    """The last zxid of each of the log's files."""
    snapshot_directory: Path | None = None
    ensemble: str = ""
    """The ensemble's id, or an empty string if it is not known yet."""
    starts: StartTracker | None = None  # numbers this member's starts, to detect a restored backup
    zookeeper: MigrationZxids = field(default_factory=MigrationZxids)
    stats: ServerStats = field(default_factory=ServerStats)
    """The durations of this startup. The disk adds its sync times later."""
    disk_id: str = ""
    """The random id in the file `owner`."""
    saved_membership: SavedMembership | None = None
    """The copy of the member list outside the data directory."""
    why_recovering: str = ""
    """What has happened to the disk, if the member has no vote and the reason is known."""
    has_lineage: bool = False
    """Whether an earlier run has saved the file `lineage`."""
    unused_log: Path | None = None
    """A second log, in dataDir."""


@dataclass(frozen=True, slots=True)
class _StoredState:
    """What `_load_disk` has found on the disk."""

    machine: Machine
    journal: Log
    history: list[LoggedBatch]
    epochs: Epochs
    members: SavedMembership
    stats: ServerStats
    is_empty: bool
    """Whether the disk had neither a snapshot nor a log file."""


@dataclass(frozen=True, slots=True)
class _Metadata:
    """The metadata with which the member starts, as `_reconcile_metadata` has determined it."""

    epochs: Epochs
    lineage: Lineage
    starts: StartTracker
    zookeeper: MigrationZxids
    had_initialize_file: bool


@contextmanager
def recover(
    config: Config,
    memory: MemoryDisk | None = None,
    clock: Callable[[], float] = monotonic,
    loaded: Machine | None = None,
    memory_limit: float = inf,
) -> Iterator[Recovered]:
    """Recover the member. The directories stay locked, and the log stays open, until the block ends.

    Without a dataDir, the member continues from `memory`. `loaded` is the newest snapshot's state, if it is
    already in memory. `memory_limit` decides how much of the log stays decoded. Raises `DirectoryInUse`,
    `WrongDisk`, `StorageDamaged` or `StorageFailed`.
    """
    if config.data_dir is None:
        yield _recover_in_memory(config, memory or MemoryDisk(MemoryLog(), keep=config.is_ensemble))
        return
    assert config.log_dir is not None
    coord_dir = config.data_dir / COORD_DIR
    coord_log_dir = config.log_dir / COORD_DIR
    require_data_volume(config.data_dir, config.members_file)
    require_log_volume(config)
    with _lock_and_pin(coord_dir, coord_log_dir) as directories:
        require_finished(coord_dir)
        require_migrated_data(config, coord_dir, coord_log_dir)
        require_one_ensemble(coord_dir, coord_log_dir)
        owner = claim_disk(coord_dir, coord_log_dir, config.my_id if config.members else None)
        stored = _load_disk(
            config, coord_dir, coord_log_dir, clock=clock, loaded=loaded, memory_limit=memory_limit
        )
        with _closing_log(stored.journal, stored.machine), ExitStack() as at_stop:
            at_stop.enter_context(directories.pin(coord_log_dir / LOG_DIR))
            directories.check()  # The loading may have taken long.
            record_log_location(coord_dir, coord_log_dir)
            metadata = _reconcile_metadata(stored, coord_dir, coord_log_dir)
            at_stop.callback(mark_end_of_log, directories, metadata.starts, coord_dir, stored.journal)
            peer = _peer_from_disk(stored, metadata)
            _log_recovery(stored.machine.zxid, stored.journal.last_zxid, peer.epochs.accepted)
            disk = ThreadedDisk(
                stored.journal,
                coord_dir,
                clock,
                alone=not stored.members.config.is_ensemble,
                stats=stored.stats,
                save_members=stored.members.save,
                directories=directories,
            )
            ensemble = _record_ensemble_id(stored, owner, coord_dir, coord_log_dir)
            record_data_volume(config)
            yield Recovered(
                peer=peer,
                machine=stored.machine,
                disk=disk,
                history=stored.history,
                segment_ends=[segment.last_zxid for segment in stored.journal.closed_segments()],
                snapshot_directory=coord_dir / SNAPSHOT_DIR,
                ensemble=ensemble,
                starts=metadata.starts,
                zookeeper=metadata.zookeeper,
                stats=stored.stats,
                disk_id=owner.disk,
                saved_membership=stored.members,
                why_recovering=why_recovering(coord_dir, metadata.epochs, is_empty=stored.is_empty),
                has_lineage=bool(metadata.lineage.ends),
                unused_log=find_unused_log(coord_dir, coord_log_dir),
            )


@contextmanager
def _lock_and_pin(coord_dir: Path, coord_log_dir: Path) -> Iterator[PinnedDirectories]:
    pinned = PinnedDirectories()
    with lock_directories(coord_dir, coord_log_dir), pinned.pin(coord_dir), pinned.pin(coord_log_dir):
        yield pinned


def _load_disk(
    config: Config,
    coord_dir: Path,
    coord_log_dir: Path,
    *,
    clock: Callable[[], float],
    loaded: Machine | None,
    memory_limit: float,
) -> _StoredState:
    """Load the newest snapshot, unless it is `loaded`, and open the log, which the caller closes."""
    snapshot_dir = coord_dir / SNAPSHOT_DIR
    began = clock()
    machine = loaded or load_newest_snapshot(snapshot_dir)
    loaded_at = clock()
    with wrap_os_errors(coord_log_dir / LOG_DIR):
        is_empty = not machine.zxid and not file_checks.list_directory(coord_log_dir / LOG_DIR, "log.*")
    members = SavedMembership(config, is_new=is_empty)
    _make_names_durable(snapshot_dir)
    journal, history, epochs = _open_log(coord_dir, coord_log_dir, machine, members, memory_limit)
    stats = _startup_stats(
        snapshot_seconds=loaded_at - began, log_seconds=clock() - loaded_at, history=history
    )
    return _StoredState(
        machine=machine,
        journal=journal,
        history=history,
        epochs=epochs,
        members=members,
        stats=stats,
        is_empty=is_empty,
    )


def _reconcile_metadata(stored: _StoredState, coord_dir: Path, coord_log_dir: Path) -> _Metadata:
    """Check the member list and the migration against the stored data, rewrite the metadata files, and record
    this start. This step can change `stored.members.config`."""
    membership = _membership_on_disk(stored.machine, stored.history)
    saved = stored.members.reconcile(membership, coord_dir, stored.epochs)
    config = stored.members.config
    snapshot_zxid = stored.machine.zxid
    last_zxid = stored.journal.last_zxid
    migration = check_migration(config, coord_dir, snapshot_zxid, last_zxid, saved)
    _rewrite_metadata(coord_dir, saved, max(snapshot_zxid, last_zxid), seeded=migration.epochs.seeded)
    initialize = has_initialize_file(coord_dir)
    is_new = saved.recovering or initialize
    starts = record_start(
        coord_dir, coord_log_dir, config.my_id, is_new=is_new, has_history=saved.accepted > 0
    )
    epochs = apply_initialize_file(
        config, coord_dir, migration.epochs, waits=migration.awaits_migrated_leader
    )
    return _Metadata(
        epochs=epochs,
        lineage=Lineage(*metadata_files.load_lineage(coord_dir)),
        starts=starts,
        zookeeper=migration.zookeeper,
        had_initialize_file=initialize,
    )


def _peer_from_disk(stored: _StoredState, metadata: _Metadata) -> Peer:
    return _create_peer(
        stored.members.config,
        machine=stored.machine,
        history=stored.history,
        saved=metadata.epochs,
        members=stored.members,
        lineage=metadata.lineage,
        forget_commits=metadata.had_initialize_file,
    )


def _record_ensemble_id(
    stored: _StoredState, owner: metadata_files.Owner, coord_dir: Path, coord_log_dir: Path
) -> str:
    """Return the ensemble's id, or "" if it is not known yet. Add it to the `owner` files if they lack it."""
    ensemble = stored.machine.ensemble or owner.ensemble or ensemble_id_from_log(stored.history)
    if ensemble and not owner.ensemble:
        write_owner_files(coord_dir, coord_log_dir, owner._replace(ensemble=ensemble))
    return ensemble


@contextmanager
def _closing_log(journal: Log, machine: Machine) -> Iterator[None]:
    """Close the log after the block. If a failure has prevented a deferred sync, the next server may not find
    a lock that a client still holds. In that case, block until the lease of every session has ended."""
    try:
        with closing(journal):
            yield
    finally:
        if journal.has_deferred_sync:
            seconds = max(machine.sessions.timeouts.values(), default=0) / 1000
            log.error(
                "cannot sync acknowledged writes: the directory stays locked until all sessions time out",
                extra=fields(seconds=seconds),
            )
            sleep(seconds)  # the server has stopped, and a cancellation must not shorten the wait


def _make_names_durable(snapshots: Path) -> None:
    """Sync the directory, because the log will rely on a snapshot whose rename may not be durable yet."""
    with wrap_os_errors(snapshots):
        if file_checks.exists(snapshots):
            fsync_directory(snapshots)


def _rewrite_metadata(coord_dir: Path, saved: Epochs, last_zxid: int, *, seeded: bool) -> None:
    """Rewrite the epochs and the extent (the zxid up to which data must exist) even if they are unchanged,
    because the last write may have failed and be only in the page cache."""
    metadata_files.save_extent(coord_dir, last_zxid, saved.current)
    metadata_files.save_epochs(coord_dir, metadata_files.SavedEpochs(*saved[:3]), seeded=seeded)


def _log_recovery(snapshot: int, last_zxid: int, epoch: int) -> None:
    log.info("recovered", extra=fields(snapshot=f"0x{snapshot:x}", log=f"0x{last_zxid:x}", epoch=epoch))


def _startup_stats(snapshot_seconds: float, log_seconds: float, history: list[LoggedBatch]) -> ServerStats:
    stats = ServerStats()
    stats.startup_snap_load_time.add(int(snapshot_seconds * 1000))
    stats.startup_txns_load_time.add(int(log_seconds * 1000))
    stats.startup_txns_loaded.add(sum(map(len, history)))
    stats.dbinittime.add(int((snapshot_seconds + log_seconds) * 1000))
    return stats


def _open_log(
    coord_dir: Path, coord_log_dir: Path, machine: Machine, members: SavedMembership, memory_limit: float
) -> tuple[Log, list[LoggedBatch], Epochs]:
    """Return the log, its batches after `machine`, and the epochs. If data is corrupt or missing and there
    are other voters, repair the disk and make the member recovering. Raises `StorageDamaged` or
    `StorageFailed`."""
    config = members.config
    others_vote = partial(has_other_voters, config, machine, coord_log_dir / LOG_DIR)
    try:
        if not machine.zxid:
            require_snapshots_of_log(coord_dir, coord_log_dir)
        with add_version_hint(coord_dir):
            contents = _read_log(coord_dir, coord_log_dir / LOG_DIR, machine, memory_limit)
    except UnknownFormat:
        raise
    except StorageDamaged as damage:
        if not others_vote():
            if isinstance(damage, FilesMissing):
                reason = f"{damage.reason}. {_advice_for_missing_files(config)}"
                raise FilesMissing(damage.file, 0, reason) from None
            raise
        repair_disk(coord_dir, coord_log_dir / LOG_DIR, machine, damage)
        contents = _read_log(coord_dir, coord_log_dir / LOG_DIR, machine, memory_limit)
    journal, history, saved = contents
    try:
        if saved is None:
            epoch = epoch_of(machine.zxid)
            saved = Epochs(epoch, epoch, others_vote() or members.must_wait_for_peers)
        evidence = restore_evidence(coord_dir, coord_log_dir)
        if evidence and not saved.recovering and not has_initialize_file(coord_dir):
            # If other members reported the restore, other voters exist, even if this old log lists none.
            if evidence != REPORTED_BY_PEERS and not others_vote():
                remedy = "mount the matching disk, or run `coord salvage` to continue from what they contain"
                raise StorageDamaged(coord_log_dir / metadata_files.STARTS, 0, f"{evidence}; {remedy}")
            if evidence != REPORTED_BY_PEERS:  # Otherwise the previous run has recorded the exact reason.
                record_vote_loss(coord_dir, VoteLoss.RESTORED)
            log.warning("this disk has lost acknowledged writes", extra=fields(reason=evidence))
            saved = Epochs(max(saved.accepted, 1), saved.current, recovering=True)
    except BaseException:
        journal.close()
        raise
    return journal, history, saved


def _advice_for_missing_files(config: Config) -> str:
    return (
        "If a volume is not mounted, mount it. If the server has run without a volume that is mounted now, "
        "unmount it. If you have moved the log, correct dataLogDir. "
        "If you have removed a link to a volume that has returned, create the link again. "
        "If this is an incomplete copy, copy it again. If a copy has replaced the server's directory, put "
        f"the former directory back. To continue without the missing writes, run {_how_to_salvage(config)}"
    )


def _how_to_salvage(config: Config) -> str:
    assert config.data_dir is not None
    if config.members_file is None:  # The server has no zoo.cfg, as with `local:`.
        directories = {"dataDir": config.data_dir, "dataLogDir": config.data_log_dir}
        lines = [f"{key}={path.absolute().as_posix()}" for key, path in directories.items() if path]
        write = shlex.join(["printf", r"%s\n", *lines])
        return f"`{write} > salvage.cfg && coord salvage salvage.cfg`"
    zoo_cfg = config.members_file.with_suffix("")
    if config.members_file.suffix == ".members" and file_checks.is_file(zoo_cfg):
        return f"`{shlex.join(['coord', 'salvage', str(zoo_cfg)])}`"
    return "`coord salvage` with the server's zoo.cfg, if it has one"


def _read_log(
    coord_dir: Path, directory: Path, machine: Machine, memory_limit: float
) -> tuple[Log, list[LoggedBatch], Epochs | None]:
    """Return the log in `directory`, its batches after `machine`, and the epochs if the file exists. Raises
    `StorageDamaged` if anything is corrupt or missing, or `StorageFailed`."""
    saved = metadata_files.load_epochs(coord_dir)
    current = saved.current if saved else 0
    if current and not file_checks.exists(directory):
        create = shlex.join(["mkdir", str(directory)])  # The extent then shows whether writes are missing.
        advice = f"If a copy has dropped it because it was empty, run `{create}`"
        raise FilesMissing(directory, 0, f"the log directory is missing. {advice}")
    journal = Log.open(directory, after_zxid=machine.zxid)
    try:
        if journal.dropped:
            log.warning("discarding an unsynced write at the end of the log: %s", journal.dropped)
        if journal.replaced:
            _warn_of_replaced_log(journal.replaced)
        _check_skipped_snapshots(coord_dir / SNAPSHOT_DIR, machine.zxid, journal.last_zxid)
        history = read_history(journal, machine.zxid, memory_limit)
        needed = metadata_files.load_extent(coord_dir)
        if needed is None:  # an older version wrote the disk; after epoch 1, some entry must exist
            needed = 1 if current > 1 else 0
        require_extent(directory, max(machine.zxid, journal.last_zxid), needed)
    except BaseException:
        journal.close()
        raise
    return journal, history, Epochs(*saved) if saved else None


def _warn_of_replaced_log(directory: Path) -> None:
    log.warning(
        "the log ends before the newest snapshot, so its files were moved, and are not used; delete them "
        'once you have checked that the server has all the writes that you need, or follow "Recover a '
        'returned log" in docs/howto/recovery.md',
        extra=fields(directory=directory),
    )


def _recover_in_memory(config: Config, memory: MemoryDisk) -> Recovered:
    history: list[LoggedBatch] = [Batch.decode(payload) for _, _, payload in memory.records()]
    peer = _create_peer(config, Machine(), history, memory.epochs or Epochs(0, 0, config.has_other_voters))
    return Recovered(peer=peer, machine=Machine(), disk=memory, history=history)


def _membership_on_disk(machine: Machine, history: list[LoggedBatch]) -> Membership | None:
    """Return the newest membership in the log or the snapshot, or None if they have none."""
    changes = changes_in(history)
    if changes:
        return changes[-1][1]
    return Membership.from_znode(machine.members) if machine.members else None


def _create_peer(
    config: Config,
    machine: Machine,
    history: list[LoggedBatch],
    saved: Epochs,
    members: SavedMembership | None = None,
    lineage: Lineage = UNKNOWN,
    *,
    forget_commits: bool = False,
) -> Peer:
    # `lineage` summarizes past epochs, to detect diverged histories. With `forget_commits`, nothing counts as
    # committed, so a leader may truncate the whole log.
    base = machine.zxid
    ends = epoch_ends([base, *(batch.last_zxid for batch in history)])
    # The epochs are at least that of the log's last zxid, because its leader had made that epoch durable.
    epoch = epoch_of(ends[-1])
    epochs = saved._replace(accepted=max(saved.accepted, epoch), current=max(saved.current, epoch))
    if not config.is_ensemble:
        return Peer(
            STANDALONE_ID,
            Majority({STANDALONE_ID}),
            last_zxid=ends[-1],
            epochs=epochs,
            ends=ends,
            base=base,
            lineage=lineage,
            recent_bytes=0,  # a standalone server has no followers
        )
    is_outdated = members is not None and members.disk_is_outdated
    use_disk = machine.members and not is_outdated
    configuration = stored_configuration(machine.members) if use_disk else configuration_of(config.membership)
    changes = [] if is_outdated else changes_in(history)
    return Peer(
        config.my_id,
        configuration.quorum,
        last_zxid=ends[-1],
        epochs=epochs,
        ends=ends,
        base=base,
        observers=sorted(configuration.observers),
        changes=[(zxid, configuration_of(membership)) for zxid, membership in changes],
        configuration_in=configuration_in,
        lineage=lineage,
        forget_commits=forget_commits,
        timing=_timing(config, waits_for_peers=members is not None and members.must_wait_for_peers),
        recent_bytes=0 if config.reader_of else RECENT_BYTES_MAX,  # a read replica has no followers
    )


def _timing(config: Config, *, waits_for_peers: bool) -> Timing:
    """Return Zab's timeouts. `initLimit` counts ticks of `tickTime`, which are longer than Zab's ticks."""
    join = ceil(max(config.init_limit, 1) * config.tick_time_ms / config.zab_tick_ms)
    if not waits_for_peers:
        listen_ms = 0
    elif config.has_other_voters:
        listen_ms = PEER_WAIT_MS
    else:
        listen_ms = SOLE_VOTER_PEER_WAIT_MS
    return Timing(
        join_timeout=max(join, PEER_TIMEOUT_ZAB_TICKS), bootstrap_delay=ceil(listen_ms / config.zab_tick_ms)
    )


def epoch_ends(zxids: list[int]) -> list[int]:
    """Return the last zxid of each epoch in the sorted list `zxids`."""
    return [
        zxid
        for zxid, after in zip(zxids, [*zxids[1:], None], strict=True)
        if after is None or epoch_of(after) != epoch_of(zxid)
    ]


def load_newest_snapshot(directory: Path) -> Machine:
    """Return the state of the newest valid snapshot, or an empty state if there is none."""
    for path in snapshots.paths_after(directory, -1):
        try:
            zxid, _, chunks = snapshots.load(path)  # `restore` checks the digest in the last chunk.
            with closing(chunks), add_version_hint(directory.parent):
                machine = Machine.restore(chunks)  # verifies the file as it reads it
        except (StorageDamaged, FileGone):
            continue
        if machine.zxid != zxid:
            reason = f"it contains the state at zxid {machine.zxid:#x}, which does not match its header"
            raise UnknownFormat(path, 0, reason)
        return machine
    return Machine()


def _check_skipped_snapshots(directory: Path, loaded_zxid: int, last_zxid: int) -> None:
    """Raise `StorageDamaged` if a snapshot after the loaded one is corrupt and the log ends before it."""
    out_of_reach = snapshots.paths_after(directory, last_zxid)
    for path in snapshots.paths_after(directory, loaded_zxid):
        try:
            snapshots.verify(path)
        except StorageDamaged as damage:
            if path in out_of_reach:
                raise
            log.warning("a snapshot is damaged; recovering from an older one and the log: %s", damage)
