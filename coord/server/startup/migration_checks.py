"""Startup checks for a dataDir that also contains Apache ZooKeeper's files. They prevent a server from
serving stale or empty data if a step of the migration was skipped.

- If coord has no data, it does not bootstrap an empty ensemble. A standalone server exits, and a member waits
  for a leader that has the data.
- If coord's data was migrated from ZooKeeper and ZooKeeper has written since, the server refuses to start.
- A *seeded* member, which received a copy of ZooKeeper's data in advance, reads the last zxid of its own
  ZooKeeper. It votes only for a leader that has migrated at least that much.
- A server that starts with migrated data records that outside its directories (see `migration_record`).
"""

from __future__ import annotations

import logging
from pathlib import Path
from typing import NamedTuple

from coord.config import Config
from coord.errors import CoordError
from coord.internal import file_checks
from coord.internal.logs import fields
from coord.limits import EPOCHS_SKIPPED
from coord.replica.members.membership import MigrationZxids
from coord.server.startup.migration_record import (
    configured_directories,
    has_migrated_data,
    is_recorded,
    record_migration,
)
from coord.storage import metadata_files
from coord.storage.files import SNAPSHOT_DIR, has_data
from coord.storage.metadata_files import TakeoverPoint
from coord.zab.history import epoch_of
from coord.zab.interfaces import Epochs

log = logging.getLogger("coord.storage")


class MigrationState(NamedTuple):
    """The epochs and the ZooKeeper zxids that a member starts with."""

    epochs: Epochs
    zookeeper: MigrationZxids
    awaits_migrated_leader: bool = False
    """Whether the member must wait for a leader with the migrated data, despite an `initialize` file."""


class MigrationIncomplete(CoordError):
    """ZooKeeper's files contain data that coord's files lack."""


def require_migrated_data(config: Config, coord_dir: Path, coord_log_dir: Path) -> None:
    """Raise `MigrationIncomplete` if a standalone server would start empty next to ZooKeeper's data."""
    if config.is_ensemble or not _has_zookeeper_data(config):
        return
    if not has_data(coord_dir) and not has_data(coord_log_dir):
        raise MigrationIncomplete(
            f"{coord_dir.parent} contains ZooKeeper data but no coord data; start with --take-over to "
            "migrate it, or move the directory version-2 away to start empty. The takeover also needs "
            "ZooKeeper's dataLogDir: for the volumes of ZooKeeper's image, set ZOO_DATA_LOG_DIR=/datalog"
        )


def check_migration(
    config: Config, coord_dir: Path, snapshot: int, last_zxid: int, saved: Epochs
) -> MigrationState:
    """Return how the member starts. `snapshot` and `last_zxid` are the last zxids of its snapshot and log.
    `saved.recovering` means that its disk was empty or has lost data, so that it may not vote yet.

    Raises `MigrationIncomplete`, `StorageDamaged` or `StorageFailed`.
    """
    if saved.recovering and snapshot and metadata_files.is_seeded(coord_dir / SNAPSHOT_DIR, snapshot):
        log.info(
            "this member is prepared and will serve when the takeover completes",
            extra=fields(
                next_step="stop the ZooKeeper that `coord serve --take-over` is following, if it is still "
                "running"
            ),
        )
        in_local_files = _zookeeper_last_zxid(config)
        record_migration(config, in_local_files)
        return MigrationState(
            saved._replace(seeded=True),
            MigrationZxids(in_local_files=in_local_files),
            awaits_migrated_leader=True,
        )
    if saved.recovering and not last_zxid and _has_zookeeper_data(config):
        log.warning(
            "found ZooKeeper data but no coord data: waiting for a leader that has the data",
            extra=fields(
                next_step="run the command that `coord serve --take-over` prints on another member, or move "
                "the directory version-2 away to start without this data"
            ),
        )
        # An accepted epoch of 0 would allow the member to bootstrap an ensemble.
        return MigrationState(
            saved._replace(accepted=max(saved.accepted, 1)), MigrationZxids(), awaits_migrated_leader=True
        )
    takeover = metadata_files.load_takeover(coord_dir)
    _require_latest_data(config, coord_dir, takeover, last_zxid)
    if takeover is not None and (epoch_of(last_zxid) == takeover.epoch or not is_recorded(config)):
        record_migration(config, takeover.zxid)
    elif not is_recorded(config) and _has_zookeeper_data(config) and has_migrated_data(config, coord_dir):
        record_migration(config, _zookeeper_last_zxid(config))
    return MigrationState(saved, MigrationZxids(takeover.zxid if takeover else 0))


def _require_latest_data(
    config: Config, coord_dir: Path, takeover: TakeoverPoint | None, last_zxid: int
) -> None:
    """Raise `MigrationIncomplete` if ZooKeeper has written since the migration (*takeover*), or since a
    rollback to ZooKeeper, which gives it a later zxid than any that coord has."""
    known = reached = 0
    if takeover is not None and epoch_of(last_zxid) == takeover.epoch:  # coord has not served yet
        known = takeover.zxid
        reached = _zookeeper_last_zxid(config)
    elif epoch_of(last_zxid) >= EPOCHS_SKIPPED:  # migrated data has at least this epoch
        known = last_zxid
        reached = _zookeeper_newest_log(config)
    if reached > known:
        raise MigrationIncomplete(
            f"ZooKeeper has advanced to zxid 0x{reached:x}, but coord migrated its data only up to "
            f"0x{known:x}; move {coord_dir} away to repeat the takeover, or move the directory version-2 "
            "away to keep coord's data. In that case, also run `coord raise-tokens --above` with the highest "
            "fencing token that ZooKeeper has granted"
        )


def _has_zookeeper_data(config: Config) -> bool:
    if not any(file_checks.is_dir(directory / "version-2") for directory in configured_directories(config)):
        return False
    from coord.storage.zookeeper import data_directories  # imported lazily: few servers need it

    return data_directories.have_data(configured_directories(config))


def _zookeeper_last_zxid(config: Config) -> int:
    if not _has_zookeeper_data(config):
        return 0
    from coord.storage.zookeeper import data_directories

    return data_directories.last_zxid(configured_directories(config))


def _zookeeper_newest_log(config: Config) -> int:
    """Return the first zxid of ZooKeeper's newest log file, or 0 if there is none."""
    if not _has_zookeeper_data(config):
        return 0
    from coord.storage.zookeeper import data_directories

    return data_directories.newest_log_zxid(configured_directories(config))
