"""Decides whether a second copy of the state fits into memory. If not, callers take a path that needs none.

Those paths report no error, so the estimates may be rough. docs/design/memory_limits.md has the rules.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import Final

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


class SpareMemory:
    """The memory that one server's snapshots, backups and catch-ups share."""

    def __init__(self, read_uses: Callable[[], Sequence[tuple[int, int]]]) -> None:
        """`read_uses` returns each limit with the bytes that are in use under it. The first is the host's
        memory, with the server's resident size."""
        self._read_uses = read_uses
        self._frozen = FrozenStates()
        self._reserved = 0  # for the running children, which may not have taken that memory yet

    def limit(self) -> float:
        """Return the lowest limit. Like the other sizes, it is infinite if the system reports none."""
        return min((limit for limit, _ in self._read_uses()), default=math.inf)

    def available(self) -> float:
        """Return how much more memory may be used."""
        spare = min((limit * USABLE_SHARE - used for limit, used in self._read_uses()), default=math.inf)
        return spare - self._reserved

    def room_of_follower(self) -> float:
        """Return the memory that a follower has for missed entries, if its limit and its size equal this
        server's."""
        resident = next((used for _, used in self._read_uses()), 0)
        limit = self.limit()
        return max(limit - resident, limit * MINIMUM_SHARE)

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
