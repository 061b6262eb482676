"""A memory limit that a server sees, but that the kernel does not enforce."""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass

from coord.replica.clients.memory_guard import USABLE_SHARE
from coord.server.environment import Environment

MIB = 1024 * 1024


@dataclass
class LimitedMemory(Environment):
    """A server in a cgroup. By default, other programs leave no spare memory for a child or a second state,
    but the server is far from full."""

    limit: int = 256 * MIB
    used: int | None = None
    """The memory of the other programs. None stands for the usable share of the limit."""
    own_use: int = 0
    """The memory of the server and its read replicas."""

    def memory_limit(self) -> int:
        return self.limit

    def memory_use(self, other_pids: Iterable[int]) -> int:
        return self.own_use

    def cgroup_memory_uses(self) -> list[tuple[int, int]]:
        others = math.ceil(self.limit * USABLE_SHARE) if self.used is None else self.used
        return [(self.limit, others + self.own_use)]

    def host_memory(self) -> tuple[int, int] | None:
        return None
