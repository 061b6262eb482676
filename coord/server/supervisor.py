"""Runs the server, and restarts it in the same process after a disk failure.

After a failed write, the contents of the disk are unknown, so the server stops and closes all its
connections. The other members have the data and continue without it. The supervisor periodically tries to
write and sync a file in both dataDir and dataLogDir. Once that succeeds, it starts a new server, which
recovers from the disk as a new process would. A member also waits for a log volume that is not mounted.

The server is restarted without that test if it raises `RestartRequired`, for example because its disk was
restored from a backup, or if it finds corrupt data that other members can replace. If that does not help,
further restarts use a backoff. The restart that loads the leader's snapshot (`SnapshotSaved`) has none,
because the member would fall behind again meanwhile.

Any other error ends the process, as does a storage error that needs an operator: no other member votes, the
directories are misconfigured, or startup could not repair the damage.
"""

from __future__ import annotations

import logging
import os
from collections.abc import Callable, Iterator
from dataclasses import replace
from enum import Enum, auto
from itertools import repeat
from pathlib import Path
from typing import Final

import trio

from coord.config import Config
from coord.internal.logs import fields
from coord.internal.tasks import leaf_exceptions
from coord.replica.log_throttle import NEVER, LogThrottle
from coord.server.backoff import Backoff
from coord.server.disk.free_space import free_bytes, reclaim_space
from coord.server.disk.received_chunks import SnapshotSaved
from coord.server.environment import Environment
from coord.server.garbage_collector import collect_everything, tuned_collector
from coord.server.server import Server, ServerHooks
from coord.server.startup.log_volume import LogVolumeWaiter
from coord.server.startup.saved_membership import NewerMembership
from coord.server.threads import in_thread
from coord.storage.files import (
    SYNC_CHUNK_BYTES,
    TEMPORARY_SUFFIX,
    RestartRequired,
    StorageDamaged,
    StorageFailed,
    delete_files,
    make_directory,
    replace_durably,
    wrap_os_errors,
)
from coord.storage.metadata_files import COORD_DIR
from coord.zab.peer import Peer

log = logging.getLogger("coord.server")

_DISK_FAILED_MESSAGE: Final = "the disk has failed: this member is offline until the disk works again"

SHORTEST_PAUSE_SECONDS: Final = 2.0
LONGEST_PAUSE_SECONDS: Final = 60.0
STEADY_SECONDS: Final = 300.0
"""The backoff is reset after a server has run for this long."""

PROBE_BYTES: Final = 16 * 1024 * 1024
"""The size of the test file. A disk with space for only a few records would be full again at once."""

_CONFIGURATION_ERRORS: Final = (PermissionError, FileExistsError, NotADirectoryError, IsADirectoryError)
"""The errors that indicate a wrong configuration, not a failing disk."""


class _Ending(Enum):
    """Why a server has stopped."""

    DISK_FAILED = auto()
    SNAPSHOT_SAVED = auto()
    OTHER = auto()


