"""Collects the chunks of the leader's snapshot, in a file if its state would not fit beside the old one.

The member then only verifies and saves the snapshot, and restarts in the same process to load it. Until the
snapshot is durable, the member's state, snapshots and log are unchanged. The restart is equivalent to a crash
right after an ordinary installation.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from itertools import chain, pairwise
from pathlib import Path
from typing import Final
from weakref import finalize

from coord.errors import ProtocolError
from coord.limits import ZNODE_BYTES
from coord.server.spare_memory import SpareMemory
from coord.state.snapshot_codec import SnapshotScanner, count_rows
from coord.storage import snapshots
from coord.storage.files import RestartRequired
from coord.wire.peer_codec import ChunkCollector
from coord.wire.peer_messages import ChunksOnDisk

CHUNKS_PER_WRITE: Final = 2
"""How many chunks move to the file when one arrives. Moving all at once could block the event loop."""
HEADER_EXPANSION: Final = 25
"""The memory for the sessions and ACLs of a header, as a multiple of their encoded size."""


class SnapshotSaved(RestartRequired):
    explanation = "the leader's snapshot is saved, and does not fit into memory beside the old state"


class ReceivedChunks(ChunkCollector):
    """The collector of one link. `add` raises `StorageFailed` if the file cannot be written."""

    def __init__(self, directory: Path, keep: int, memory: SpareMemory) -> None:
        """`directory` holds the snapshots, of which `keep` are retained."""
        super().__init__()
        self._directory = directory
        self._keep = keep
        self._memory = memory
        self._available = 0.0
        self._spooled: SpooledChunks | None = None

    def add(self, chunk: bytes) -> None:
        if self.count:
            self._available -= 2 * len(chunk) + count_rows(chunk) * ZNODE_BYTES  # the chunk, and its znodes
        else:
            self._available = self._memory.available() - HEADER_EXPANSION * len(chunk)
        super().add(chunk)
        if self._available < 0:
            self._spooled = self._spooled or SpooledChunks(self._directory, self._keep, self.chunks)
            self._spooled.write_some()

    def take(self) -> Iterable[bytes] | ChunksOnDisk:
        if self._spooled is None:
            return super().take()
        self.is_closed = True  # The later entries would only fill the memory. They are sent again.
        return self._spooled


class PackedCollector(ChunkCollector):
    """The collector of a read replica. The system gets one large buffer back when it is freed, whereas the
    process would keep the memory of many chunks, and so a second copy of the data."""

    def __init__(self) -> None:
        super().__init__()
        self._packed = _PackedChunks()

    def add(self, chunk: bytes) -> None:
        self._packed.append(chunk)
        self.count += 1

    def take(self) -> Iterable[bytes]:
        packed, self._packed = self._packed, _PackedChunks()
        self.count = 0
        return packed


class _PackedChunks:
    def __init__(self) -> None:
        self._buffer = bytearray()
        self._offsets = [0]

    def append(self, chunk: bytes) -> None:
        self._buffer += chunk
        self._offsets.append(len(self._buffer))

    def __iter__(self) -> Iterator[bytes]:
        return (bytes(self._buffer[start:end]) for start, end in pairwise(self._offsets))


class SpooledChunks(ChunksOnDisk):
    """The chunks of a snapshot, of which the first ones are in its temporary file. That file is deleted with
    this object, unless `save` has completed it."""

    def __init__(self, directory: Path, keep: int, unwritten: deque[bytes]) -> None:
        """`unwritten` has the chunks in memory, and begins with the header. The caller appends to it."""
        header = SnapshotScanner()
        header.read(unwritten[0])
        self._zxid = header.zxid
        self._directory = directory
        self._keep = keep
        self._unwritten = unwritten
        self._writer = snapshots.SnapshotWriter(directory, header.zxid)
        finalize(self, self._writer.discard)

    def __iter__(self) -> Iterator[bytes]:
        return chain(self._writer.read_back(), self._unwritten)

    def write_some(self) -> None:
        for _ in range(min(CHUNKS_PER_WRITE, len(self._unwritten))):
            self._writer.write([self._unwritten.popleft()], sync=False)

    def save(self, zxid: int, with_progress: Callable[[Iterable[bytes]], Iterator[bytes]]) -> None:
        if zxid != self._zxid:
            raise ProtocolError(f"expected the snapshot at zxid {zxid:#x}, but got that at {self._zxid:#x}")
        scanner = SnapshotScanner()
        for chunk in with_progress(self):
            scanner.read(chunk)
        scanner.finish()
        self._writer.write(with_progress(self._unwritten))
        self._unwritten.clear()
        self._writer.finish(scanner.digest)

    def purge_older(self) -> None:
        snapshots.purge(self._directory, self._keep)
