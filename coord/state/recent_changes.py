"""A member's recent changes, from which a cache learns what it has missed. They are not replicated.

- The history has every change after the zxid `start`, with a zxid that is not lower than the change's own.
- A busy znode takes one entry. A change with another type or ACL is another entry, so no write hides a
  deletion or a setACL.
- The two generations take at most `bytes_max`, plus the changes of one batch.

docs/design/resuming_caches.md has the design.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import filterfalse
from sys import getsizeof
from typing import Final

from coord.state.acl import AccessList
from coord.state.writes import Change

ENTRY_BYTES: Final = 130
"""The memory of a change and its place in a generation, without its path and its ACL."""
ACL_BYTES: Final = 600
ACL_BYTES_FACTOR: Final = 12
"""The memory of an ACL that only the history keeps alive: a constant, and a multiple of its encoded size."""
EPOCHS_MAX: Final = 1000


class _Generation:
    def __init__(self) -> None:
        self.zxids: dict[Change, int] = {}
        self.acls: set[AccessList] = set()
        self.bytes = 0
        self.last_zxid = 0

    def add(self, changes: Sequence[Change], zxid: int) -> None:
        distinct = dict.fromkeys(changes, zxid)
        for _, path, acl in filterfalse(self.zxids.__contains__, distinct):
            self.bytes += ENTRY_BYTES + getsizeof(path)
            if acl not in self.acls:
                self.acls.add(acl)
                self.bytes += ACL_BYTES + ACL_BYTES_FACTOR * len(acl.encoded)
        self.zxids.update(distinct)
        self.last_zxid = zxid


class RecentChanges:
    def __init__(self, bytes_max: int) -> None:
        self.pending: Final[list[Change]] = []
        """The changes that have been applied since the last call of `index`. The caller extends this list."""
        self.start = 0
        self.epoch = 0
        self._bytes_max = bytes_max
        self._older = _Generation()
        self._newer = _Generation()
        self._tags = {0: 0}  # by epoch
        self._ends: dict[int, int] = {}  # the last zxid of each epoch that has ended

    @property
    def tag(self) -> int:
        return self._tags[self.epoch]

    def restart(self, zxid: int, tag: int) -> None:
        """Begin another history after `zxid`, whose epoch has this tag."""
        self._forget_up_to(zxid)
        self.epoch = zxid >> 32
        self._tags = {self.epoch: tag}
        self._ends = {}

    def begin_epoch(self, epoch: int, tag: int, previous_zxid: int) -> None:
        self._ends[self.epoch] = previous_zxid
        self.epoch = epoch
        self._tags[epoch] = tag
        if len(self._tags) > EPOCHS_MAX:
            oldest = next(iter(self._tags))
            del self._tags[oldest]
            del self._ends[oldest]

    def index(self, zxid: int) -> None:
        """Move the pending changes, the last of which has at most this zxid, into the history."""
        if len(self.pending) * ENTRY_BYTES > self._bytes_max // 2:
            self._forget_up_to(zxid)  # they would displace everything, and take long to index
            return
        if not self.pending:
            return
        self._newer.add(self.pending, zxid)
        self.pending.clear()
        if self._newer.bytes > self._bytes_max:
            self._forget_up_to(zxid)
        elif self._newer.bytes > self._bytes_max // 2:
            self.start = max(self.start, self._older.last_zxid)
            self._older = self._newer
            self._newer = _Generation()

    def _forget_up_to(self, zxid: int) -> None:
        self.pending.clear()
        self.start = zxid
        self._older = _Generation()
        self._newer = _Generation()

    def has_zxid(self, zxid: int, tag: int, applied: int) -> bool:
        """Whether this member has applied `zxid` in an epoch with this tag. `applied` is its last zxid."""
        epoch = zxid >> 32
        return self._tags.get(epoch) == tag and zxid <= self._ends.get(epoch, applied)

    def candidates(self, zxid: int) -> Iterator[Change | None]:
        """Return an iterator over the indexed changes, with None for each that is not later than `zxid`. The
        caller can therefore pause at regular intervals, and the history may change meanwhile."""
        sources: list[tuple[Iterable[Change], dict[Change, int]]] = []
        if self._older.last_zxid > zxid:
            sources.append((self._older.zxids, self._older.zxids))  # this generation never changes again
        if self._newer.last_zxid > zxid:
            sources.append((list(self._newer.zxids), self._newer.zxids))
        return (change if zxids[change] > zxid else None for changes, zxids in sources for change in changes)