class Supervisor:
    """Runs successive `Server` instances for the same member."""

    def __init__(
        self,
        config: Config,
        environment: Environment | None = None,
        backoff: Backoff | None = None,
        hooks: Callable[[], ServerHooks] = ServerHooks,
    ) -> None:
        """Each server gets `environment` and a new result of `hooks`. `backoff` spaces out the restarts."""
        self.config = config
        self._environment = environment
        self._make_hooks = hooks
        self._backoff = backoff or Backoff(SHORTEST_PAUSE_SECONDS, LONGEST_PAUSE_SECONDS)
        self._has_other_voters = config.has_other_voters  # according to zoo.cfg, until the log is read
        self._has_served = False
        self._log_volume = LogVolumeWaiter()
        self._server: Server | None = None

    @property
    def server(self) -> Server | None:
        return self._server

    def why_no_server(self) -> str:
        """Return why the server is deliberately not running, or "" if it runs or is about to."""
        return self._log_volume.reason

    async def drain(self) -> None:
        """Call `Server.drain` if a server is running."""
        if self._server is not None:
            await self._server.drain()

    async def run(self) -> None:
        """Serve until cancelled. Raises the errors that need an operator."""
        steady = True
        while True:
            if self.config.is_ensemble:
                await self._log_volume.wait(self.config)
            began = trio.current_time()
            ending = await self._serve()
            collect_everything()  # the old state is large, and the new one needs the memory
            if trio.current_time() - began > STEADY_SECONDS:
                steady = True
                self._backoff.reset()
            if ending is _Ending.SNAPSHOT_SAVED:
                continue
            if ending is _Ending.DISK_FAILED:
                await self._wait_for_disk()
            elif not steady:  # the previous restart did not help
                await self._backoff.pause()
            steady = False

    async def _serve(self) -> _Ending:
        """Run a server until it stops in a way that a restart can fix."""
        ending = _Ending.OTHER
        self._server = server = Server(self.config, self._environment, self._make_hooks(), is_supervised=True)
        peer: Peer | None = None
        try:
            with tuned_collector() as loaded:
                async with trio.open_nursery() as nursery:
                    await nursery.start(server.run)
                    self._has_served, peer = True, server.replica.peer
                    loaded()
                    server.hooks.allow_fork()
                    if server.scrubber is not None:
                        nursery.start_soon(server.scrubber.run)
        except* (RestartRequired, StorageDamaged, StorageFailed) as group:
            if peer is not None:
                self._has_other_voters = bool(peer.quorum.voters - {peer.my_id})
            reasons = leaf_exceptions(group)
            if not all(self._restart_can_fix(reason, started=peer is not None) for reason in reasons):
                raise
            if any(isinstance(reason, StorageFailed) for reason in reasons):
                ending = _Ending.DISK_FAILED
            elif all(isinstance(reason, SnapshotSaved) for reason in reasons):
                ending = _Ending.SNAPSHOT_SAVED
            for reason in reasons:
                if isinstance(reason, NewerMembership):
                    self.config = replace(self.config, kept_members=reason.members)
            message = _DISK_FAILED_MESSAGE if ending is _Ending.DISK_FAILED else "this member is restarting"
            level = logging.INFO if ending is _Ending.SNAPSHOT_SAVED else logging.ERROR
            for reason in reasons:  # log only text: the exception would keep the old server in memory
                log.log(level, message, extra=fields(reason=str(reason)))
        finally:
            self._server = None
        if server.has_recovered:
            server.release_state()
        return ending

    def _restart_can_fix(self, reason: BaseException, *, started: bool) -> bool:
        """Whether a restart, now or later, can fix the error. `started` is False for a startup error."""
        if isinstance(reason, StorageFailed):
            return self._has_other_voters and not isinstance(reason.__cause__, _CONFIGURATION_ERRORS)
        # Startup already tries to repair a damaged disk. If that has failed, it would fail again.
        return isinstance(reason, RestartRequired) or (started and self._has_other_voters)

    async def _wait_for_disk(self) -> None:
        throttle = LogThrottle(NEVER)
        while True:
            await self._backoff.pause()
            # Abandon the thread on cancellation, so that SIGTERM ends the process even if the disk hangs.
            failure = await in_thread(self._try_disk, abandon_on_cancel=True)
            if failure is None:
                break
            if throttle.is_due(str(failure)):
                log.info("the disk is still failing", extra=fields(reason=str(failure)))
        log.info("the disk works again: this member is rejoining")

    def _try_disk(self) -> StorageFailed | None:
        needed = PROBE_BYTES
        try:
            for directory in self._directories():
                # If the directory existed before and is missing now, its disk is not mounted.
                if not self._has_served:
                    make_directory(directory)
            if self._has_served and self._reclaim_space() > PROBE_BYTES:
                needed = SYNC_CHUNK_BYTES  # the new server begins with a snapshot, which replaces the log
            for directory in self._directories():
                probe_disk(directory, needed)
        except StorageFailed as failure:
            return failure
        return None

    def _reclaim_space(self) -> int:
        """On a full disk, delete unneeded files and return the log's remaining size. Otherwise return 0."""
        coord_dir, *others = self._directories()
        coord_log_dir = others[0] if others else coord_dir
        with wrap_os_errors(coord_log_dir):  # the directory is missing while its disk is not mounted
            if free_bytes(coord_log_dir) >= PROBE_BYTES:
                return 0
        try:
            return reclaim_space(coord_dir, coord_log_dir, purge_log=self.config.archive_dir is None)
        except StorageDamaged:  # the next start decides what to do
            return 0

    def _directories(self) -> Iterator[Path]:
        config = self.config
        for directory in dict.fromkeys((config.data_dir, config.log_dir)):
            if directory is not None:
                yield directory / COORD_DIR


def probe_disk(directory: Path, size: int = PROBE_BYTES) -> None:
    """Write, sync and delete a file of this size. Raises `StorageFailed`."""
    probe = directory / f"trial{TEMPORARY_SUFFIX}"
    piece = os.urandom(SYNC_CHUNK_BYTES)  # a file of zeros might take no space
    replace_durably(probe, repeat(piece, size // SYNC_CHUNK_BYTES))
    delete_files([probe])
