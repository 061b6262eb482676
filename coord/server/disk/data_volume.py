"""Keeps a server from starting empty while the volume of its dataDir is not mounted.

An unused mount point looks like a new dataDir, so the evidence has to lie elsewhere. The *mount point file*
beside the saved member list contains the path at which the last start has found the volume.
"""

from __future__ import annotations

import os
import shlex
from contextlib import suppress
from pathlib import Path

from coord.config import Config
from coord.internal import file_checks
from coord.server.disk.disk_owner import WrongDisk
from coord.storage.files import StorageFailed, delete_files, replace_durably
from coord.storage.metadata_files import COORD_DIR


def require_data_volume(data_dir: Path | None, members_file: Path | None) -> None:
    """Raise `WrongDisk` if dataDir has no data, and its volume is not mounted. This only reads, so call it
    before any step that creates a file."""
    if data_dir is None or members_file is None or _may_have_data(data_dir / COORD_DIR):
        return
    file = _mount_point_file(members_file)
    remedy = f"To continue without the volume, run `{shlex.join(['rm', str(file.absolute())])}`"
    try:
        mount_point = Path(os.fsdecode(file.read_bytes()))
    except (FileNotFoundError, NotADirectoryError):
        return
    except OSError as error:  # After `StorageFailed`, a member would create its directory and try again.
        raise WrongDisk(
            f"{data_dir} has no data, and the file that names its volume is unreadable: {error}. "
            f"Make it readable. {remedy}"
        ) from None
    if _resolved(data_dir).is_relative_to(mount_point) and not os.path.ismount(mount_point):
        raise WrongDisk(
            f"expected this server's data on a volume at {mount_point}, but nothing is mounted there, and "
            f"{data_dir} has no data: mount the volume. {remedy}"
        )


def record_data_volume(config: Config) -> None:
    """Write the mount point file, or delete it if it lies on the same file system as dataDir. This never
    raises, because the file's directory may be read-only."""
    if config.data_dir is None or config.members_file is None:
        return
    file = _mount_point_file(config.members_file)
    directory = _resolved(config.data_dir)
    with suppress(OSError, StorageFailed):
        if directory.stat().st_dev != file.parent.stat().st_dev:
            mount_point = next(filter(os.path.ismount, [directory, *directory.parents]), directory.anchor)
            replace_durably(file, [os.fsencode(mount_point)])
        elif file_checks.exists(file):
            delete_files([file])


def _may_have_data(coord_dir: Path) -> bool:
    try:
        return any(file_checks.exists(coord_dir / name) for name in ("owner", "epochs"))
    except OSError:  # The start reports that.
        return True


def _mount_point_file(members_file: Path) -> Path:
    return members_file.with_name(f"{members_file.name}.mount")


def _resolved(path: Path) -> Path:
    """Unlike `Path.resolve` before Python 3.13, this does not raise for a loop of symbolic links."""
    return Path(os.path.realpath(path))
