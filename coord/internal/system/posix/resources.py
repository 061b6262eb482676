"""The limits and the use of descriptors, memory, CPU time and disk space, on POSIX systems."""

from __future__ import annotations

import os
import resource
from contextlib import suppress
from pathlib import Path
from typing import Final

from coord.internal.system.posix.cgroups import cgroup_memory_uses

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
    return _memory_bytes_of(Path("/proc/self"))


def _memory_bytes_of(process: Path) -> tuple[int, int] | None:
    try:
        virtual, resident = map(int, (process / "statm").read_text().split()[:2])
    except (OSError, ValueError):  # not on this platform
        return None
    return virtual * resource.getpagesize(), resident * resource.getpagesize()


def memory_limit() -> int | None:
    """Return the lowest limit of `memory_uses`, or None if the system reports none."""
    return min((limit for limit, _ in memory_uses()), default=None)


def memory_uses(process: Path = Path("/proc/self")) -> list[tuple[int, int]]:
    """Return each limit on this process's memory, with the bytes that are in use under it. Never raises.

    The host's memory is paired with the process's resident size. The limit of an enclosing cgroup is paired
    with the memory of all its processes, without the page cache, which the kernel can reclaim."""
    _, resident = _memory_bytes_of(process) or (0, 0)
    uses = []
    with suppress(ValueError, OSError):  # not on this platform
        if (pages := os.sysconf("SC_PHYS_PAGES")) > 0:
            uses.append((pages * resource.getpagesize(), resident))
    uses.extend((limit, max(used, resident)) for limit, used in cgroup_memory_uses(process))
    return uses


def disk_usage(directory: Path) -> tuple[int, int]:
    """Return the size of the directory's file system, and how many bytes this user can still fill."""
    status = os.statvfs(directory)
    return status.f_blocks * status.f_frsize, status.f_bavail * status.f_frsize
