"""The queue of one connection's requests that wait for their reply, in order. `Connection` answers them.

Syncs and *long reads* (expensive reads that run in steps) are *barriers*: the writes behind them are
submitted to the leader only after the barrier is answered.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import groupby

from coord.wire.jute import INT
from coord.wire.log_entry import Identities
from coord.wire.records import WRITES, Op

_SYNC = int(Op.SYNC)
_NOOP = int(Op.NOOP)


@dataclass(slots=True)
class PipelineEntry:
    """A request that waits for its reply, and was not submitted to the leader."""

    xid: int
    op: int
    request: bytes
    """The opcode and the body."""
    received_at: int
    size: int
    """The weighted size, which includes the expected work and reply of a read."""
    identities: Identities
    """The identities that the client had when the request arrived."""
    is_barrier: bool


_StoredEntry = tuple[int, int, bytes | None, int, int, Identities, bool]
"""The fields of a `PipelineEntry`, in order. The request is None for a write that was submitted. `Pipeline`
stores tuples because an object for each entry makes pipelined writes measurably slower."""


class Pipeline:
    """The pending requests, oldest first. Other classes read the counters, but never change them."""

    def __init__(self) -> None:
        self._entries: deque[_StoredEntry] = deque()
        self.count = 0
        """The number of entries. Every request reads it, and an attribute is faster than `__len__`."""
        self.bytes = 0  # the total weighted size, which is limited by `PIPELINE_BYTES_MAX`
        self.largest_write = 0
        """The size of the largest pending large write, or 0. A znode may grow to this size before the reads
        behind the write are answered."""
        self._large_writes: list[int] = []  # the sizes of the pending large writes, in order
        self._refused_multis: dict[int, int] = {}  # by xid, the number of operations
        self.barriers = 0
        self.syncs = 0  # how many of the barriers are syncs
        self.has_noop = False  # whether requests wait for the writes of an earlier connection

    def __len__(self) -> int:
        return self.count

    @property
    def head_op(self) -> int:
        """The opcode of the oldest request. The pipeline must not be empty."""
        _, op, _, _, _, _, _ = self._entries[0]
        return op

    @property
    def memory_bytes(self) -> int:
        """The actual size of the requests. `bytes` is larger, because it weights reads by their work."""
        return sum(
            size if request is None else len(request) for _, _, request, _, size, _, _ in self._entries
        )

    @property
    def has_long_wait(self) -> bool:
        """Whether the pipeline contains a no-op or a long read."""
        return self.has_noop or self.barriers > self.syncs

    def write_bytes(self, larger_than: int) -> int:
        """Return the total size of the pending writes that exceed a size."""
        return sum(size for _, op, _, _, size, _, _ in self._entries if op in WRITES and size > larger_than)

    def unsubmitted_head(self) -> PipelineEntry | None:
        """Return the oldest request, or None if there is none or if it waits for its commit."""
        if not self.count:
            return None
        xid, op, request, received_at, size, identities, is_barrier = self._entries[0]
        if request is None:
            return None
        return PipelineEntry(xid, op, request, received_at, size, identities, is_barrier)

    def add(
        self,
        xid: int,
        op: int,
        request: bytes,
        received_at: int,
        size: int,
        identities: Identities,
        *,
        is_barrier: bool = False,
    ) -> None:
        """Add a request that has to wait before it is answered or submitted."""
        self._entries.append((xid, op, request, received_at, size, identities, is_barrier))
        self.count += 1
        self.bytes += size
        if is_barrier:
            self.barriers += 1
            self.syncs += op == _SYNC

    def add_submitted(self, xid: int, op: int, received_at: int, size: int, identities: Identities) -> None:
        """Add a write that the caller submits to the leader at once."""
        self._entries.append((xid, op, None, received_at, size, identities, False))
        self.count += 1
        self.bytes += size

    def add_noop(self, now_ms: int, identities: Identities) -> None:
        """Add a no-op, which is a barrier until `submit_noop` is called."""
        self.has_noop = True
        self.add(0, _NOOP, b"", now_ms, 0, identities, is_barrier=True)

    def submit_noop(self) -> None:
        """Mark the no-op at the head as submitted. It then waits for its commit like any other write."""
        xid, op, _, received_at, size, identities, _ = self._entries[0]
        self._entries[0] = (xid, op, None, received_at, size, identities, False)
        self.barriers -= 1

    def large_write_added(self, size: int) -> None:
        self._large_writes.append(size)
        self.largest_write = max(size, self.largest_write)

    def multi_refused(self, xid: int, operations: int) -> None:
        """Keep the number of operations of a multi that is logged as an `Op.ERROR`, which has only a code."""
        self._refused_multis[xid] = operations

    def take_operations(self, xid: int) -> int:
        """Return and forget that number. It is 0 for every other request."""
        return self._refused_multis.pop(xid, 0)

    def remove_head(self) -> None:
        """Remove the oldest request, which needs no log entry."""
        _, op, _, _, size, _, is_barrier = self._entries.popleft()
        self.count -= 1
        self.bytes -= size
        if is_barrier:
            self.barriers -= 1
            self.syncs -= op == _SYNC

    def take_committed(self) -> tuple[int, int, int]:
        """Remove the oldest request, which was applied. Return its xid, opcode and time of arrival."""
        xid, op, request, received_at, size, _, _ = self._entries.popleft()
        assert request is None, "commits arrive in the order of submission"
        self.count -= 1
        self.bytes -= size
        if self.largest_write and size == self._large_writes[0]:
            del self._large_writes[0]
            self.largest_write = max(self._large_writes, default=0)
        if op == _NOOP:
            self.has_noop = False
        return xid, op, received_at

    def take_pings(self) -> list[tuple[int, int]]:
        """Remove all pings, and return the xid and the time of arrival of each."""
        pings = []
        for _ in range(self.count):
            entry = self._entries.popleft()
            xid, op, _request, received_at, size = entry[:5]
            if op == Op.PING:
                self.count -= 1
                self.bytes -= size
                pings.append((xid, received_at))
            else:
                self._entries.append(entry)
        return pings

    def take_writes(self) -> Iterator[tuple[Identities, list[tuple[int, bytes]]]]:
        """Mark the writes ahead of the first barrier as submitted, and yield them, grouped by identities."""
        writes: list[tuple[int, bytes, Identities]] = []
        for index, (xid, op, request, received_at, size, identities, is_barrier) in enumerate(self._entries):
            if is_barrier:
                break
            if op in WRITES and request is not None:
                self._entries[index] = (xid, op, None, received_at, size, identities, False)
                (logged_op,) = INT.unpack_from(request)  # `Op.ERROR` if the write was refused
                writes.append((logged_op, request[4:], identities))
        for identities, group in groupby(writes, lambda write: write[2]):
            yield identities, [(op, body) for op, body, _ in group]

    def discard(self) -> None:
        """Drop the entries of a connection that is closing. It serves no further requests, so only
        `count` is reset."""
        self._entries.clear()
        self.count = 0
