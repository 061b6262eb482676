"""Memory cgroups below that of this process, in version 1 or 2. The kernel enforces their limits.

Synopsis::

    with memory_cgroups(3, 256 * MIB) as groups:
        subprocess.run([*groups[0].launcher, "python", "program.py"])
        assert groups[0].kills() == 0
"""

from __future__ import annotations

import os
import re
import signal
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.support.waiting import wait_until

MOUNT_POINT = Path("/sys/fs/cgroup")


@dataclass(frozen=True)
class Cgroup:
    directory: Path
    is_version_1: bool

    @property
    def launcher(self) -> list[str]:
        """The words that run the following command in this cgroup, with the same process id."""
        return ["sh", "-c", 'echo 0 >"$1" && shift && exec "$@"', "sh", str(self.directory / "cgroup.procs")]

    def used(self) -> int:
        """Return the anonymous memory of all its processes, which the kernel cannot reclaim."""
        return self._counter("memory.stat", "total_rss" if self.is_version_1 else "anon")

    def kills(self) -> int:
        """Return how many processes the kernel has killed for lack of memory."""
        return self._counter("memory.oom_control" if self.is_version_1 else "memory.events", "oom_kill")

    def set_limit(self, size: int) -> None:
        """Limit the memory, and forbid swapping, which would hide an excess."""
        self.write("memory.limit_in_bytes" if self.is_version_1 else "memory.max", size)
        swapping = "memory.swappiness" if self.is_version_1 else "memory.swap.max"
        if (self.directory / swapping).exists():
            self.write(swapping, 0)

    def write(self, file: str, value: object) -> None:
        (self.directory / file).write_text(str(value))

    @contextmanager
    def child(self) -> Iterator[Cgroup]:
        """Create a cgroup below this one. At the end, kill the processes that remain in it, and remove it."""
        directory = Path(tempfile.mkdtemp(prefix="coord-test-", dir=self.directory))
        child = Cgroup(directory, self.is_version_1)
        try:
            yield child
        finally:
            wait_until(child._try_to_remove, f"{directory} is removed")

    def _try_to_remove(self) -> bool:
        for pid in (self.directory / "cgroup.procs").read_text().split():
            with suppress(ProcessLookupError):
                os.kill(int(pid), signal.SIGKILL)
        with suppress(OSError):
            self.directory.rmdir()
        return not self.directory.exists()

    def _counter(self, file: str, name: str) -> int:
        counters = dict(line.split() for line in (self.directory / file).read_text().splitlines())
        return int(counters[name])


@contextmanager
def memory_cgroups(count: int, limit: int) -> Iterator[list[Cgroup]]:
    """Yield `count` cgroups with this limit. If they cannot be created, the test is skipped."""
    with ExitStack() as stack:
        try:
            own = _own_cgroup()
            if not own.is_version_1:
                _enable_memory_controller(own, stack)
            groups = [stack.enter_context(own.child()) for _ in range(count)]
            for group in groups:
                group.set_limit(limit)
        except OSError as error:
            pytest.skip(f"a writable memory cgroup is not available ({error})")
        yield groups


def _own_cgroup() -> Cgroup:
    memberships = dict(
        re.findall(r"^\d+:([^:]*):/(.*)$", Path("/proc/self/cgroup").read_text(), re.MULTILINE)
    )
    if "memory" in memberships:
        return Cgroup(MOUNT_POINT / "memory" / memberships["memory"], is_version_1=True)
    return Cgroup(MOUNT_POINT / memberships.get("", ""), is_version_1=False)


def _enable_memory_controller(own: Cgroup, stack: ExitStack) -> None:
    """In version 2, only the root can have both processes and children with limits. This process therefore
    moves to a child until `stack` is closed. Raises `OSError` if other processes remain."""
    if "memory" in (own.directory / "cgroup.subtree_control").read_text().split():
        return
    leaf = Cgroup(Path(tempfile.mkdtemp(prefix="coord-test-", dir=own.directory)), is_version_1=False)
    stack.callback(leaf.directory.rmdir)
    leaf.write("cgroup.procs", os.getpid())
    stack.callback(own.write, "cgroup.procs", os.getpid())
    own.write("cgroup.subtree_control", "+memory")
    stack.callback(own.write, "cgroup.subtree_control", "-memory")
