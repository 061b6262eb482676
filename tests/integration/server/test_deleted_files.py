"""An operator deletes log segments of a running server."""

from __future__ import annotations

from pathlib import Path

import pytest

from coord.storage import snapshots
from coord.storage.segments import segment_path, segment_paths
from tests.support.rawclient import RawClient
from tests.support.servers import Implementation, ServerProcess
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow


@pytest.fixture
def server(tmp_path: Path):
    with ServerProcess(tmp_path, {"snapCount": "20"}, implementation=Implementation.COORD) as running:
        yield running


def write_until(server: ServerProcess, zk: RawClient, condition) -> None:
    def write_and_check() -> bool:
        assert not server.has_ended, server.tail()
        assert zk.set("/", b"x").err == 0
        return condition()

    wait_until(write_and_check, server.tail)


def test_the_server_survives_the_purge_of_a_segment_that_is_already_gone(server: ServerProcess) -> None:
    with RawClient.open(server.port) as zk:
        # The second snapshot makes the segment after the first one obsolete.
        write_until(server, zk, lambda: server.log.read_text().count("snapshot written") >= 2)
        directory = server.directory / "data/coord"
        first_snapshot = snapshots.all_valid(directory / "snapshots")[-1]
        obsolete = segment_path(directory / "log", first_snapshot.zxid + 1)
        obsolete.unlink()
        write_until(server, zk, lambda: f"purged file={obsolete.name}" in server.log.read_text())
    assert server.stop() == 0
    assert "ERROR" not in server.log.read_text()


def test_a_missing_segment_that_no_snapshot_covers_is_reported(server: ServerProcess) -> None:
    with RawClient.open(server.port) as zk:
        needed = segment_paths(server.directory / "data/coord/log")[-1]
        needed.unlink()
        write_until(server, zk, lambda: f"the snapshot failed: {needed}" in server.log.read_text())
