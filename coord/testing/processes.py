"""Runs an ensemble of server processes in a temporary directory, for tests that kill processes.

`embedded_ensemble` runs inside the test's process instead, starts faster and can inject more faults.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import trio

from coord.internal.api.values import Duration, seconds_of
from coord.internal.system.files import temporary_directory
from coord.operating.commands.ensemble import (
    LocalMember,
    Status,
    connect_string,
    prepare,
    start_process,
    status_of,
    stop_process,
)

ENSEMBLE_START_SECONDS = 60.0
POLL_SECONDS = 0.05


class LocalServer:
    """One member of a `LocalEnsemble`, which is a process while it runs."""

    def __init__(self, member: LocalMember) -> None:
        self.id = member.my_id
        """The member's id."""
        self.port = member.client_port
        """The port for clients."""
        self._member = member
        self._process: trio.Process | None = None

    @property
    def alive(self) -> bool:
        """Whether the server's process is running."""
        return self._process is not None and self._process.returncode is None

    async def start(self) -> None:
        """Start the server, or restart it with the same ports and data. Returns before it is ready."""
        assert not self.alive, "the server is already running"
        self._process = await start_process(self._member)

    async def kill(self) -> None:
        """Kill the process as SIGKILL does, and wait until it has exited."""
        if self._process is not None:
            self._process.kill()
            await stop_process(self._process)

    async def stop(self) -> None:
        """Stop the server cleanly."""
        if self._process is not None:
            await stop_process(self._process)

    async def status(self) -> Status:
        """Return the server's mode and zxid, as reported by the four-letter word srvr."""
        return await status_of(self.port) if self.alive else Status("silent")

    def last_words(self) -> str:
        """Return the last line of the server's log."""
        lines = self._member.log_file.read_text(errors="replace").splitlines()
        return lines[-1] if lines else "no log"


class LocalEnsemble:
    """An ensemble of processes. `servers` are sorted by their ids, which start at 1."""

    def __init__(self, members: list[LocalMember]) -> None:
        self.servers = [LocalServer(member) for member in members]
        """The servers, sorted by their ids."""
        self.connect_string = connect_string(members)
        """The address for clients: host and port of each server."""

    async def start(self) -> None:
        """Start all servers; returns when one leads and the others follow."""
        for server in self.servers:
            await server.start()
        while True:
            modes = sorted([(await server.status()).mode for server in self.servers])
            if modes == ["follower"] * (len(modes) - 1) + ["leader"] or modes == ["standalone"]:
                return
            for server in self.servers:
                if not server.alive:
                    raise OSError(f"server {server.id} has exited: {server.last_words()}")
            await trio.sleep(POLL_SECONDS)


@asynccontextmanager
async def local_ensemble(
    size: int = 3, *, tick_time: Duration = 0.5, port: int = 0
) -> AsyncIterator[LocalEnsemble]:
    """Run an ensemble of processes on this machine. It is ready when the block begins, and its processes and
    data are removed when the block ends.

    `tick_time` is in seconds. Session timeouts are 2 to 20 ticks, and a silent leader is detected after half
    a tick. `port` is the client port of the first server, and the others get the following ports; with 0,
    free ports are chosen. Raises `OSError` if a port is taken or a server does not start, and
    `trio.TooSlowError` if no leader is elected in time.
    """
    with temporary_directory("coord-") as directory:
        tick_time_ms = max(1, round(seconds_of(tick_time) * 1000))
        ensemble = LocalEnsemble(prepare(Path(directory), size, tick_time_ms=tick_time_ms, client_port=port))
        try:
            with trio.fail_after(ENSEMBLE_START_SECONDS):
                await ensemble.start()
            yield ensemble
        finally:
            with trio.CancelScope(shield=True):
                async with trio.open_nursery() as nursery:
                    for server in ensemble.servers:
                        nursery.start_soon(server.kill)
