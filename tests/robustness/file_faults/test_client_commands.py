"""``coord backup``, ``coord export`` and ``coord import`` may fail or be killed at any operation on their
local file. They never leave a partial file under its name, and never blame the connection."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from coord.operating.commands import restore
from tests.robustness.file_faults.children import Program, linux_only
from tests.robustness.file_faults.commands import Scenario, coord, require_success
from tests.robustness.file_faults.hosts import Host, znodes_of
from tests.robustness.file_faults.servers import Server, configure_server
from tests.robustness.file_faults.sweep import find_sites, plan_faults, sweep, tiers
from tests.support.rawclient import RawClient

pytestmark = linux_only

EARLIER_CONTENTS = b"an earlier file"


def client_command(server: Server, *arguments: str | Path) -> Program:
    return coord("--server", f"127.0.0.1:{server.port}", "--timeout", "120", *arguments)


class Download(Scenario):
    """A command that replaces `file` with one that contains the data of all znodes."""

    def __init__(self, host: Host, server: Server, *arguments: str) -> None:
        self._expected = server.acknowledged
        self._file = host.root / "output"
        self._file.write_bytes(EARLIER_CONTENTS)
        super().__init__(host, client_command(server, *arguments, self._file))

    def check_interrupted(self) -> None:
        if self._file.read_bytes() != EARLIER_CONTENTS:
            self.check_complete()


class Backup(Download):
    def __init__(self, host: Host, server: Server) -> None:
        super().__init__(host, server, "backup", "--force")

    def check_complete(self) -> None:
        saved = znodes_of(restore.load(self._file, None)[0])
        assert saved == self._expected, f"expected {self._expected}, but the backup has {saved}"


class Export(Download):
    def __init__(self, host: Host, server: Server) -> None:
        super().__init__(host, server, "export", "/", "--output")

    def check_complete(self) -> None:
        exported = self._file.read_bytes()
        missing = [path for path, data in self._expected.items() if data not in exported]
        assert not missing, f"expected all znodes, but the export lacks {missing}"


class Import(Scenario):
    """The command recreates the server's znodes after they were deleted."""

    def __init__(self, host: Host, server: Server) -> None:
        self._server = server
        file = host.root / "input"
        require_success(client_command(server, "export", "/", "--output", file))
        super().__init__(host, client_command(server, "import", file, "/", "--on-conflict", "skip"), [file])

    def reset(self) -> None:
        super().reset()
        with RawClient.open(self._server.port) as zk:
            for path in self._server.acknowledged:
                zk.delete(path)

    def check_interrupted(self) -> None:
        """An import is not atomic, so any of the znodes may exist."""

    def check_complete(self) -> None:
        missing = self._server.find_missing(self._server.acknowledged)
        assert not missing, f"expected all znodes, but the server lacks {missing}"


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Server]:
    host = Host(tmp_path / "server")
    configure_server(host)
    with Server(host) as server:
        server.write_until(lambda: len(server.acknowledged) >= 3)
        assert server.status is None, server.stderr
        yield server


@tiers(sample_size=3)
@pytest.mark.parametrize("prepare", [Backup, Export, Import])
def test_a_command_can_be_repeated_after_a_fault(
    prepare: Callable[[Host, Server], Scenario], server: Server, sample_size: int | None, tmp_path: Path
) -> None:
    scenario = prepare(Host(tmp_path / "client"), server)
    sites = find_sites(scenario.trial, tmp_path / "trace")
    sweep(scenario.trial, plan_faults(sites, sample_size))
