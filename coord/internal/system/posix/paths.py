"""Finds, checks and creates the directory of a ``local:`` server, on POSIX systems."""

from __future__ import annotations

import os
import stat
from pathlib import Path
from typing import Final

from coord.internal.guest.lazy_imports import import_on_first_use
from coord.internal.local_directory import CannotServe

SEPARATORS: Final = "/"
EXAMPLE_DIRECTORY: Final = "/directory"
"""An absolute path for messages."""

_SHARED_STICKY: Final = stat.S_ISVTX | stat.S_IWOTH  # the mode of a shared directory such as /tmp
_NETWORK_FILE_SYSTEMS: Final = frozenset(
    {"afs", "ceph", "cifs", "fuse.sshfs", "glusterfs", "lustre", "ncpfs", "nfs", "nfs4", "smb3", "smbfs"}
)


def home_directory() -> str:
    """Return the user's home directory, or "" if there is none. Environment variables are ignored."""
    import_on_first_use("pwd")  # few programs need it, and some builds of Python lack it
    import pwd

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


def check_owner(data_dir: str) -> None:
    """Raise `CannotServe` if `data_dir` belongs to another user, or if root would create it inside another
    user's directory. A program must neither trust the files there nor create any."""
    uid = os.geteuid()
    for path in (Path(data_dir), *Path(data_dir).parents):
        try:
            status = path.stat()
        except FileNotFoundError:
            continue
        except OSError as error:
            raise CannotServe(f"{data_dir}: {error.strerror}") from None
        if status.st_uid == uid:
            return
        problem = f"{path} belongs to {_user_name(status.st_uid)}, but this program runs as {_user_name(uid)}"
        if path == Path(data_dir):
            raise CannotServe(
                f"{problem}: run it as that user, use another directory, or change the owner with `chown -R`"
            )
        if uid == 0 and status.st_mode & _SHARED_STICKY != _SHARED_STICKY:
            raise CannotServe(
                f"{problem}, which would lock that user out: run it as that user, or create {data_dir} "
                "first if only root is to use it"
            )
        return


def _user_name(user: int) -> str:
    import_on_first_use("coord.internal.system.posix.permissions")  # few programs need it, and it needs pwd
    from coord.internal.system.posix.permissions import name_of

    return name_of(user, prefix="user ")


def make_private_directory(path: str) -> None:
    """Create a directory to which only this user has access. Raises `OSError`, also if it exists."""
    os.mkdir(path, 0o700)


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
