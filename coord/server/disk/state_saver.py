"""Saves the in-memory state as a snapshot while the server keeps serving, without a second copy of it.

The event loop encodes a frozen state in slices of time, and a thread writes the chunks. The file gets its
name only if it is complete, and if the log is durable up to its zxid. Backups use the same slices.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import nullcontext, suppress
from pathlib import Path
from typing import Final

import trio

from coord.errors import CoordError
from coord.replica.replica import Replica
from coord.server.disk.background_process import require_spare_descriptors
from coord.server.disk.writer import Disk
from coord.server.spare_memory import SpareMemory
from coord.server.threads import in_thread
from coord.state.frozen_state import FrozenState
from coord.storage.snapshots import SnapshotWriter

SLICE_SECONDS_MIN: Final = 0.002
SLICE_SECONDS_MAX: Final = 0.02
SLICE_BYTES: Final = 1024 * 1024
"""A slice also ends when it has produced this much, which its reader holds in memory."""

CONSISTENCY_POLL_SECONDS: Final = 0.01
"""The interval between checks whether a large log entry has been applied completely."""
WAIT_SECONDS: Final = 60.0
"""How long a save waits for entries to be applied, and again for them to be durable."""


class SaveFailed(CoordError):
    """The in-memory state was not saved. The message gives the reason."""


class TimeSlices:
    """Runs the steps of an encoding between the event loop's other work."""

    def __init__(self, steps: Iterator[bytes]) -> None:
        """`steps` yields b"" for a step that has no output."""
        self._steps = steps
        self._paused_at = trio.current_time()

    async def receive(self) -> list[bytes]:
        """Return the next parts, or an empty list at the end."""
        parts: list[bytes] = []
        has_more = True
        while has_more and not parts:
            await trio.lowlevel.checkpoint()
            has_more = self._run_slice(parts)
            self._paused_at = trio.current_time()
        return parts

    def _run_slice(self, parts: list[bytes]) -> bool:
        """Add the output of one slice to `parts`, and return whether steps may remain. The slice lasts as
        long as the pause before it, so that a busy server spends half of its time on the encoding."""
        began = trio.current_time()
        seconds = min(max(began - self._paused_at, SLICE_SECONDS_MIN), SLICE_SECONDS_MAX)
        size = 0
        for part in self._steps:
            if part:
                parts.append(part)
                size += len(part)
            if size >= SLICE_BYTES or trio.current_time() >= began + seconds:
                return True
        return False


async def wait_until_consistent(replica: Replica) -> None:
    """Wait until no large log entry is partly applied. The pause keeps the next one from starting."""
    with replica.pause_applying():
        while not replica.is_consistent:  # noqa: ASYNC110 - the wait is rare and short
            await trio.sleep(CONSISTENCY_POLL_SECONDS)


class StateSaver:
    def __init__(
        self,
        replica: Replica,
        disk: Disk,
        directory: Path,
        memory: SpareMemory,
        iteration_done: trio.lowlevel.ParkingLot,
    ) -> None:
        """`directory` holds the snapshots. The server unparks `iteration_done` after each iteration."""
        self._replica = replica
        self._disk = disk
        self._directory = directory
        self._memory = memory
        self._iteration_done = iteration_done
        self._lock = trio.Lock()

    async def save(self, min_zxid: int, *, ends_segment: bool = False) -> int:
        """Save the state once it has reached `min_zxid`, and return its zxid. Raises `SaveFailed`, or
        `StorageFailed` if the log has failed.

        With `ends_segment`, the snapshot lies between two segments, as a child's does.
        """
        replica = self._replica
        async with self._lock:
            if ends_segment:
                await self._reach_end_of_segment()
            await self._wait_until(lambda: replica.machine.zxid >= min_zxid, "the log is not applied")
            await wait_until_consistent(replica)
            async with self._memory.freeze(replica.machine) as frozen:
                # Recovery would discard a log that ends before the snapshot.
                history = replica.peer.history
                await self._wait_until(lambda: history.durable >= frozen.zxid, "the log is not durable")
                self._disk.sync_deferred()
                try:
                    await self._write(frozen)
                except Exception as error:  # The server must continue, because it may have the only copy.
                    raise SaveFailed(str(error) or type(error).__name__) from error
            return frozen.zxid

    async def _reach_end_of_segment(self) -> None:
        """End the segment after its latest entry, and return when exactly that entry has been applied. If it
        is not committed, as without a quorum, any other state will do."""
        replica = self._replica
        end = replica.log_rolling.end_segment()
        self._disk.end_segment()
        with replica.pause_at(end), suppress(SaveFailed):
            await self._wait_until(lambda: replica.machine.zxid >= end, "the log is not applied")

    async def _wait_until(self, condition: Callable[[], bool], failure: str) -> None:
        """This has no checkpoint if `condition` is true. Writes that wait for the snapshot pass meanwhile."""
        free_space = self._disk.free_space
        with trio.move_on_after(WAIT_SECONDS), free_space.unblocked() if free_space else nullcontext():
            while not condition():
                await self._iteration_done.park()
            return
        raise SaveFailed(f"timed out: {failure}")

    async def _write(self, frozen: FrozenState) -> None:
        check_directories = self._disk.directories.check
        require_spare_descriptors()
        await in_thread(check_directories)
        writer = await in_thread(SnapshotWriter, self._directory, frozen.zxid)
        try:
            slices = TimeSlices(frozen.steps())
            while chunks := await slices.receive():
                await in_thread(writer.write, chunks)
                chunks.clear()  # before the next ones are encoded
            await in_thread(check_directories)
            await in_thread(writer.finish, frozen.digest)
        finally:
            with trio.CancelScope(shield=True):
                await in_thread(writer.discard)
