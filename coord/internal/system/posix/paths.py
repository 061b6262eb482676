"""Finds and checks the directory of a ``local:`` server, on POSIX systems."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

SEPARATORS: Final = "/"
EXAMPLE_DIRECTORY: Final = "/directory"
"""An absolute path for messages."""

_NETWORK_FILE_SYSTEMS: Final = frozenset(
    {"afs", "ceph", "cifs", "fuse.sshfs", "glusterfs", "lustre", "ncpfs", "nfs", "nfs4", "smb3", "smbfs"}
)


def home_directory() -> str:
    """Return the user's home directory, or "" if there is none. Environment variables are ignored."""
    import pwd  # few programs need it

    try:
        return pwd.getpwuid(os.geteuid()).pw_dir
    except KeyError:  # as in many containers
        return ""


def is_anchored(path: str) -> bool:
    """Return whether the path begins with a root or a drive."""
    return path.startswith("/")


def why_unsuitable(directory: str) -> str:
    """Return why the path alone rules out a local server, or ""."""
    return ""


def network_file_system(directory: Path) -> str:
    """Return the type of the directory's file system if that is a known network file system, and else ""."""
    device = os.stat(directory).st_dev
    name = f"{os.major(device)}:{os.minor(device)}"
    try:
        mounts = Path("/proc/self/mountinfo").read_text(errors="surrogateescape")
    except OSError:
        return ""
    kinds = [
        line.partition(" - ")[2].split(" ")[0] for line in mounts.splitlines() if line.split()[2] == name
    ]
    return next((kind for kind in kinds if kind in _NETWORK_FILE_SYSTEMS), "")
