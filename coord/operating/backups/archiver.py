"""Keeps the archive of the transaction log (`archiveDir`) up to date. A child process copies the files.

A failure of the archive never stops the server. It is logged once, and so is the recovery. Segments that are
not archived yet are protected from purging, unless they are larger than the free disk space or than
`BACKLOG_BYTES_MAX`.
"""

from __future__ import annotations

import logging
import shutil
import socket
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import trio

from coord.config import Config
from coord.internal.logs import fields
from coord.operating.backups.archive_history import History, deployment_addresses
from coord.replica.replica import Replica
from coord.server.disk import background_process
from coord.server.disk.writer import Disk
from coord.server.threads import in_thread
from coord.storage.files import total_size
from coord.storage.segments import Segment

log = logging.getLogger("coord.storage")

POLL_SECONDS: Final = 30.0
"""The interval between checks for newly closed segments."""
CATCH_UP_SECONDS: Final = 30.0
"""How long a snapshot waits for the archive, which may hang."""
SLOW_SECONDS: Final = 120.0
"""After this time, an archive that is still being written is reported as slow."""
BACKLOG_BYTES_MAX: Final = 16 * 1024 * 1024 * 1024
"""The maximum size of the segments that are retained only because they are not archived yet."""


class Archiver:
    def __init__(
        self, directory: Path, config: Config, replica: Replica, disk: Disk, snapshots: Path
    ) -> None:
        """`directory` is the archive, and `snapshots` is the server's own snapshot directory."""
        self._directory = directory
        self._member = str(config.my_id)
        self._addresses = deployment_addresses(config)
        self._other_histories: list[str] = []  # Their subdirectories, as last reported.
        self._log_dir = config.log_dir
        self._replica = replica
        self._disk = disk
        self._snapshots = snapshots
        self._archived_zxid = 0
        self._has_logged_failure = False
        self._has_gap = False  # Whether the purge of an unarchived segment has been reported.
        self._update_requested = trio.Event()
        self._next_update_done = trio.Event()

    @property
    def is_failing(self) -> bool:
        """Whether the archive has failed, and has not caught up since."""
        return self._has_logged_failure

    async def run(self) -> None:
        while True:
            done = self._next_update_done
            self._next_update_done = trio.Event()
            self._update_requested = trio.Event()
            await self.update()
            done.set()
            with trio.move_on_after(POLL_SECONDS):
                await self._update_requested.wait()

    async def catch_up(self, zxid: int) -> bool:
        """Begin an update soon, and wait for it. Return whether the log is archived up to `zxid`."""
        self._update_requested.set()
        with trio.move_on_after(CATCH_UP_SECONDS):
            await self._next_update_done.wait()
        return self._archived_zxid >= zxid

    async def update(self) -> None:
        """Archive the closed log segments that are fully committed. A leader may still truncate others."""
        machine = self._replica.machine
        committed = [
            segment for segment in await self._disk.closed_segments() if segment.last_zxid <= machine.zxid
        ]
        if not machine.ensemble or not committed or committed[-1].last_zxid <= self._archived_zxid:
            return
        history = History(self._addresses, self._replica.peer.status().lineage, socket.gethostname())
        request = {
            # `machine.ensemble` is the ensemble's id.
            "archive": str(self._directory / machine.ensemble / self._member),
            "history": str(history),
            "snapshots": str(self._snapshots),
            "segments": [str(segment.path) for segment in committed],
            "reached": self._archived_zxid,
        }
        if reason := await self._write(request):
            self._report(reason)
            return
        self._archived_zxid = committed[-1].last_zxid
        if self._has_logged_failure:
            self._has_logged_failure = self._has_gap = False
            log.info("the archive has caught up", extra=fields(upto=f"0x{self._archived_zxid:x}"))

    async def _write(self, request: Mapping[str, object]) -> str:
        """Run the child process. Return why it failed, or "" if it succeeded."""
        reason = ""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._report_slowness)
            try:
                reply = await background_process.run_module("coord.operating.backups.archive_files", request)
                self._report_other_histories(reply["directory"], reply["others"])
            except background_process.ProcessFailed as failure:
                reason = str(failure)
            nursery.cancel_scope.cancel(reason="the child process has exited")
        return reason

    def _report_other_histories(self, own: str, others: list[str]) -> None:
        if others and others != self._other_histories:
            log.warning(
                "the archive also has another history of this member",
                extra=fields(
                    own=own,
                    others=",".join(others),
                    next_step="give each copy of the ensemble its own archiveDir, and move the others away",
                ),
            )
        self._other_histories = others

    async def _report_slowness(self) -> None:
        await trio.sleep(SLOW_SECONDS)
        self._report("the archive is slow or unresponsive")

    def _report(self, reason: str) -> None:
        if not self._has_logged_failure:
            self._has_logged_failure = True
            log.error("cannot write the archive; the server keeps running", extra=fields(reason=reason))

    async def purgeable_zxid(self, upto_zxid: int) -> int:
        """Return the zxid up to which the log may be purged. `upto_zxid` is the server's own limit."""
        backlog = [
            segment
            for segment in await self._disk.closed_segments()
            if segment.last_zxid > self._archived_zxid
        ]
        if await in_thread(self._can_retain, backlog):
            return min(upto_zxid, self._archived_zxid)
        if not self._has_gap:
            self._has_logged_failure = self._has_gap = True
            log.error(
                "the archive will have a gap in its log", extra=fields(after=f"0x{self._archived_zxid:x}")
            )
        return upto_zxid

    def _can_retain(self, backlog: list[Segment]) -> bool:
        assert self._log_dir is not None
        try:
            size = total_size(segment.path for segment in backlog)
            return size < min(BACKLOG_BYTES_MAX, shutil.disk_usage(self._log_dir).free)
        except OSError:  # The next snapshot checks again.
            return True
