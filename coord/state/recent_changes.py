"""A member's recent changes, from which a cache learns what it has missed. They are not replicated.

- The history has every change after the zxid `start`, with a zxid that is not lower than the change's own.
- It only packs each batch's changes, and never indexes them. A write thus costs little, and a batch leaves
  only a few objects behind, however many changes it has.
- It keeps only the encoding of each ACL. The tree counts an ACL as in use while anything refers to it.
- It takes at most `bytes_max`, plus the pending changes of one batch.

docs/design/resuming_caches.md has the design.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import deque
from collections.abc import Iterator
from itertools import islice
from operator import attrgetter, itemgetter
from sys import getsizeof
from typing import Final, NamedTuple

from coord.state.writes import Change

BATCH_BYTES: Final = 200
CHANGE_BYTES: Final = 9
"""The memory of a packed batch without its paths: a constant, and the type and the ACL of each change."""
ACL_BYTES: Final = 200
"""The memory of an ACL without its encoding."""
BATCH_CHANGES_MAX: Final = 100_000
"""A batch with more changes empties the history, because packing or unpacking it would take too long."""
EPOCHS_MAX: Final = 1000

_SEPARATOR: Final = "\0"  # no path contains it
_type_of: Final = itemgetter(0)
_path_of: Final = itemgetter(1)


class PackedBatch(NamedTuple):
    zxid: int
    types: bytes
    paths: str
    acls: tuple[bytes, ...]

    @property
    def size(self) -> int:
        return BATCH_BYTES + CHANGE_BYTES * len(self.types) + getsizeof(self.paths)

    def changes(self) -> Iterator[tuple[int, str, bytes]]:
        """Return the type, the path and the encoded ACL of each change."""
        return zip(self.types, self.paths.split(_SEPARATOR), self.acls, strict=True)


class RecentChanges:
    def __init__(self, bytes_max: int) -> None:
        self.pending: Final[list[Change]] = []
        """The changes that have been applied since the last call of `pack`. The caller extends this list."""
        self.start = 0
        self.epoch = 0
        self._bytes_max = bytes_max
        self._bytes = 0
        self._batches: deque[PackedBatch] = deque()
        self._acls: dict[bytes, bytes] = {}  # one object for each encoding, even if the ACL is created again
        self._acl_uses: dict[bytes, int] = {}  # the number of batches that refer to each ACL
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
        pending = self.pending
        if not pending:
            return
        room = self._bytes_max - BATCH_BYTES - CHANGE_BYTES * len(pending)
        if room < 0 or len(pending) > BATCH_CHANGES_MAX or sum(map(len, map(_path_of, pending))) > room:
            self._forget_up_to(zxid)
            return
        paths = _SEPARATOR.join(map(_path_of, pending))
        encodings = [acl.encoded for _, _, acl in pending]
        acls = tuple(map(self._acls.setdefault, encodings, encodings))
        self._append(PackedBatch(zxid, bytes(map(_type_of, pending)), paths, acls))
        pending.clear()
        while self._bytes > self._bytes_max:
            self._drop_oldest()

    def _append(self, batch: PackedBatch) -> None:
        self._batches.append(batch)
        self._bytes += batch.size
        for acl in set(batch.acls):
            uses = self._acl_uses.get(acl, 0)
            self._acl_uses[acl] = uses + 1
            if not uses:
                self._bytes += ACL_BYTES + len(acl)

    def _drop_oldest(self) -> None:
        batch = self._batches.popleft()
        self.start = batch.zxid
        self._bytes -= batch.size
        for acl in set(batch.acls):
            self._acl_uses[acl] -= 1
            if not self._acl_uses[acl]:
                del self._acl_uses[acl]
                del self._acls[acl]
                self._bytes -= ACL_BYTES + len(acl)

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

    def batches_after(self, zxid: int) -> list[PackedBatch]:
        """Return the batches that have changes after `zxid`, newest first."""
        count = len(self._batches) - bisect_right(self._batches, zxid, key=attrgetter("zxid"))
        return list(islice(reversed(self._batches), count))
