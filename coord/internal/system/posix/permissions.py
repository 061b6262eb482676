"""The owner and the mode of a server's files and directories, on POSIX systems.

- A new file gets the owner of its directory, even if root creates it. Operators run `coord restore`, `coord
  salvage`, `coord migrate` or the server itself as root, and the service user must be able to use the result.
- Other users get no access, because the files contain data that ACLs protect and the key for session
  passwords. The group keeps whatever the umask allows, because a container may start with a different user id
  but the same group each time.
"""

from __future__ import annotations

import getpass
import os
import pwd
import shlex
import stat
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from coord.internal import file_checks

FILE_MODE: Final = 0o660
DIRECTORY_MODE: Final = 0o770
_OTHER_BITS: Final = 0o007


def open_private(path: str, flags: int) -> int:
    """An opener for `open` that gives other users no access to a new file."""
    return os.open(path, flags, FILE_MODE)


def revoke_other_access(directory: Path) -> Iterator[OSError]:
    """Remove other users' access to the directory and its contents. Yield an error for each failure."""
    owner = directory.stat().st_uid
    for path in (directory, *file_checks.descendants(directory)):
        try:
            if path.stat().st_mode & _OTHER_BITS:
                _revoke(path, owner)
        except FileNotFoundError:
            continue
        except OSError as error:
            error.filename = str(path)
            yield error


def _revoke(path: Path, owner: int) -> None:
    fd = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
    try:
        status = os.fstat(fd)
        # Skip another user's file with several names: it could be a planted hard link to a file of root.
        if status.st_nlink == 1 or stat.S_ISDIR(status.st_mode) or status.st_uid == owner:
            os.fchmod(fd, stat.S_IMODE(status.st_mode) & ~_OTHER_BITS)
    finally:
        os.close(fd)


def inherit_owner(fd: int, path: Path) -> None:
    """Give the new, open file or directory the owner of its parent directory. Does nothing unless the process
    runs as root. Raises `OSError`.

    The parent's owner could plant a link to one of root's files, so a file with several names is left alone.
    """
    if os.geteuid() != 0:
        return
    owner = path.parent.stat()
    created = os.fstat(fd)
    has_one_name = created.st_nlink == 1 or stat.S_ISDIR(created.st_mode)
    is_same_file = has_one_name and os.path.samestat(created, path.lstat())
    if is_same_file and (owner.st_uid, owner.st_gid) != (created.st_uid, created.st_gid):
        with suppress(PermissionError):  # root may lack this right in a container or on NFS
            os.fchown(fd, owner.st_uid, owner.st_gid)


def make_owned_directory(path: Path, mode: int = DIRECTORY_MODE) -> None:
    """Create a directory that has the owner of its parent, unless it already exists. Raises `OSError`."""
    try:
        path.mkdir(mode)
    except FileExistsError:
        return
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)
    try:
        inherit_owner(fd, path)
    finally:
        os.close(fd)


def is_public(path: Path) -> bool:
    """Return whether every user of this machine is known to be able to read the file. Raises `OSError`."""
    return bool(path.stat().st_mode & stat.S_IROTH)


def is_protected(status: os.stat_result) -> bool:
    """Return whether only this user is known to be able to write the file."""
    return status.st_uid == os.geteuid() and not status.st_mode & (stat.S_IWGRP | stat.S_IWOTH)


def describe_wrong_owner(path: Path) -> str:
    """Explain who owns an inaccessible file and how to fix that, or return "" if this process's user owns it.
    For a missing file, describe its nearest existing ancestor."""
    existing = next((candidate for candidate in (path, *path.parents) if os.path.exists(candidate)), path)
    try:
        owner = existing.stat().st_uid
        current = os.geteuid()
    except OSError:
        return ""
    if owner == current:
        return ""
    message = (
        f"{existing} belongs to {name_of(owner)}, but must belong to {name_of(current)}, the user "
        "that runs this process"
    )
    if existing != path:
        return message
    directory = existing if os.path.isdir(existing) else existing.parent
    return f"{message}: {shlex.join(['chown', '-R', f'{name_of(current)}:', str(directory)])}"


def describe_denied_read(path: Path) -> str:
    """Explain whose file or directory keeps this process from reading `path`, and how to fix that. Unlike a
    data directory, the file's directory may be shared, so the advice is never to change its owner."""
    target = Path(os.path.realpath(path))
    obstacle = next(
        (candidate for candidate in (target, *target.parents) if os.path.exists(candidate)), target
    )
    try:
        status = obstacle.stat()
    except OSError:
        return ""
    user = name_of(os.geteuid())
    owner = name_of(status.st_uid)
    facts = f"belongs to {owner} and has mode {stat.S_IMODE(status.st_mode):03o}"
    if obstacle != target:
        return (
            f"the directory {obstacle} {facts}, and this process runs as {user}: let {user} enter that "
            "directory, or move the file to another one"
        )
    subject = "the file" if target == path.absolute() else target
    facts = f"{subject} {facts}, and this process runs as {user}"
    if owner != user and not status.st_mode & stat.S_IROTH:
        command = shlex.join(["chown", user, str(target)])
        return f"{facts}: if that is the intended user, run `{command}`"
    if owner == user and not status.st_mode & stat.S_IRUSR:
        return f"{facts}: run `{shlex.join(['chmod', 'u+r', str(target)])}`"
    return f"{facts}: check the file's group and ACL, and the policy of SELinux or AppArmor"


def user_name() -> str:
    """Return the name of the user who runs this process."""
    try:
        return getpass.getuser()
    except (KeyError, OSError):  # containers may have no entry for this uid
        return str(os.getuid())


def name_of(user: int, prefix: str = "") -> str:
    """Return the name of the user with this id. If there is none, return the id after `prefix`."""
    try:
        return pwd.getpwuid(user).pw_name
    except KeyError:  # as in many containers
        return f"{prefix}{user}"
