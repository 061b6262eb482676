"""Keeps a server from starting while the volume of its dataDir is not mounted.

An unused mount point looks like a new dataDir, or has stale files that look like valid data, so the evidence
has to lie elsewhere. The *mount point file* beside the saved member list contains the path at which the last
start has found the volume.
"""

from __future__ import annotations

import os
import shlex
from contextlib import suppress
from pathlib import Path

from coord.config import Config
from coord.internal import file_checks
from coord.server.startup.disk_owner import WrongDisk
from coord.storage.files import StorageFailed, delete_files, replace_durably


def require_data_volume(data_dir: Path | None, members_file: Path | None) -> None:
    """Raise `WrongDisk` if the recorded volume of dataDir is not mounted. This only reads, so call it before
    any step that creates a file."""
    if data_dir is None or members_file is None:
        return
    file = _mount_point_file(members_file)
    command = shlex.join(["rm", str(file.absolute())])
    remedy = f"Only if you have moved or discarded the data on purpose, run `{command}`"
    try:
        mount_point = Path(os.fsdecode(file.read_bytes()))
    except (FileNotFoundError, NotADirectoryError):
        return
    except OSError as error:  # After `StorageFailed`, a member would create its directory and try again.
        raise WrongDisk(
            f"the file that names the volume of {data_dir} is unreadable: {error}. Make it readable. {remedy}"
        ) from None
    if _resolved(data_dir).is_relative_to(mount_point) and not os.path.ismount(mount_point):
        raise WrongDisk(
            f"expected this server's data on a volume at {mount_point}, but nothing is mounted there, so "
            f"any files in {data_dir} may be stale: mount the volume. {remedy}"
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


def _mount_point_file(members_file: Path) -> Path:
    return members_file.with_name(f"{members_file.name}.mount")


def _resolved(path: Path) -> Path:
    """Unlike `Path.resolve` before Python 3.13, this does not raise for a loop of symbolic links."""
    return Path(os.path.realpath(path))
