"""A memory limit that a server sees, but that the kernel does not enforce."""

from __future__ import annotations

from dataclasses import dataclass

from coord.server.environment import Environment

MIB = 1024 * 1024


@dataclass
class LimitedMemory(Environment):
    """By default, the limit is used up, so neither a child nor a second state fits."""

    limit: int = 256 * MIB
    used: int = 256 * MIB

    def memory_uses(self) -> list[tuple[int, int]]:
        return [(self.limit, self.used)]
