"""Decides whether a second copy of the state fits into memory. If not, callers take a path that needs none.

Those paths report no error, so the estimates may be rough. docs/design/memory_limits.md has the rules.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import Final, NamedTuple

from coord.config import Config
from coord.internal.system import resources
from coord.limits import SNAPSHOT_CHUNK_BYTES
from coord.state.frozen_state import FrozenState, FrozenStates
from coord.state.machine import Machine

USABLE_SHARE: Final = 0.9
"""The rest of a limit is left for the kernel and for the server's growth."""
MINIMUM_SHARE: Final = 1 / 16
"""Work that has no alternative may always use this share of the limit. A process rarely returns the memory
that it has freed, so its resident size overstates its use."""
CHILD_BYTES: Final = 48 * 1024 * 1024
"""The size of a child's interpreter and buffers."""
BUFFERED_CHUNKS: Final = 3
"""How many chunks a frozen state's reader holds at a time."""
LISTED_PATH_BYTES: Final = 16
"""The memory that a frozen state needs to sort one path."""


class SystemMemory:
    """The figures that the system reports. Tests override them in their `Environment`."""

    def memory_limit(self) -> int | None:
        """Return the lowest of the host's memory and the cgroups' limits, or None if there is none."""
        return resources.memory_limit()

    def memory_use(self, other_pids: Iterable[int]) -> int:
        """Return the anonymous resident memory of this process and those others, or 0 if it is unknown."""
        return resources.anonymous_memory() + sum(map(resources.anonymous_memory, other_pids))

    def cgroup_memory_uses(self) -> list[tuple[int, int]]:
        """Return the limit of each enclosing cgroup, with the bytes that all its processes use."""
        return resources.cgroup_memory_uses()

    def host_memory(self) -> tuple[int, int] | None:
        """Return the host's total and available memory, or None if they are unknown."""
        return resources.host_memory()


class _Pool(NamedTuple):
    """An amount of memory from which the server allocates, possibly beside other programs."""

    size: float
    used: int


class SpareMemory:
    """The memory of one server, and the part of it that its snapshots, backups and catch-ups share."""

    def __init__(self, system: SystemMemory, config: Config) -> None:
        self.other_pids: Sequence[int] = ()
        """The other processes that hold the state: the server and its read replicas, except this process."""
        self._system = system
        self._config = config
        self._frozen = FrozenStates()
        self._reserved = 0  # for the running children, which may not have taken that memory yet

    @property
    def copies(self) -> int:
        """The number of processes that hold the state."""
        return 1 + (self._config.readers or self._config.readers_of_parent)

    def limit(self) -> float:
        """Return the limit, which other programs do not affect. Like the other sizes, it is infinite if
        neither the configuration nor the system has one."""
        if self._config.memory_limit_mb is not None:
            return self._config.memory_limit_mb * 1024 * 1024
        return self._system.memory_limit() or math.inf

    def use(self) -> int:
        """Return the anonymous resident memory of the server and its read replicas, or 0 if it is unknown."""
        return self._system.memory_use(self.other_pids)

    def _pools(self) -> list[_Pool]:
        """Measure the memory under the server's own limit, in each cgroup, and on the host. A configured
        limit overrides the lower ones."""
        limit = self.limit()
        use = self.use()
        pools = [_Pool(limit, use)]
        pools += (_Pool(size, used) for size, used in self._system.cgroup_memory_uses() if size >= limit)
        if host := self._system.host_memory():
            total, available = host
            if total >= limit:  # A tenth of the whole host would be too large a reserve.
                pools.append(_Pool(use + available, use))
        return pools

    def available(self) -> float:
        """Return how much more memory may be used."""
        return min(pool.size * USABLE_SHARE - pool.used for pool in self._pools()) - self._reserved

    def room_of_follower(self) -> float:
        """Return the memory that a follower has for missed entries, if its limit and its use equal this
        server's."""
        limit = self.limit()
        return max(limit - self.use(), limit * MINIMUM_SHARE)

    @contextmanager
    def reserve_for_child(self, state_bytes: int) -> Iterator[bool]:
        """Yield whether a child with a state of this size fits. If so, the block reserves that memory."""
        needed = CHILD_BYTES + state_bytes
        if needed + self.limit() * MINIMUM_SHARE > self.available():
            yield False
            return
        self._reserved += needed
        try:
            self._limit_copies(0)
            yield True
        finally:
            self._reserved -= needed

    def freeze(self, machine: Machine) -> AbstractContextManager[FrozenState]:
        """Like `FrozenStates.freeze`, with the memory that is available now."""
        chunk_bytes = min(SNAPSHOT_CHUNK_BYTES, machine.estimated_bytes)
        self._limit_copies(BUFFERED_CHUNKS * chunk_bytes + LISTED_PATH_BYTES * len(machine.tree.nodes))
        return self._frozen.freeze(machine)

    def _limit_copies(self, other_bytes: int) -> None:
        """Let the frozen states' copies use the available memory, except for `other_bytes`."""
        capacity = self._frozen.used + self.available() - other_bytes
        self._frozen.capacity = max(capacity, self.limit() * MINIMUM_SHARE)

    def release(self, machine: Machine) -> None:
        """Free the znodes of a server that has stopped. Tasks outside the server, such as a backup over HTTP,
        may still refer to it while the next server loads its state."""
        self._frozen.abandon("the server has stopped")
        machine.tree.discard_znodes()
