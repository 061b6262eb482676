"""The files of ``coord serve`` on Windows: snapshots, purges, the archive, kills and copies."""

from __future__ import annotations

import os
import shutil
from contextlib import nullcontext
from pathlib import Path

import pytest
import trio

import coord
from coord import blocking
from tests.support.archives import unpack
from tests.support.local_samples import assert_has_all_znodes, znodes
from tests.support.waiting import until, wait_until
from tests.windows import exports
from tests.windows.servers import SESSION_SECONDS, Server, coord_after, stop
from tests.windows.variables import EXPORT_DIRECTORY
from tests.windows.virus_scanner import scanning

SAMPLES = sorted((Path(__file__).parents[1] / "repository/released/records").glob("*.tar.xz"))
DATA = b"\r\n\x1a" * 50
RETAINED_SNAPSHOTS = 3
LONGEST_DIRECTORY = 180
"""With a dataDir or an archiveDir of this many characters, all paths stay within Windows' limit of 259."""

FAILING_DIRECTORY_FLUSH = """
import errno, os, stat
flush = os.fsync

def flush_only_files(fd):
    if stat.S_ISDIR(os.fstat(fd).st_mode):
        print("refused to flush a directory", flush=True)
        raise OSError(errno.EINVAL, "Invalid argument")
    flush(fd)

os.fsync = flush_only_files
"""


def names(directory, kind):
    """Return the names of the finished files of this kind, at any depth, from the oldest to the newest."""
    files = (name for _, _, found in os.walk(directory) for name in found)
    return sorted(name for name in files if name.startswith(f"{kind}.") and name.count(".") == 1)


def write_until(zk, condition, what):
    """Create znodes until the condition holds, and return their names."""
    created = []

    def write():
        created.append(zk.create("/written-", DATA, sequential=True)[1:])
        return condition()

    wait_until(write, what)
    return created


def write_until_purged(server):
    """Write until the first snapshot and the first log segment have been purged. Return the znodes' names."""
    with blocking.connect(server.address, timeout=SESSION_SECONDS) as zk:
        created = write_until(zk, lambda: names(server.data_dir, "snapshot"), "a snapshot")
        first = {names(server.data_dir, kind)[0] for kind in ("snapshot", "log")}

        def is_purged():
            return first.isdisjoint(names(server.data_dir, "snapshot") + names(server.data_dir, "log"))

        return created + write_until(zk, is_purged, f"the purge of {first}")


def check_restart(server, expected):
    process = server.start()
    with blocking.connect(server.address) as zk:
        assert set(expected) - set(zk.children("/")) == set()
        assert zk.get(f"/{expected[-1]}")[0] == DATA
    stop(process)


@pytest.mark.parametrize("has_scanner", [False, True], ids=["alone", "with-scanner"])
def test_snapshots_are_taken_archived_and_purged(start, tmp_path, has_scanner):
    archive = tmp_path / "archive"
    server = Server(start, tmp_path, "snapCount=20", f"archiveDir={archive.as_posix()}")
    with scanning(tmp_path) if has_scanner else nullcontext():
        process = server.start()
        created = write_until_purged(server)
        wait_until(lambda: names(archive, "snapshot"), "an archived snapshot")
        stop(process)
    assert len(names(server.data_dir, "snapshot")) >= RETAINED_SNAPSHOTS
    assert names(archive, "log")[0] < names(server.data_dir, "log")[0]
    assert " ERROR " not in process.output
    check_restart(server, created)


def test_all_names_fit_below_a_long_directory(start, tmp_path):
    directory = Path(str(tmp_path / "x").ljust(LONGEST_DIRECTORY - len("/data"), "x"))
    archive = directory / "arch"
    server = Server(start, directory, "snapCount=20", f"archiveDir={archive.as_posix()}", "audit.enable=true")
    process = server.start()
    created = write_until_purged(server)
    wait_until(lambda: names(archive, "snapshot"), "an archived snapshot")
    stop(process)
    assert " ERROR " not in process.output
    check_restart(server, created)


def test_a_file_system_that_cannot_flush_directories_does_not_stop_the_server(start, tmp_path):
    server = Server(start, tmp_path, "snapCount=20")
    process = server.start(coord_after(FAILING_DIRECTORY_FLUSH))
    created = write_until_purged(server)
    stop(process)
    assert "refused to flush a directory" in process.output
    check_restart(server, created)


async def write_and_kill(server, process, count):
    """Kill the server while several writes are pending. Return the names of the acknowledged znodes."""
    acknowledged = []

    async def write(zk):
        while True:
            acknowledged.append((await zk.create("/written-", DATA, sequential=True))[1:])

    async with coord.connect(server.address, timeout=SESSION_SECONDS) as zk, trio.open_nursery() as nursery:
        for _ in range(4):
            nursery.start_soon(write, zk)
        await until(lambda: len(acknowledged) >= count, lambda: f"{count} writes:\n{process.output}")
        process.kill()
        nursery.cancel_scope.cancel()
    return acknowledged


@pytest.mark.parametrize("has_scanner", [False, True], ids=["alone", "with-scanner"])
def test_kills_lose_no_acknowledged_write(start, tmp_path, has_scanner):
    server = Server(start, tmp_path, "snapCount=50")
    acknowledged = []
    with scanning(server.data_dir) if has_scanner else nullcontext() as scanned:
        for count in (130, 255, 51, 380):
            acknowledged += trio.run(write_and_kill, server, server.start(), count)
        check_restart(server, acknowledged)
    assert len(set(acknowledged)) == len(acknowledged)
    assert not has_scanner or any(name.startswith("log.") for name in scanned)


@pytest.mark.parametrize("archive", SAMPLES, ids=lambda archive: archive.name.partition(".")[0])
def test_a_local_directory_of_a_release_on_linux_opens(tmp_path, local_directory, archive):
    samples = unpack(archive, tmp_path / "samples")
    shutil.copytree(samples / "local", local_directory)
    with blocking.connect(local_directory) as zk:
        found = znodes(zk)
    assert_has_all_znodes(found, samples)


def test_a_data_directory_with_snapshots_from_linux_opens(start, tmp_path):
    samples = unpack(SAMPLES[0].with_name("6df5bac4.tar.xz"), tmp_path / "samples")
    server = Server(start, tmp_path)
    shutil.copytree(samples / "archived/standalone/data", server.data_dir)
    server.start()
    with blocking.connect(server.address) as zk:
        assert zk.get("/archived")[1].version == 50
        zk.set("/archived", DATA)


def test_a_copy_of_a_data_directory_opens(start, tmp_path):
    """After `make test-windows` has run this test, it opens another copy on Linux."""
    server = Server(start, tmp_path, "snapCount=50")
    process = server.start()
    with blocking.connect(server.address) as zk:
        for path, data in exports.ZNODES.items():
            zk.create(path, data)
    wait_until(lambda: names(server.data_dir, "snapshot"), "a snapshot")
    stop(process)
    exports.check_data_directory(shutil.copytree(server.data_dir, tmp_path / "copy"))
    if directory := os.environ.get(EXPORT_DIRECTORY):
        shutil.copytree(server.data_dir, Path(directory, "standalone"))
