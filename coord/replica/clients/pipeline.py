"""The queue of one connection's requests that wait for their reply, in order. `Connection` answers them.

Syncs and *long reads* (expensive reads that run in steps) are *barriers*: the writes behind them are
submitted to the leader only after the barrier is answered.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from itertools import groupby

from coord.wire.client_names import read_announcement
from coord.wire.jute import INT
from coord.wire.log_entry import Identities
from coord.wire.records import ACK_PROBE_PATH, WRITES, Op, PathRequest

PipelineEntry = tuple[int, int, bytes | None, int, int, Identities, bool]
"""A request: its xid, its opcode, its opcode and body as bytes (None for a write that was submitted), the
time of its arrival, its weighted size, the client's identities at that time, and whether it is a barrier."""

_SYNC = int(Op.SYNC)
_PROBE = PathRequest(ACK_PROBE_PATH).encode()
_SHOW_NO_WRITES = frozenset({Op.PING, Op.AUTH, Op.SASL, Op.SET_WATCHES, Op.SET_WATCHES2})


class Pipeline(deque[PipelineEntry]):
    def __init__(self) -> None:
        super().__init__()
        self.bytes = 0  # the total weighted size, which is limited by `PIPELINE_BYTES_MAX`
        self.largest_write = 0
        """The size of the largest pending large write, or 0. A znode may grow to this size before the reads
        behind the write are answered."""
        self._large_writes: list[int] = []  # the sizes of the pending large writes, in order
        self.barriers = 0
        self.syncs = 0  # how many of the barriers are syncs
        self.has_noop = False  # whether requests wait for the writes of an earlier connection

    @property
    def memory_bytes(self) -> int:
        """The actual size of the requests. `bytes` is larger, because it weights reads by their work."""
        return sum(size if request is None else len(request) for _, _, request, _, size, *_ in self)

    @property
    def has_long_read(self) -> bool:
        return self.barriers > self.syncs

    def add(
        self,
        xid: int,
        op: int,
        request: bytes | None,
        received_at: int,
        size: int,
        identities: Identities,
        *,
        is_barrier: bool = False,
    ) -> None:
        self.append((xid, op, request, received_at, size, identities, is_barrier))
        self.bytes += size
        if is_barrier:
            self.barriers += 1
            self.syncs += op == _SYNC

    def large_write_added(self, size: int) -> None:
        self._large_writes.append(size)
        self.largest_write = max(size, self.largest_write)

    def write_answered(self, size: int) -> None:
        """Call this for each answered write while `largest_write` is set."""
        if size == self._large_writes[0]:
            del self._large_writes[0]
            self.largest_write = max(self._large_writes, default=0)

    def write_bytes(self, larger_than: int) -> int:
        """Return the total size of the pending writes that exceed a size."""
        return sum(size for _, op, _, _, size, *_ in self if op in WRITES and size > larger_than)

    def take(self) -> PipelineEntry:
        first = self.popleft()
        self.bytes -= first[4]  # the weighted size
        if first[6]:  # a barrier
            self.barriers -= 1
            self.syncs -= first[1] == _SYNC
        return first

    def take_pings(self) -> list[tuple[int, int]]:
        """Remove all pings, and return the xid and the time of arrival of each."""
        pings = []
        for _ in range(len(self)):
            entry = self.popleft()
            xid, op, _request, received_at, size = entry[:5]
            if op == Op.PING:
                self.bytes -= size
                pings.append((xid, received_at))
            else:
                self.append(entry)
        return pings

    def take_writes(self) -> Iterator[tuple[Identities, list[tuple[int, bytes]]]]:
        """Mark the writes ahead of the first barrier as submitted, and yield them, grouped by identities."""
        writes: list[tuple[int, bytes, Identities]] = []
        for index, (xid, op, request, received_at, size, identities, is_barrier) in enumerate(self):
            if is_barrier:
                break
            if op in WRITES and request is not None:
                self[index] = (xid, op, None, received_at, size, identities, False)
                (logged_op,) = INT.unpack_from(request)  # `Op.ERROR` if the write was refused
                writes.append((logged_op, request[4:], identities))
        for identities, group in groupby(writes, lambda write: write[2]):
            yield identities, [(op, body) for op, body, _ in group]


def may_show_writes(op: int, body: bytes) -> bool:
    """Whether a client can conclude from the reply that a write has not taken effect."""
    if op == Op.EXISTS:
        return not read_announcement(body)
    if op == Op.SYNC:
        return body != _PROBE
    return op not in _SHOW_NO_WRITES
