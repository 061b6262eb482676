"""Servers that run `coord serve` with only directories, addresses and members in their zoo.cfg."""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from tests.support.ensemble.processes import EnsembleProcesses
from tests.support.ensemble.snapshot_history import ALL_LINES, WRITTEN
from tests.support.servers import Implementation, ServerProcess

REQUIRED_KEYS: Final = ("dataDir", "clientPort", "clientPortAddress")
PROBLEM: Final = re.compile(r" (ERROR|CRITICAL) |Traceback|differs|digest|fingerprint|checksum")
"""Matches an error, and also a warning that two states differ."""


def default_server(directory: Path) -> ServerProcess:
    """Return a server that has not started yet. Its zoo.cfg already exists, for `coord restore`."""
    server = ServerProcess(directory, implementation=Implementation.COORD, forked=False)
    server.config = {key: server.config[key] for key in REQUIRED_KEYS}
    (directory / "zoo.cfg").write_text("".join(f"{key}={value}\n" for key, value in server.config.items()))
    return server


class DefaultEnsemble(EnsembleProcesses):
    """Three members without the settings and the faulty disks of the other tests."""

    def _create_member(self, member: int, config: Mapping[str, str]) -> ServerProcess:
        return default_server(self.directory / str(member))

    def snapshot_counts(self) -> dict[int, int]:
        """Return how many snapshots each member has written. One that a leader has sent does not count."""
        return {member: len(WRITTEN.findall(self.log(member, ALL_LINES))) for member in self.ids}

    def check_health(self) -> None:
        for server in self._servers.values():
            check_server(server)

    async def restart(self, member: int) -> None:
        status = await self.stop(member)
        assert status == 0, f"expected member {member} to exit with 0, but got {status}:\n{self.log(member)}"
        self.spawn(member)
        await self.until_all_serve()


def check_server(server: ServerProcess) -> None:
    """Fail if the server has logged a problem, or has stopped by itself."""
    problems = [line for line in server.tail(ALL_LINES).splitlines() if PROBLEM.search(line)]
    assert not problems, f"{server.log} reports a problem: {problems[0]}"
    assert not server.has_ended, f"the server has stopped by itself. {server.log} ends with:\n{server.tail()}"
