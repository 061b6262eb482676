"""A disk in memory that can send a snapshot to another member, and that takes time to write one."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

import trio

from coord.server.disk.writer import MemoryDisk
from coord.storage.log import MemoryLog
from coord.testing import EmbeddedMember
from coord.wire.peer_messages import Install, Proposal
from coord.zab.interfaces import Fetch, WriteBatch


class SnapshotDisk(MemoryDisk):
    """Only the log is kept, so a member that has installed a snapshot cannot restart from this disk."""

    def __init__(self, member: EmbeddedMember) -> None:
        super().__init__(MemoryLog(), keep=True)
        self.snapshot: Install | None = None
        """If this is set, other members get it instead of the log up to its zxid."""
        self.write_seconds = 0.0
        """The time to write a snapshot. Later writes wait for it."""
        self._member = member
        self._queue: deque[WriteBatch] = deque()
        self._snapshot_arrived = trio.Event()

    def history(self, fetch: Fetch) -> list[Proposal]:
        if self.snapshot is None or fetch.after >= self.snapshot.zxid:
            return super().history(fetch)
        # The server expects only proposals from a disk in memory, so the disk itself answers the request.
        proposals = super().history(fetch._replace(after=self.snapshot.zxid))
        self._member.server.replica.peer.fetched(fetch, self.snapshot, proposals)
        return []

    def begin(self, work: WriteBatch, *, roll: bool) -> bool:
        if work.install is None and not self.busy:
            return super().begin(work, roll=roll)
        self.busy = True
        self._queue.append(work)
        self._snapshot_arrived.set()
        return False

    async def run(self, persisted: Callable[[int], None]) -> None:
        while True:
            await self._snapshot_arrived.wait()
            await trio.sleep(self.write_seconds)
            while self._queue:
                work = self._queue.popleft()
                super().begin(work, roll=False)
                self.busy = bool(self._queue)
                persisted(work.ticket)
            self._snapshot_arrived = trio.Event()
