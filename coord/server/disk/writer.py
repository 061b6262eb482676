"""Writes Zab's batches to disk, with group commit: while one is being written, the next one accumulates.

`Disk.begin` queues a batch. `finish`, `take_completed` or `run` later reports the *ticket* (sequence number)
of the last durable batch, which covers all earlier ones. A storage error propagates from `run` and stops the
server, and nothing is acknowledged after it.

Passing a batch through trio to a thread takes longer than a fast disk needs to write it. There are therefore
three paths:

- *Inline.* At the end of a loop iteration, when all messages have been sent, the event loop blocks for a
  small append. A standalone server writes it in the loop's own thread. A member uses a worker thread and
  waits at most `INLINE_TIMEOUT_SECONDS`, because its peers would time out; a slower write is reported later.
- *Thread.* A worker thread writes, and then wakes the selector (the socket loop) directly (`wake_loop`).
- *trio.* If there is no selector, `run` performs the write.

A penalty limits the time that the loop loses to slow inline writes. Each adds `PENALTY_FACTOR` times its
duration to the penalty, which decays in real time. While the penalty exceeds `PENALTY_SECONDS_MAX`, nothing
is written inline.

If a standalone server has only *writers* (a single client, or no client that has just read), its clients have
to wait for the disk anyway. A stall of up to `STALL_SECONDS` then adds no penalty, and the loop waits that
long for the worker thread, too, so that more writes share a sync.

A member's disk may lag behind the quorum, up to `BACKLOG_BYTES_MAX`. A write also blocks, in its thread, if
it might leave too little space for the next snapshot (see `free_space`).

In a local server, a batch with `WriteBatch.defer_sync` is reported as soon as it is written. It becomes
durable with the next sync, which follows after about `DEFERRED_SYNC_SECONDS` at the latest.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from threading import Lock
from time import monotonic
from typing import Final, Protocol, TypeVar

import trio

from coord.internal.sync_observer import SyncObserver
from coord.replica import iteration
from coord.replica.stats import ServerStats
from coord.server.disk.disk_monitor import DiskActivity, DiskMonitor
from coord.server.disk.free_space import FreeSpace
from coord.server.disk.received_chunks import SnapshotSaved
from coord.server.threads import in_thread, start_in_thread
from coord.state.machine import Machine
from coord.storage import metadata_files, snapshots
from coord.storage.files import SNAPSHOT_DIR
from coord.storage.log import Log, MemoryLog
from coord.storage.pinned_directories import PinnedDirectories
from coord.storage.segments import Segment
from coord.wire.peer_messages import ChunksOnDisk, Install, Proposal
from coord.zab.interfaces import Epochs, Fetch, WriteBatch

T = TypeVar("T")

INLINE_BYTES_MAX: Final = 1024 * 1024
INLINE_TIMEOUT_SECONDS: Final = 0.05
FAST_WRITE_SECONDS: Final = 0.002
"""An inline write that takes at most this long adds no penalty."""
PENALTY_FACTOR: Final = 50
PENALTY_SECONDS_MAX: Final = 1.0
STALL_SECONDS: Final = 0.02
"""While all clients are writers: the longest write without a penalty, and the longest wait for a thread."""

BACKLOG_BYTES_MAX: Final = 64 * 1024 * 1024
"""The number of unwritten bytes at which the member waits for its disk."""

TRAILER_SECONDS: Final = 1.0
"""The idle time after which the log writes a trailer, which records that its last record is durable."""

DEFERRED_SYNC_SECONDS: Final = 1.0
"""After this delay, the next batch performs a deferred sync. An idle log syncs before its trailer."""

UNRESPONSIVE_SECONDS: Final = 3.0
"""If a write completes no sync for this long, the disk is unresponsive and the member must not lead."""

COALESCED_BYTES_MAX: Final = 8 * 1024 * 1024


class WriteTask:
    __slots__ = ("defer_sync", "only_appends", "roll", "rolls_first", "size", "work")

    def __init__(self, work: WriteBatch, roll: bool) -> None:
        """If `roll` is true, the log starts a new segment after this batch."""
        self.work = work
        self.roll = roll
        self.rolls_first = False
        """Whether the log starts a new segment before this batch."""
        self.size = 0
        """The size of the payloads in bytes."""
        for proposal in work.proposals:
            self.size += len(proposal.payload)
        self.only_appends = (
            work.truncate is None
            and work.install is None
            and work.epochs is None
            and work.lineage is None
            and not work.members
        )
        self.defer_sync = work.defer_sync and self.only_appends


def write_task(
    log: Log | MemoryLog,
    directory: Path | None,
    task: WriteTask,
    save_members: Callable[[str], None] | None = None,
    activity: DiskActivity | None = None,
    check_directories: Callable[[], object] = lambda: None,
) -> None:
    """Write the batch's parts in the order in which they must survive a crash, and sync them.

    A snapshot from the leader is also decoded into `WriteBatch.restored`. `save_members` saves the member
    list outside the data directory. The *extent* is the zxid up to which recovery must find data, and the
    *lineage* is a summary of past epochs that reveals diverged histories. `activity` is told of the progress
    with a snapshot, which may take long on a healthy disk. `check_directories` is called before a file is
    opened by name.
    """
    work = task.work
    if task.rolls_first:
        log.roll()
    if not task.only_appends:
        check_directories()
        log.sync()  # a deferred sync comes first, because no other file may be ahead of the log
    if work.lineage is not None and directory is not None:
        metadata_files.save_lineage(directory, work.lineage.ends, work.lineage.tags)
    if work.truncate is not None:
        if directory is not None:
            metadata_files.lower_extent(directory, work.truncate)
        log.truncate(work.truncate)
    if work.install is not None:
        machine = work.restored = _install(log, directory, work.install, activity or DiskActivity())
        work.members = work.members or machine.members
    if work.proposals:
        begins = isinstance(log, Log) and log.starts_new_segment
        if begins:
            check_directories()  # before the append, because closing the log would write its records
        for proposal in work.proposals:
            log.append(proposal.first_zxid, proposal.last_zxid, proposal.payload)
        if task.defer_sync and not begins and isinstance(log, Log):
            log.write()
        else:
            log.sync()
        if begins and directory is not None:
            metadata_files.save_extent(directory, log.last_zxid)
    if work.members and save_members is not None:
        save_members(work.members)
    if work.epochs is not None and directory is not None:
        saved = metadata_files.SavedEpochs(*work.epochs[:3])
        metadata_files.update_epochs(directory, saved, seeded=work.epochs.seeded)
    if task.roll:
        log.roll()


def _install(
    log: Log | MemoryLog, directory: Path | None, snapshot: Install, activity: DiskActivity
) -> Machine:
    """Replace the log with the leader's snapshot, and return the snapshot's state. Raises `SnapshotSaved`
    instead if that state does not fit into memory.

    The snapshot must be durable before the log that it replaces is cleared (ZOOKEEPER-2872).
    """
    chunks = snapshot.chunks
    if isinstance(chunks, ChunksOnDisk):
        assert directory is not None
        chunks.save(snapshot.zxid, activity.with_progress)
        metadata_files.save_extent(directory, snapshot.zxid)
        log.clear(snapshot.zxid)
        chunks.purge_older()
        raise SnapshotSaved
    machine = Machine.restore(activity.with_progress(chunks))
    if directory is not None:
        snapshots.save(directory / SNAPSHOT_DIR, machine.zxid, machine.digest, activity.with_progress(chunks))
        metadata_files.save_extent(directory, machine.zxid)
    log.clear(snapshot.zxid)
    return machine


def coalesce(tasks: Sequence[WriteTask]) -> Sequence[WriteTask]:
    """Combine consecutive appends, up to `COALESCED_BYTES_MAX`, so that they share a sync."""
    if len(tasks) == 1:
        return tasks
    combined: list[WriteTask] = []
    for task in tasks:
        last = combined[-1] if combined else None
        if last is not None and _can_coalesce(last, task):
            proposals = [*last.work.proposals, *task.work.proposals]
            defer_sync = last.defer_sync and task.defer_sync
            work = WriteBatch(task.work.ticket, proposals=proposals, defer_sync=defer_sync)
            combined[-1] = WriteTask(work, task.roll)
            combined[-1].rolls_first = last.rolls_first
        else:
            combined.append(task)
    return combined


def _can_coalesce(last: WriteTask, task: WriteTask) -> bool:
    plain = last.only_appends and task.only_appends and not last.roll and not task.rolls_first
    return plain and last.size + task.size <= COALESCED_BYTES_MAX


class Disk(iteration.Disk, Protocol):
    """The disk as the server uses it. It extends the interface that a loop iteration needs."""

    wake_loop: Callable[[], object] | None
    """Called from a worker thread when `take_completed` has a result. If None, `run` reports such writes."""
    has_only_writers: Callable[[], bool]
    """Returns whether all clients of this standalone server are writers, which wait for the disk anyway."""
    monitor: DiskMonitor
    """Detects that the disk hangs, once the server runs it."""
    directories: PinnedDirectories
    """Check them before you create or delete a file by name."""

    @property
    def is_responsive(self) -> bool:
        """False if the current write has completed no sync for `UNRESPONSIVE_SECONDS`."""

    @property
    def needs_trio(self) -> bool:
        """Whether `run` has work to do or a result to report, so that the selector must yield to trio."""

    def finish(self) -> int | None:
        """Start the queued write, after the iteration has sent its messages. Return the last ticket if it has
        become durable inline. Otherwise return None; `take_completed` or `run` reports it later."""

    def take_completed(self) -> int | None:
        """After `wake_loop` was called, return the last durable ticket, or None if there is no new one."""

    async def run(self, persisted: Callable[[int], None]) -> None:
        """Perform the writes that were left to trio, forever. Call `persisted` with each durable ticket."""

    def end_segment(self) -> None:
        """Let the next batch begin a new segment."""

    def sync_deferred(self) -> None:
        """Block until every batch that was reported is durable. Raises `StorageFailed`."""

    async def closed_segments(self) -> list[Segment]:
        """Return the log segments that are no longer written."""

    async def purge(self, upto_zxid: int) -> list[Path]:
        """Drop the closed segments that end at or before `upto_zxid`. Return their paths for deletion."""

    @property
    def free_space(self) -> FreeSpace | None:
        """The guard against filling the disk, or None if the log is in memory."""


class MemoryDisk:
    """A `Disk` in memory, for tests, demos and read replicas. Every write completes at once."""

    def __init__(self, log: MemoryLog, *, keep: bool = False) -> None:
        """If `keep` is true, the log is never purged. That is necessary for catching up other members, and
        for restarting from this disk."""
        self.busy = False
        self.has_capacity = True
        self.is_responsive = True
        self.free_space = None
        self.directories = PinnedDirectories()
        self.monitor = DiskMonitor()
        self.wake_loop: Callable[[], object] | None = None
        self.has_only_writers: Callable[[], bool] = lambda: False
        self.epochs: Epochs | None = None
        """The last epochs that were written, or None."""
        self._log = log
        self._keep = keep

    def begin(self, work: WriteBatch, *, roll: bool) -> bool:
        write_task(self._log, None, WriteTask(work, roll))
        if work.epochs is not None:
            self.epochs = work.epochs
        if roll and not self._keep:
            self._log.purge(self._log.last_zxid)  # nothing will be recovered from it
        return True

    def records(self) -> Iterator[tuple[int, int, bytes]]:
        """Return all records. Raises `StorageDamaged` if the log has been purged."""
        return self._log.records(0)

    @property
    def needs_trio(self) -> bool:
        return self.busy

    def finish(self) -> None:
        return None

    def take_completed(self) -> None:
        return None

    async def run(self, persisted: Callable[[int], None]) -> None:
        await trio.sleep_forever()

    def end_segment(self) -> None:
        self._log.roll()

    def sync_deferred(self) -> None:
        return None

    async def closed_segments(self) -> list[Segment]:
        return self._log.closed_segments()

    async def purge(self, upto_zxid: int) -> list[Path]:
        return self._log.purge(upto_zxid)

    def history(self, fetch: Fetch) -> list[Proposal]:
        """Return the proposals that a follower lacks. Raises `StorageDamaged` if they have been purged."""
        return [
            Proposal(*record) for record in self._log.records(max(fetch.after, 0)) if record[0] <= fetch.until
        ]


class ThreadedDisk:
    """The `Disk` of a server that has a data directory."""

    def __init__(
        self,
        log: Log,
        directory: Path,
        clock: Callable[[], float] = monotonic,
        *,
        alone: bool = False,
        stats: ServerStats | None = None,
        save_members: Callable[[str], None] | None = None,
        directories: PinnedDirectories | None = None,
    ) -> None:
        """`clock` measures the writes in seconds, and `stats` records them. `alone` means a standalone
        server, which has no peers that could time out while it blocks. For `save_members`, see
        `write_task`."""
        self._save_members = save_members
        self._clock = clock
        self._log = log
        self._directory = directory
        self.directories = directories or PinnedDirectories()
        self._alone = alone
        self.has_only_writers: Callable[[], bool] = lambda: False
        self.busy = False
        self._left_to_run = False
        self.wake_loop: Callable[[], object] | None = None
        self._queued: list[WriteTask] = []
        self._writing: _InFlightWrite | None = None
        self._backlog_bytes = 0  # bytes that are not written yet
        self._wake = trio.Event()
        self._in_use = Lock()  # calls to the log must not overlap
        self._slow_operations = 0  # slow operations on the log that are in flight, such as a purge
        self._penalty_until = 0.0
        self._waits_for_thread = False  # all clients were writers at the last slow write
        self._must_roll = False
        self._trailer_zxid = 0
        self._sync_deadline = 0.0  # for the deferred sync, if there is one
        self._stats = stats or ServerStats()
        self.monitor = DiskMonitor()
        self.free_space = FreeSpace(directory / SNAPSHOT_DIR, log.directory)

    @property
    def has_capacity(self) -> bool:
        return self._backlog_bytes < BACKLOG_BYTES_MAX

    @property
    def needs_trio(self) -> bool:
        return self._left_to_run or self._slow_operations > 0

    @property
    def is_responsive(self) -> bool:
        writing = self._writing
        is_late = writing is not None and self._clock() - writing.last_progress >= UNRESPONSIVE_SECONDS
        return not is_late or self.free_space.is_blocking_writes

    def begin(self, work: WriteBatch, *, roll: bool) -> bool:
        task = WriteTask(work, roll)
        if self._must_roll:
            task.rolls_first = True
            self._must_roll = False
        if task.defer_sync:
            if self._log.has_deferred_sync:
                task.defer_sync = self._clock() < self._sync_deadline
            else:
                self._sync_deadline = self._clock() + DEFERRED_SYNC_SECONDS
        self.busy = True
        self._queued.append(task)
        self._backlog_bytes += task.size
        return False

    def finish(self) -> int | None:
        if self._writing is not None or not self._queued:
            return None
        began = self._clock()
        if not self._can_write_inline(began):
            # While `run` is writing, it takes the new tasks, too, so that the selector does not also report.
            if self.wake_loop is not None and not self._left_to_run:
                return self._write_in_thread(began, self.wake_loop)
            self._leave_to_run()
            return None
        if self._alone:
            return self._write_in_loop(began)
        writing = self._take_queued(began)
        start_in_thread(self._write, writing)
        done = writing.wait(INLINE_TIMEOUT_SECONDS)
        seconds = (writing.began if done else self._clock()) - began
        if seconds > FAST_WRITE_SECONDS:
            self._add_penalty(began, seconds)
        return self._result(writing, done)

    def _write_in_loop(self, began: float) -> int | None:
        """Write the only queued task in this thread. `_can_write_inline` has checked that the log is idle."""
        task = self._queued[0]
        try:
            self._write_task(task)
        except Exception as failure:
            writing = self._take_queued(began)
            writing.failure = failure  # `run` raises it
            writing.ended()
            self._leave_to_run()
            return None
        self._queued.clear()
        self._backlog_bytes -= task.size
        self.busy = False
        seconds = self._clock() - began
        if not task.defer_sync:
            self._stats.fsynctime.add(int(seconds * 1000))
        if seconds > FAST_WRITE_SECONDS:
            self._add_penalty(began, seconds)
        return task.work.ticket

    def _write_in_thread(self, began: float, wake: Callable[[], object]) -> int | None:
        """Let a thread write the queued tasks and wake the loop. If all clients are writers, wait for the
        thread, so that the requests that arrive meanwhile form one batch."""
        writing = self._take_queued(began)
        writing.is_awaited = self._waits_for_thread
        start_in_thread(self._write_and_wake, writing, wake)
        if not self._waits_for_thread:
            return None
        writing.is_awaited = writing.wait(STALL_SECONDS)
        if self._clock() - began > FAST_WRITE_SECONDS:
            self._waits_for_thread = self.has_only_writers()
        return self.take_completed()  # a write that ended just now may not have woken the loop

    def _add_penalty(self, began: float, seconds: float) -> None:
        """Account for a slow inline write, which started at `began` and blocked the loop for `seconds`."""
        # Without a selector, each client has its own iterations, so requests accumulate only while a thread
        # writes.
        self._waits_for_thread = self._alone and self.wake_loop is not None and self.has_only_writers()
        if self._waits_for_thread and seconds <= STALL_SECONDS:
            return
        self._penalty_until = max(self._penalty_until, began + seconds) + PENALTY_FACTOR * seconds

    def take_completed(self) -> int | None:
        writing = self._writing
        return None if writing is None or not writing.wait(0) else self._result(writing, True)

    def _result(self, writing: _InFlightWrite, done: bool) -> int | None:
        """Return the ticket if the write has succeeded. If not, `run` awaits it or raises its error."""
        if done and writing.failure is None:
            return self._complete(writing)
        self._leave_to_run()
        return None

    def _leave_to_run(self) -> None:
        self._left_to_run = True
        self._wake.set()

    def _can_write_inline(self, now: float) -> bool:
        """Whether the queue holds a single small append, the disk is fast, and nothing would block."""
        task = self._queued[0]
        small = task.only_appends and not task.roll and not task.rolls_first and task.size <= INLINE_BYTES_MAX
        # The penalty comes from slow syncs, so it does not concern a write that skips the sync.
        is_penalized = self._penalty_until > now + PENALTY_SECONDS_MAX and not task.defer_sync
        may_begin = not self._slow_operations and not self.free_space.must_wait(task.size)
        return len(self._queued) == 1 and small and not is_penalized and may_begin

    def _take_queued(self, now: float) -> _InFlightWrite:
        """Move all queued tasks into the next write, and return it."""
        tasks, self._queued = self._queued, []
        self._writing = _InFlightWrite(tasks, now)
        return self._writing

    def _write(self, writing: _InFlightWrite) -> None:
        if self.free_space.must_wait(writing.size) and not _is_urgent(writing.tasks):
            self.free_space.wait(writing.size, lambda: _is_urgent(self._queued))
            writing.began = self._clock()
        with self._in_use, SyncObserver(partial(self._on_sync, writing)):
            try:
                for task in coalesce(writing.tasks):
                    self._write_task(task)
                    writing.written(task, self._clock())
                    if task.roll:
                        self.free_space.snapshot_due()
            except Exception as failure:
                writing.failure = failure  # `run` raises it
                return
            finally:
                writing.ended()

    def _on_sync(self, writing: _InFlightWrite) -> None:
        writing.synced = self._clock()
        self.monitor.log_writes.record_progress()

    def _write_task(self, task: WriteTask) -> None:
        activity = self.monitor.log_writes
        with activity:
            write_task(self._log, self._directory, task, self._save_members, activity, self.directories.check)

    def _write_and_wake(self, writing: _InFlightWrite, wake: Callable[[], object]) -> None:
        self._write(writing)
        if not writing.is_awaited:
            wake()

    def _complete(self, writing: _InFlightWrite) -> int:
        self._writing = None
        for seconds in writing.times:
            self._stats.fsynctime.add(int(seconds * 1000))
        self._backlog_bytes -= writing.size
        self.busy = bool(self._queued)
        return writing.ticket

    async def run(self, persisted: Callable[[int], None]) -> None:
        try:
            while True:
                with trio.move_on_after(TRAILER_SECONDS):
                    await self._wake.wait()
                if not self._wake.is_set():
                    await self._write_trailer()
                    continue
                self._wake = trio.Event()
                while self.busy:
                    if (writing := self._writing) is not None:  # the loop started this write
                        await in_thread(writing.wait)
                    else:
                        writing = self._take_queued(self._clock())
                        # Shielded, because `finally` would wait forever for a write that never started.
                        with trio.CancelScope(shield=True):
                            await in_thread(self._write, writing)
                    if self._writing is not writing:
                        continue  # the loop has already reported it
                    if writing.failure is not None:
                        raise writing.failure  # the disk stays busy, so no further write starts
                    persisted(self._complete(writing))
                self._left_to_run = False
        finally:
            # A thread that outlives its server could damage the restarted server's log.
            self.free_space.snapshot_done()
            if self._writing is not None:
                with trio.CancelScope(shield=True):
                    await in_thread(self._writing.wait)

    async def _write_trailer(self) -> None:
        """While the disk is idle, write a trailer that marks the log's last record as durable."""
        last_zxid = self._log.last_zxid
        if last_zxid != self._trailer_zxid and not self.busy:
            self._trailer_zxid = last_zxid
            await self._in_thread(self._log.write_trailer)

    def end_segment(self) -> None:
        self._must_roll = True

    def sync_deferred(self) -> None:
        if self._log.has_deferred_sync:
            self._exclusively(self._log.sync)

    async def closed_segments(self) -> list[Segment]:
        return await self._in_thread(self._log.closed_segments)

    async def purge(self, upto_zxid: int) -> list[Path]:
        return await self._in_thread(partial(self._log.purge, upto_zxid))

    async def _in_thread(self, operation: Callable[[], T]) -> T:
        self._slow_operations += 1
        try:
            return await in_thread(self._exclusively, operation)
        finally:
            self._slow_operations -= 1

    def _exclusively(self, operation: Callable[[], T]) -> T:
        with self._in_use, self.monitor.log_writes:
            return operation()


