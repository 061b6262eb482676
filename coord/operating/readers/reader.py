"""The main module of a read replica: a child process of a server that serves clients on the server's port.

It is a non-voting member that keeps its data in memory. The parent server sends it the settings and the id of
each new leader on standard input (see `processes`). It opens the port only after it has synchronized with the
leader, so earlier clients go to the other processes. If it has served and then has no leader for
`LEADERLESS_SECONDS` while the parent has one, it exits and is restarted.
"""

from __future__ import annotations

import logging
import os
import pickle
import sys
from collections import deque
from collections.abc import AsyncIterator, Callable
from functools import partial
from typing import Final

import trio

from coord.config import Config
from coord.internal.logs import log_to_stderr, set_up
from coord.internal.system.resources import allow_open_files
from coord.operating.commands.serve import EXIT_FAILED, run, serve
from coord.operating.hooks import OperatorHooks, view_of
from coord.operating.readers.processes import POLL_SECONDS, Announcement
from coord.server.disk.background_process import CODE_CHANGED
from coord.server.disk.code_version import code_hash
from coord.server.disk.writer import MemoryDisk
from coord.server.environment import Environment
from coord.server.supervisor import Supervisor
from coord.server.threads import in_thread
from coord.state.machine import Machine
from coord.storage.log import MemoryLog
from coord.zab.interfaces import WriteBatch

log = logging.getLogger("coord.server")

LEADERLESS_SECONDS: Final = 10.0


class NoDisk(MemoryDisk):
    """Storage that persists nothing, because the leader sends a new read replica the whole state. Snapshots
    are restored in a thread, so that the replica can keep answering the leader."""

    def __init__(self) -> None:
        super().__init__(MemoryLog())
        self._queue: deque[WriteBatch] = deque()
        self._wake = trio.Event()

    def begin(self, batch: WriteBatch, *, roll: bool) -> bool:
        if batch.install is None and not self._queue:
            return True
        self.busy = True
        self._queue.append(batch)
        self._wake.set()
        return False

    async def run(self, persisted: Callable[[int], None]) -> None:
        while True:
            await self._wake.wait()
            self._wake = trio.Event()
            while self._queue:
                persisted(await self._complete_next())

    async def _complete_next(self) -> int:
        """Return only the batch's ticket, so that `run` does not keep the chunks of a snapshot alive."""
        batch = self._queue[0]
        if batch.install is not None:
            batch.restored = await in_thread(Machine.restore, batch.install.chunks)
        self._queue.popleft()
        self.busy = bool(self._queue)
        return batch.ticket


async def serve_read_replica(config: Config, signals: AsyncIterator[int]) -> None:
    """Serve until a signal arrives or the parent server exits."""
    supervisor = Supervisor(config, Environment(memory_disk=NoDisk()), hooks=OperatorHooks)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(_follow, supervisor, nursery.cancel_scope)
        await serve(supervisor, signals)
        nursery.cancel_scope.cancel()


async def _follow(supervisor: Supervisor, scope: trio.CancelScope) -> None:
    """Follow each leader that the parent server announces. Cancel `scope` when this process must exit."""
    announcement = Announcement()
    partial_line = b""
    has_served = False
    healthy_at = trio.current_time()
    async with trio.lowlevel.FdStream(os.dup(0)) as stdin:
        while True:
            is_announced = False
            with trio.move_on_after(POLL_SECONDS):
                received = await stdin.receive_some()
                if not received:
                    break
                *lines, partial_line = (partial_line + received).split(b"\n")
                if lines:
                    announcement = Announcement.decode(lines[-1])
                    is_announced = True
            server = supervisor.server
            if server is None or (view := view_of(server)) is None:  # the server is still starting
                continue
            view.memory.other_pids = announcement.other_pids
            leader = announcement.leader
            peer = server.replica.peer
            # A new announcement overrides an attempt to join the old leader, which may have just died.
            if leader and (
                peer.leader is None or (is_announced and peer.leader != leader and not peer.has_live_leader)
            ):
                server.begin_iteration()
                if peer.leader is not None:
                    peer.step_down()
                    server.run_iteration()
                peer.follow(leader)
                server.run_iteration()
            has_served = has_served or server.replica.serving
            if server.replica.serving or not leader or not has_served:
                healthy_at = trio.current_time()
            elif trio.current_time() - healthy_at > LEADERLESS_SECONDS:
                log.warning(
                    "this read replica is exiting because it has lost the leader while its server has not"
                )
                scope.cancel()
                return
    log.info("this read replica is exiting because its server has exited")
    scope.cancel()


def _receive_settings() -> Config | None:
    """Read the settings from standard input, and set up logging. Return None if the parent server runs a
    different version of the code."""
    code, settings = pickle.loads(_read(int.from_bytes(_read(4), "big")))
    if code != code_hash():
        return None
    config, number, formatter, level = pickle.loads(settings)
    log_to_stderr(formatter or logging.Formatter(), level, reader=number)
    assert isinstance(config, Config)
    return config


def _read(count: int) -> bytes:
    """Read exactly `count` bytes from standard input, without buffering. Raises `EOFError`."""
    data = b""
    while len(data) < count:
        chunk = os.read(0, count - len(data))
        if not chunk:
            raise EOFError("the server has exited")
        data += chunk
    return data


def main() -> int:
    try:
        config = _receive_settings()
    except EOFError:
        return EXIT_FAILED
    if config is None:
        set_up()  # so that a blocked pipe cannot prevent the exit
        print(CODE_CHANGED, file=sys.stderr)
        return EXIT_FAILED
    allow_open_files()
    return run(partial(serve_read_replica, config))


if __name__ == "__main__":
    sys.exit(main())
