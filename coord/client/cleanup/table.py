"""The program's side of the session table: the shared memory that says which sessions are to be closed.

A serial number is written once, and can then only be cleared. `clear` takes no lock, so any thread, a
finalizer or a signal handler can call it. If a clear races with the reuse of its slot, the new session
merely keeps its timeout.
"""

from __future__ import annotations

import mmap
import time
from collections import deque
from threading import RLock
from typing import NamedTuple

from coord.client.cleanup.layout import SLOT, SLOTS, TABLE_BYTES
from coord.internal.guest.signal_safe import call_locked


class Entry(NamedTuple):
    slot: int
    serial: int


class SessionTable:
    """The table in the file `descriptor`, which has `TABLE_BYTES` zeros. The caller may close the file."""

    def __init__(self, descriptor: int) -> None:
        self._memory = mmap.mmap(descriptor, TABLE_BYTES)
        self._lock = RLock()  # for `add`
        self._serial = 0
        self._unused = iter(range(SLOTS))
        self._free: deque[int] = deque()
        self._retired: deque[tuple[float, Entry]] = deque()  # with the time from which the slot may be reused

    def add(self) -> Entry | None:
        """Write a new serial number into a free slot. Return None if there is none."""
        return call_locked(self._lock, self._add)

    def _add(self) -> Entry | None:
        while self._retired and self._retired[0][0] <= time.monotonic():
            self.free(self._retired.popleft()[1])
        slot = self._free.pop() if self._free else next(self._unused, None)
        if slot is None:
            return None
        self._serial += 1
        SLOT.pack_into(self._memory, slot * SLOT.size, self._serial)
        return Entry(slot, self._serial)

    def clear(self, entry: Entry) -> None:
        """Make sure that the entry's session is not closed. The slot stays in use."""
        offset = entry.slot * SLOT.size
        if SLOT.unpack_from(self._memory, offset) == (entry.serial,):
            SLOT.pack_into(self._memory, offset, 0)

    def free(self, entry: Entry) -> None:
        """Clear the slot, and let another session use it. Each entry is freed or retired only once."""
        self.clear(entry)
        self._free.append(entry.slot)

    def retire(self, entry: Entry, seconds: float) -> None:
        """Keep the entry for at least `seconds`, and then free it."""
        self._retired.append((time.monotonic() + seconds, entry))
