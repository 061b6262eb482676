"""Measures a server's memory, and divides what is spare among its snapshots, backups and catch-ups.

If a second copy of the state does not fit, callers take a route that needs none. Those routes report no
error, so an estimate may be too high. docs/design/memory_limits.md has the rules.
"""

from __future__ import annotations

import math
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import Final, NamedTuple

import trio

from coord.config import Config
from coord.internal.system import resources
from coord.internal.tasks import background_task
from coord.limits import SNAPSHOT_CHUNK_BYTES
from coord.replica.clients.memory_guard import INTERPRETER_BYTES, USABLE_SHARE
from coord.server.disk.background_process import ProcessFailed
from coord.state.frozen_state import FrozenState, FrozenStates
from coord.state.machine import Machine

MINIMUM_SHARE: Final = 1 / 16
"""Work that has no alternative may use this share of the limit even if nothing is spare. A process rarely
returns the memory that it has freed, so its resident size overstates its use."""
FREE_SHARE: Final = 1 / 4
"""That minimum never exceeds this share of the memory that is really free."""
CRITICAL_SHARE: Final = 0.05
"""A child is ended when less than this share of a limit is free."""
CHECK_SECONDS: Final = 0.1
"""The interval between measurements while a child or a frozen state exists."""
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

    def release_freed_memory(self) -> None:
        """Return the memory that the allocator keeps to the system."""
        resources.release_freed_memory()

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

    @property
    def free(self) -> float:
        return self.size - self.used

    @property
    def spare(self) -> float:
        return self.size * USABLE_SHARE - self.used


class SpareMemory:
    """The memory of one server, and the part of it that its snapshots, backups and catch-ups share."""

    def __init__(self, system: SystemMemory, config: Config) -> None:
        self.other_pids: Sequence[int] = ()
        """The other processes that hold the state: the server and its read replicas, except this process."""
        self._system = system
        self._config = config
        self._frozen = FrozenStates()
        self._reserved = 0  # the estimated size of the running children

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

    def trim(self) -> None:
        """Return freed memory to the system. That can take tens of milliseconds in a fragmented heap."""
        self._system.release_freed_memory()

    def _pools(self, unmeasured: int = 0) -> list[_Pool]:
        """Measure the memory under the server's own limit, in each cgroup, and on the host. A configured
        limit overrides the lower ones. `unmeasured` is the memory that children may not have taken yet."""
        limit = self.limit()
        use = self.use()
        pools = [_Pool(limit, use + self._reserved)]  # The other pools measure the children.
        pools += (
            _Pool(size, used + unmeasured)
            for size, used in self._system.cgroup_memory_uses()
            if size >= limit
        )
        if host := self._system.host_memory():
            total, available = host
            if total >= limit:  # A tenth of the whole host would be too large a reserve.
                pools.append(_Pool(use + available, use + unmeasured))
        return pools

    def available(self) -> float:
        """Return how much more memory may be used."""
        return min(pool.spare for pool in self._pools(self._reserved))

    def room_of_follower(self) -> float:
        """Return the memory that a follower has for missed entries, if its limit and its use equal this
        server's."""
        limit = self.limit()
        return max(limit - self.use(), limit * MINIMUM_SHARE)

    def has_room_for_child(self, state_bytes: int) -> bool:
        """Return whether a child with a state of this size fits, and leaves a frozen state its minimum."""
        needed = INTERPRETER_BYTES + state_bytes
        return all(needed + pool.size * MINIMUM_SHARE <= pool.spare for pool in self._pools(self._reserved))

    @asynccontextmanager
    async def reserve_for_child(self, state_bytes: int) -> AsyncIterator[None]:
        """Reserve a child's memory during the block. If the memory fills up, the block is cancelled, and
        raises `ProcessFailed`. Entering is not a checkpoint."""
        needed = INTERPRETER_BYTES + state_bytes
        self._reserved += needed
        try:
            self._limit_copies()
            async with background_task(partial(_repeat, self._check_child)):
                yield
        finally:
            self._reserved -= needed

    def _check_child(self) -> None:
        if any(pool.free < pool.size * CRITICAL_SHARE for pool in self._pools()):
            raise ProcessFailed("the server has ended the child process, because the memory is nearly full")

    @asynccontextmanager
    async def freeze(self, machine: Machine) -> AsyncIterator[FrozenState]:
        """Like `FrozenStates.freeze`, within the memory that is spare. Entering is not a checkpoint."""
        chunk_bytes = min(SNAPSHOT_CHUNK_BYTES, machine.estimated_bytes)
        self._limit_copies(BUFFERED_CHUNKS * chunk_bytes + LISTED_PATH_BYTES * len(machine.tree.nodes))
        with self._frozen.freeze(machine) as frozen:
            async with background_task(partial(_repeat, self._limit_copies)):
                yield frozen

    def _limit_copies(self, buffer_bytes: int = 0) -> None:
        """Measure how much the frozen states may copy. `buffer_bytes` are about to be allocated."""
        copied = self._frozen.used
        pools = [_Pool(size, used - copied + buffer_bytes) for size, used in self._pools()]
        self._frozen.set_capacity(min(map(_room_for_copies, pools)))

    def release(self, machine: Machine) -> None:
        """Free the znodes of a server that has stopped. Tasks outside the server, such as a backup over HTTP,
        may still refer to it while the next server loads its state."""
        self._frozen.abandon("the server has stopped")
        machine.tree.discard_znodes()


def _room_for_copies(pool: _Pool) -> float:
    minimum = min(pool.size * MINIMUM_SHARE, pool.free * FREE_SHARE)
    return max(pool.spare, minimum)


async def _repeat(check: Callable[[], None]) -> None:
    while True:
        await trio.sleep(CHECK_SECONDS)
        check()
