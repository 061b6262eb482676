"""Archives of sample data, which any user must be able to unpack and modify."""

from __future__ import annotations

import tarfile
from pathlib import Path


def pack(directory: Path, archive: Path) -> None:
    """Write the contents of `directory` to a ``.tar.xz`` file. Their owner can write to all of them."""

    def normalize(member: tarfile.TarInfo) -> tarfile.TarInfo:
        member.mode |= 0o200
        member.uid = member.gid = 0
        member.uname = member.gname = ""
        return member

    with tarfile.open(archive, "w:xz", format=tarfile.GNU_FORMAT) as tar:
        for path in sorted(directory.iterdir()):
            tar.add(path, path.name, filter=normalize)


def unpack(archive: Path, directory: Path) -> Path:
    """Extract `archive` into `directory`, and return that."""
    with tarfile.open(archive) as tar:
        # Root and newer versions of Python ignore the missing permission, so it would fail only for others.
        read_only = [member.name for member in tar if not member.mode & 0o200]
        assert not read_only, f"{archive.name} has read-only members; write it with pack(): {read_only[:3]}"
        tar.extraction_filter = getattr(tarfile, "data_filter", None)  # Python 3.11.2 has no filters
        tar.extractall(directory)
    return directory
