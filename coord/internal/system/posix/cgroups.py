"""Reads the memory limits of the Linux cgroups that enclose a process, in version 1 and 2."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Final

_UNLIMITED: Final = 2**62
"""Version 1 shows the absence of a limit as a number just below 2**63."""

_MEMBERSHIP: Final = re.compile(r"^\d+:([^:\n]*):(/.*)$", re.MULTILINE)
"""A line of `/proc/self/cgroup`, with the controllers and the path. Version 2 names no controllers."""

_MOUNT: Final = re.compile(r"^\S+ \S+ \S+ (\S+) (\S+) .* - (cgroup2?) \S* (\S+)$", re.MULTILINE)
"""A line of `/proc/self/mountinfo`, with the mounted cgroup, the mount point, the type and the options."""


def cgroup_memory_uses(process: Path) -> Iterator[tuple[int, int]]:
    """Yield the limit and the anonymous and shared memory of each enclosing cgroup that has a limit.

    `process` is the process's directory in `/proc`. Unreadable and malformed files are skipped."""
    for controllers, group in _MEMBERSHIP.findall(_read(process / "cgroup")):
        if not controllers:
            yield from _version_2_uses(_directories(process, "cgroup2", Path(group)))
        elif "memory" in controllers.split(","):
            yield from _version_1_uses(_directories(process, "cgroup", Path(group)))


def _version_2_uses(directories: list[Path]) -> Iterator[tuple[int, int]]:
    for directory in directories:
        if limit := _parse_limit(_read(directory / "memory.max")):
            stat = _read(directory / "memory.stat")
            yield limit, _counter(stat, "anon") + _counter(stat, "shmem")


def _version_1_uses(directories: list[Path]) -> Iterator[tuple[int, int]]:
    lowest = _UNLIMITED
    for directory in directories:
        if directory != directories[0] and _read(directory / "memory.use_hierarchy").strip() == "0":
            return  # Before Linux 5.11, a limit could exclude the cgroups below it.
        limit = _parse_limit(_read(directory / "memory.limit_in_bytes"))
        # The true root has no limit, and the kernel may visit every cgroup to compute its statistics.
        may_have_hidden_parent = directory == directories[-1] and not _is_true_root(directory)
        if not limit and not may_have_hidden_parent:
            continue
        stat = _read(directory / "memory.stat")
        used = _counter(stat, "total_rss") + _counter(stat, "total_shmem")
        if limit:
            lowest = min(lowest, limit)
            yield limit, used
        inherited = _counter(stat, "hierarchical_memory_limit")
        if may_have_hidden_parent and 0 < inherited < lowest:
            yield inherited, used  # The use of the hidden parent's other children is unknown.


def _is_true_root(directory: Path) -> bool:
    return bool(_read(directory / "cgroup.sane_behavior"))  # Only the root has this file.


def _directories(process: Path, file_system: str, group: Path) -> list[Path]:
    """Return the directories of `group` and of its visible ancestors, from the innermost to the outermost.
    A container usually sees only its own cgroup, which is mounted in place of the root."""
    try:
        mounts = _mounts(process)
    except OSError:
        return []
    longest: list[Path] = []
    for point, (mounted_file_system, root) in mounts.items():
        if mounted_file_system == file_system and group.is_relative_to(root):
            below = group.relative_to(root)
            if ".." not in below.parts:  # Otherwise the process is outside its cgroup namespace.
                directories = [point / ancestor for ancestor in (below, *below.parents)]
                longest = max(longest, directories, key=len)
    return longest


@cache
def _mounts(process: Path) -> dict[Path, tuple[str, Path]]:
    """Return the file system and the mounted cgroup of each mount point that may have memory limits. The
    result is cached, because a host can have thousands of mounts. Raises `OSError`."""
    table = os.fsdecode((process / "mountinfo").read_bytes())
    return {  # A later mount hides an earlier one at the same point.
        _unescape(point): (file_system, _unescape(root))
        for root, point, file_system, options in _MOUNT.findall(table)
        if file_system == "cgroup2" or "memory" in options.split(",")
    }


def _unescape(path: str) -> Path:
    return Path(re.sub(r"\\([0-7]{3})", lambda octal: chr(int(octal[1], 8)), path))


def _parse_limit(text: str) -> int:
    """Return the limit in bytes, or 0 if there is none. Version 2 shows that as "max"."""
    try:
        limit = int(text)
    except ValueError:
        return 0
    return limit if 0 < limit < _UNLIMITED else 0


def _counter(stat: str, name: str) -> int:
    found = re.search(rf"^{name} (\d+)$", stat, re.MULTILINE)
    return int(found[1]) if found else 0


def _read(file: Path) -> str:
    try:
        return os.fsdecode(file.read_bytes())
    except OSError:
        return ""
