"""Remembers a migration from ZooKeeper outside coord's directories, so that a lost disk does not repeat it.

The file ``coord-migrated`` in dataDir and dataLogDir is one line, such as ``zxid=500000123 crc=…``. It has
the last zxid of the ZooKeeper files on this machine, or 0 if there are none. docs/design/takeover.md has the
rules.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from coord.config import Config
from coord.internal import file_checks
from coord.internal.logs import fields
from coord.limits import EPOCHS_SKIPPED
from coord.server.startup.saved_membership import SavedMembership
from coord.storage import metadata_files
from coord.storage.files import StorageFailed
from coord.zab.clock_epochs import is_clock_epoch
from coord.zab.history import epoch_of

log = logging.getLogger("coord.storage")

MIGRATED: Final = "coord-migrated"

_FORMAT: Final = re.compile(r"zxid=([0-9a-f]+).*")  # later versions may add fields
_VERSIONS_WITHOUT_RECORD: Final = re.compile(r"|0\.[0-3]\..*")  # The first versions did not record a version.


def configured_directories(config: Config) -> list[Path]:
    return [directory for directory in (config.data_dir, config.log_dir) if directory is not None]


def _record_files(config: Config) -> list[Path]:
    return [directory / MIGRATED for directory in dict.fromkeys(configured_directories(config))]


def is_recorded(config: Config) -> bool:
    return all(file_checks.exists(file) for file in _record_files(config))


def record_migration(config: Config, zookeeper_zxid: int) -> None:
    """Write the files. A failure is not fatal, because only the subdirectories `coord` must be writable."""
    for file in _record_files(config):
        try:
            metadata_files.save_line(file, f"zxid={zookeeper_zxid:x}")
        except StorageFailed as failure:
            log.warning(
                "cannot record the migration: remove --take-over from the service, and move version-2 away",
                extra=fields(reason=failure),
            )


def earlier_migration(config: Config, zookeeper_zxid: int) -> list[Path]:
    """Return the files which show that coord has already continued from ZooKeeper's data, whose local files
    end at `zookeeper_zxid`. Raises `StorageDamaged` and `StorageFailed`."""
    return [file for file, zxid in _recorded_zxids(config) if zookeeper_zxid <= zxid]


def migration_records(config: Config) -> Iterator[tuple[Path, int]]:
    """Yield each file ``coord-migrated`` with its zxid. Raises `StorageDamaged` and `StorageFailed`."""
    for file in _record_files(config):
        if match := metadata_files.load_line(file, _FORMAT, "a zxid"):
            yield file, int(match[1], 16)


def _recorded_zxids(config: Config) -> Iterator[tuple[Path, int]]:
    yield from migration_records(config)
    members = SavedMembership(config, is_new=False).in_use
    if config.members_file and members is not None and epoch_of(members.version) >= EPOCHS_SKIPPED:
        yield config.members_file, members.version


def has_migrated_data(config: Config, coord_dir: Path) -> bool:
    """Whether the data descends from ZooKeeper's. Raises `StorageDamaged` and `StorageFailed`."""
    epochs = metadata_files.load_epochs(coord_dir)
    if epochs is None or epochs.accepted < EPOCHS_SKIPPED:  # A migration skips that many epochs.
        return False
    if not is_clock_epoch(epochs.accepted):
        return True
    # A restore or a salvage gives such an epoch to any data.
    if any(map(file_checks.exists, _record_files(config))) or metadata_files.load_takeover(coord_dir):
        return True
    return _VERSIONS_WITHOUT_RECORD.fullmatch(metadata_files.load_version(coord_dir)) is not None
