"""The limits and the use of descriptors, memory, CPU time and disk space, on POSIX systems."""

from __future__ import annotations

import os
import resource
from contextlib import suppress
from pathlib import Path
from typing import Final

NO_LIMIT: Final = resource.RLIM_INFINITY

_MACOS_OPEN_MAX = 10240
"""The number of open files that every version of macOS allows a process."""


def open_files_limit() -> int:
    """Return how many files and sockets this process may have open, or `NO_LIMIT`."""
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return soft


def allow_open_files() -> None:
    """Raise the limit of open files as far as the system allows, as Java does: each client needs one."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    # macOS reports an unlimited hard limit, but refuses or ignores a soft limit above its real maximum.
    for wanted in (hard, _MACOS_OPEN_MAX):
        if wanted != resource.RLIM_INFINITY and wanted > soft != resource.RLIM_INFINITY:
            with suppress(ValueError, OSError):
                resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
                return


def count_open_files() -> int:
    """Return the number of open file descriptors, or -1 if the system does not report it."""
    with suppress(OSError):  # Linux 6.2 and later report the number; listing is slow with many clients
        if count := os.stat("/proc/self/fd").st_size:
            return count
    try:
        return len(os.listdir("/dev/fd"))
    except OSError:  # not on this platform
        return -1


def cpu_seconds() -> float:
    """Return the CPU time that this process has used."""
    usage = resource.getrusage(resource.RUSAGE_SELF)
    return usage.ru_utime + usage.ru_stime


def memory_bytes() -> tuple[int, int] | None:
    """Return the virtual and the resident memory size, or None if the system does not report them."""
    try:
        virtual, resident = Path("/proc/self/statm").read_text().split()[:2]
    except OSError:  # not on this platform
        return None
    return int(virtual) * resource.getpagesize(), int(resident) * resource.getpagesize()


def memory_limit() -> int | None:
    """Return the host's memory in bytes, or the container's limit if that is lower, or None if unknown."""
    try:
        machine = os.sysconf("SC_PHYS_PAGES") * resource.getpagesize()
    except (ValueError, OSError):  # not on this platform
        return None
    return min(machine, _container_limit(Path("/proc/self/cgroup")) or machine)


def _container_limit(groups: Path) -> int | None:
    """Return the memory limit of this process's cgroup (version 2), which containers and systemd set."""
    with suppress(OSError, ValueError):
        group = groups.read_text().strip().rpartition("::/")[2]
        return int((Path("/sys/fs/cgroup") / group / "memory.max").read_text())
    return None


def disk_usage(directory: Path) -> tuple[int, int]:
    """Return the size of the directory's file system, and how many bytes this user can still fill."""
    status = os.statvfs(directory)
    return status.f_blocks * status.f_frsize, status.f_bavail * status.f_frsize