class _InFlightWrite:
    """A write in flight: the tasks that one thread writes together."""

    def __init__(self, tasks: Sequence[WriteTask], began: float) -> None:
        self.tasks = tasks
        self.ticket = tasks[-1].work.ticket
        self.size = sum([task.size for task in tasks])
        self.began = began
        """The start of the current task, or the end of the last one once all are done."""
        self.synced = began
        """The end of the last sync. A task may need several."""
        self.times: list[float] = []
        """The duration of each sync of the log, in seconds."""
        self.failure: Exception | None = None
        self.is_awaited = False
        """Whether the loop is blocked on this write, so that it need not be woken."""
        self._running = Lock()  # held until `ended`
        self._running.acquire()

    @property
    def last_progress(self) -> float:
        return max(self.began, self.synced)

    def written(self, task: WriteTask, now: float) -> None:
        """Record that the task is durable and that the next one begins."""
        if task.only_appends and not task.defer_sync:
            self.times.append(now - self.began)
        self.began = now

    def ended(self) -> None:
        self._running.release()

    def wait(self, seconds: float = -1) -> bool:
        """Block until the write has ended, but at most `seconds`. Return whether it has ended."""
        ended = self._running.acquire(timeout=seconds)
        if ended:
            self._running.release()
        return ended


def _is_urgent(tasks: Sequence[WriteTask]) -> bool:
    """Whether any task writes more than log entries. Such a write must not wait for free space, because the
    other members may need it to elect a leader, without which they cannot free space."""
    return not all(task.only_appends for task in tasks)
