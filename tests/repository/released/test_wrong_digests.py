"""Up to 0.16.0, a burst of deletions could give the tree a wrong checksum. Such data and servers recover.

The stored data comes from `stored_data`, and the old servers come from the git history.
"""

from __future__ import annotations

import subprocess
import sys
import time
from contextlib import ExitStack, suppress
from itertools import count

import pytest

from coord.blocking import CoordError, connect
from coord.storage import backup_file, snapshots
from coord.storage.backup_file import BackupHeader
from tests.repository.released import stored_data
from tests.repository.released.sources import RECORDS, ROOT, released_source
from tests.repository.released.stored_data import ORDERS_DELETED, standalone, standalone_config
from tests.repository.released.versioned_servers import ensemble_of, leader_of
from tests.support.archives import unpack
from tests.support.servers import HOST, ServerProcess, free_port
from tests.support.waiting import WAIT_SECONDS, wait_until

pytestmark = pytest.mark.slow

FAULTY_RELEASE = "b250d69b"
SNAPSHOTS = "data/coord/snapshots/snapshot.*"
SNAP_COUNT = 100
WARNING = "has a wrong checksum"


@pytest.fixture
def sample(tmp_path):
    """A directory with `data`, `archive`, and a `backup` with the chunks of the newest snapshot."""
    directory = unpack(RECORDS / f"{FAULTY_RELEASE}.tar.xz", tmp_path) / "deleted"
    zxid, _, chunks = snapshots.load(max(directory.glob(SNAPSHOTS)))
    header = BackupHeader(zxid, 0, 0, "", "0.16.0")
    (directory / "backup").write_bytes(b"".join(backup_file.encode(header, chunks)))
    return directory


def run(*arguments):
    command = [sys.executable, "-m", "coord", *map(str, arguments)]
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=WAIT_SECONDS)


def assert_warns(*arguments):
    result = run(*arguments)
    assert result.returncode == 0, result.stderr
    assert WARNING in result.stderr


def assert_has_the_orders(zk):
    assert zk.get("/orders")[0] == b"closed"
    assert len(zk.children("/orders")) == ORDERS_DELETED
    assert zk.count_descendants("/orders") == ORDERS_DELETED


def fill_segment(server):
    with connect(server.hosts) as zk:
        for _ in range(SNAP_COUNT):
            zk.set("/", b"")


def test_a_server_starts_and_replaces_the_snapshot(sample):
    with ServerProcess(sample, {"snapCount": str(SNAP_COUNT)}) as server, connect(server.hosts) as zk:
        assert WARNING in server.log.read_text()
        assert_has_the_orders(zk)
        fill_segment(server)
        server.wait_for_log("snapshot written")
    result = run("inspect", sample / "data")
    assert (result.returncode, result.stderr) == (0, "")


def test_a_read_replica_loads_the_snapshot(sample):
    config = {"readers": "1", "server.1": f"{HOST}:{free_port()}:{free_port()}"}
    with ServerProcess(sample, config, forked=False) as server:
        server.wait_for_log("serving clients reader=1")
        assert server.log.read_text().count(WARNING) == 2


@pytest.mark.parametrize("pattern", ["data", "archive", SNAPSHOTS, "backup"])
def test_it_is_inspected_and_restored(sample, pattern):
    source = max(sample.glob(pattern))
    assert_warns("inspect", source)
    restored = sample / "restored"
    assert_warns("restore", source, standalone_config(restored, free_port()))
    with standalone(restored, free_port()) as zk:
        assert_has_the_orders(zk)


def test_it_is_salvaged(sample):
    assert_warns("salvage", "--write", standalone_config(sample / "data", free_port()))
    with standalone(sample / "data", free_port()) as zk:
        assert_has_the_orders(zk)


@pytest.mark.parametrize("pattern", [SNAPSHOTS, "backup"])
def test_a_flipped_bit_is_still_refused(sample, pattern):
    source = max(sample.glob(pattern))
    damaged = bytearray(source.read_bytes())
    damaged[len(damaged) // 2] ^= 1
    source.write_bytes(damaged)
    result = run("restore", source, standalone_config(sample / "restored", free_port()))
    assert result.returncode == 1
    assert "is damaged" in result.stderr


def corrupt_checksum(server, backup):
    """Delete in bursts until a backup has a wrong digest. A burst fails if a second ends within it."""
    tops = (f"/orders-{number}" for number in count())

    def is_wrong_after_a_burst():
        top = next(tops)
        with connect(server.hosts, timeout=60) as zk:
            stored_data.create_orders_with_states(zk, top)
            # The next second empties a running server's backlog. A replay keeps this write in its own.
            written_s = zk.set("/", b"").mtime // 1000
            wait_until(lambda: time.time() > written_s + 1)
            stored_data.delete_states(zk, top)
        result = run("--server", server.hosts, "backup", backup)
        assert result.returncode == 0, result.stderr
        return WARNING in result.stderr

    wait_until(is_wrong_after_a_burst, "a wrong checksum")


def write_for_three_seconds(server):
    """The members compare their states whenever a write begins a new second."""
    with connect(server.hosts, timeout=60) as zk:
        seconds = set()
        while len(seconds) < 4:
            seconds.add(zk.set("/", b"").mtime // 1000)
            time.sleep(0.05)


@pytest.fixture
def old(tmp_path_factory):
    return released_source(FAULTY_RELEASE, tmp_path_factory.mktemp("release"))


def test_an_ensemble_that_has_stopped_starts_and_writes_its_snapshot(tmp_path, old):
    with ExitStack() as stack:
        servers = ensemble_of(stack, tmp_path, old, {"snapCount": str(SNAP_COUNT)})
        corrupt_checksum(servers[0], tmp_path / "backup")
        with suppress(CoordError):  # The members may stop before the last reply.
            fill_segment(servers[0])
        wait_until(lambda: sum(server.has_ended for server in servers) >= 2, "the loss of the quorum")
        for server in servers:
            server.kill()
            assert "snapshot written" not in server.log.read_text()
            server.launch(ROOT)
        for server in servers:
            server.wait_until_it_serves()
        fill_segment(servers[0])
        for server in servers:
            server.wait_for_log("snapshot written")


def test_no_member_stops_during_a_rolling_upgrade(tmp_path, old):
    with ExitStack() as stack:
        servers = ensemble_of(stack, tmp_path, old)
        first_leader = leader_of(servers)
        corrupt_checksum(first_leader, tmp_path / "backup")
        for follower in (server for server in servers if server is not first_leader):
            follower.restart_from(ROOT)
            write_for_three_seconds(follower)
        first_leader.restart_from(old)
        write_for_three_seconds(first_leader)
        leader_of(servers).wait_for_log("has another checksum than this leader")
        first_leader.restart_from(ROOT)
        write_for_three_seconds(first_leader)
        assert not any(server.has_ended for server in servers)
        assert not any("differs" in server.log.read_text() for server in servers)
