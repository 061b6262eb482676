"""A member's recent changes, from which a cache learns what it has missed. They are not replicated.

- The history has every change after the zxid `start`, with a zxid that is not lower than the change's own.
- It only packs each batch's changes, and never indexes them. A write thus costs little, and a batch leaves
  only a few objects behind, however many changes it has.
- It has its own copy of each ACL. The tree counts an ACL as in use for as long as anything refers to it.
- It takes at most `bytes_max`, plus the pending changes of one batch.

docs/design/resuming_caches.md has the design.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from itertools import takewhile
from sys import getsizeof
from typing import Final, NamedTuple

from coord.state.acl import AccessList
from coord.state.writes import Change

BATCH_BYTES: Final = 200
CHANGE_BYTES: Final = 9
"""The memory of a packed batch without its paths: a constant, and the type and the ACL of each change."""
ACL_BYTES: Final = 600
ACL_BYTES_FACTOR: Final = 12
"""The memory of an ACL's copy: a constant, and a multiple of its encoded size."""
BATCH_CHANGES_MAX: Final = 100_000
"""A batch with more changes empties the history, because packing or unpacking it would take too long."""
EPOCHS_MAX: Final = 1000

_SEPARATOR: Final = "\0"  # no path contains it


class _PackedBatch(NamedTuple):
    zxid: int
    types: bytes
    paths: str
    acls: tuple[AccessList, ...]

    @property
    def size(self) -> int:
        return BATCH_BYTES + CHANGE_BYTES * len(self.types) + getsizeof(self.paths)


def _size_of(acl: AccessList) -> int:
    return ACL_BYTES + ACL_BYTES_FACTOR * len(acl.encoded)


class RecentChanges:
    def __init__(self, bytes_max: int) -> None:
        self.pending: Final[list[Change]] = []
        """The changes that have been applied since the last call of `pack`. The caller extends this list."""
        self.start = 0
        self.epoch = 0
        self._bytes_max = bytes_max
        self._bytes = 0
        self._batches: deque[_PackedBatch] = deque()
        self._acls: dict[bytes, AccessList] = {}  # the copies, by their encoding
        self._acl_uses: dict[AccessList, int] = {}  # the number of batches that refer to each ACL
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

    def pack(self, zxid: int) -> None:
        """Move the pending changes, the last of which has at most this zxid, into the history."""
        if not self.pending:
            return
        if len(self.pending) > BATCH_CHANGES_MAX:
            self._forget_up_to(zxid)
            return
        types, paths, acls = zip(*self.pending, strict=True)
        self.pending.clear()
        copies = {acl: self._copy_of(acl) for acl in set(acls)}
        for copy in set(copies.values()):
            self._acl_uses[copy] += 1
        batch = _PackedBatch(zxid, bytes(types), _SEPARATOR.join(paths), tuple(map(copies.__getitem__, acls)))
        self._batches.append(batch)
        self._bytes += batch.size
        while self._bytes > self._bytes_max:
            self._drop_oldest()

    def _copy_of(self, acl: AccessList) -> AccessList:
        copy = self._acls.get(acl.encoded)
        if copy is None:
            copy = AccessList(acl.entries)
            self._acls[copy.encoded] = copy
            self._acl_uses[copy] = 0
            self._bytes += _size_of(copy)
        return copy

    def _drop_oldest(self) -> None:
        batch = self._batches.popleft()
        self.start = batch.zxid
        self._bytes -= batch.size
        for acl in set(batch.acls):
            self._acl_uses[acl] -= 1
            if not self._acl_uses[acl]:
                del self._acl_uses[acl]
                del self._acls[acl.encoded]
                self._bytes -= _size_of(acl)

    def _forget_up_to(self, zxid: int) -> None:
        self.pending.clear()
        self.start = zxid
        self._bytes = 0
        self._batches.clear()
        self._acls.clear()
        self._acl_uses.clear()

    def has_zxid(self, zxid: int, tag: int, applied: int) -> bool:
        """Whether this member has applied `zxid` in an epoch with this tag. `applied` is its last zxid."""
        epoch = zxid >> 32
        return self._tags.get(epoch) == tag and zxid <= self._ends.get(epoch, applied)

    def changes_after(self, zxid: int) -> Iterator[tuple[int, str, AccessList]]:
        """Return the packed changes after `zxid`, and perhaps some earlier ones of the same batch. The
        history may change while the caller iterates."""
        batches = list(takewhile(lambda batch: batch.zxid > zxid, reversed(self._batches)))
        return (
            change
            for batch in batches
            for change in zip(batch.types, batch.paths.split(_SEPARATOR), batch.acls, strict=True)
        )
