"""A server stops if its directory is replaced, and keeps serving through harmless changes."""

import errno
import os
import shutil
import threading
from contextlib import suppress

import pytest
import trio

import coord
from coord import blocking
from coord.__main__ import main
from coord.config import Config
from coord.server.disk.background_process import ProcessFailed, run_module
from coord.server.startup.recovery import recover
from coord.state.machine import Machine
from coord.storage import snapshots
from coord.storage.damaged_log import FilesMissing
from coord.testing import embedded_server
from tests.support.servers import ServerProcess
from tests.support.waiting import WAIT_SECONDS, until, wait_until

pytestmark = pytest.mark.slow


@pytest.fixture
def server(tmp_path):
    process = ServerProcess(tmp_path, {"dataLogDir": str(tmp_path / "log"), "snapCount": "20"}).start()
    try:
        wait_until((tmp_path / "data" / "coord" / "newest").exists, "the start is complete")
        yield process
    finally:
        process.kill()


def contents(directory):
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


@pytest.mark.parametrize("name", ["data", "log"])
@pytest.mark.parametrize("writes", [0, 100])
def test_a_server_stops_and_changes_only_the_extent_of_a_copy(server, tmp_path, name, writes):
    directory = tmp_path / name
    acknowledged = set()
    with blocking.connect(server.hosts) as zk:
        server.pause()
        former = directory.rename(tmp_path / "former")
        shutil.copytree(former, directory, ignore=shutil.ignore_patterns("clients"))
        before = contents(directory)
        server.resume()

        def write():
            with suppress(coord.ConnectionLost, coord.ClientClosed):
                for number in range(writes):
                    acknowledged.add(zk.create(f"/{number}")[1:])

        writer = threading.Thread(target=write)
        writer.start()
        wait_until(lambda: server.has_ended, "the server stops")
    writer.join()
    assert server.stop() == 1
    assert "the recent writes went to the former directory" in server.tail()
    changed = {path for path, _ in contents(directory).items() ^ before.items()}
    assert changed <= {directory / "coord" / "extent"}

    shutil.rmtree(directory)
    former.rename(directory)
    with blocking.connect(server.start().hosts) as zk:
        assert acknowledged <= set(zk.children("/"))


@pytest.mark.parametrize("is_terminated", [False, True])
def test_a_restarted_server_refuses_a_stale_copy(server, tmp_path, is_terminated):
    """SIGTERM arrives before the server has noticed the replacement."""
    with blocking.connect(server.hosts) as zk:
        for name in ("data", "log"):
            shutil.copytree(
                tmp_path / name, tmp_path / f"{name}.copy", ignore=shutil.ignore_patterns("clients")
            )
        zk.create("/later")
    server.pause()
    for name in ("data", "log"):
        (tmp_path / name).rename(tmp_path / f"{name}.former")
        (tmp_path / f"{name}.copy").rename(tmp_path / name)
    server.resume()
    if not is_terminated:
        wait_until(lambda: server.has_ended, "the server stops")
    server.stop()
    with (
        pytest.raises(FilesMissing),
        recover(Config(data_dir=tmp_path / "data", data_log_dir=tmp_path / "log")),
    ):
        pass


def test_a_missing_directory_is_reported_and_may_return_as_a_link(server, tmp_path):
    moved = (tmp_path / "data").rename(tmp_path / "moved")
    server.wait_for_log("run `coord backup`")
    assert main(["--server", server.hosts, "backup", str(tmp_path / "backup")]) == 0
    (tmp_path / "data").symlink_to(moved)
    (moved / "coord" / "lock").unlink()
    with blocking.connect(server.hosts) as zk:
        for _ in range(100):
            zk.set("/", b"")
    server.wait_for_log("snapshot written")
    assert server.stop() == 0


async def test_a_stat_that_fails_or_hangs_does_not_affect_the_server(tmp_path, monkeypatch, caplog):
    calls = []
    responds = threading.Event()
    stat = os.stat

    def fail_and_then_hang(path, **options):
        if path != str(tmp_path / "coord"):
            return stat(path, **options)
        calls.append(threading.current_thread())
        if len(calls) > 1:
            responds.wait(WAIT_SECONDS)
        raise OSError(errno.EIO, "Input/output error")

    try:
        async with embedded_server(data_dir=tmp_path) as server, coord.connect(server.connect_string) as zk:
            monkeypatch.setattr(os, "stat", fail_and_then_hang)
            await until(lambda: len(calls) == 2, "the second check hangs")
            assert await zk.create("/a") == "/a"
            assert len(calls) == 2, "an append makes no check"
            monkeypatch.undo()
    finally:
        responds.set()
    assert threading.current_thread() not in calls
    assert not caplog.records


@pytest.mark.parametrize("module", ["snapshot_from_log", "reread_files"])
def test_a_child_process_leaves_another_directory_alone(tmp_path, module):
    machine = Machine()
    for machine.zxid in (1, 2):
        snapshots.save(tmp_path, machine.zxid, machine.digest, machine.snapshot())
    before = contents(tmp_path)
    request = {
        "directory": str(tmp_path),
        "snapshots": str(tmp_path),
        "segments": [],
        "expected": [machine.zxid, machine.fingerprint],
        "keep": 1,
        "inodes": {str(tmp_path): [0, 0]},
    }
    with pytest.raises(ProcessFailed, match="was replaced"):
        trio.run(run_module, f"coord.server.disk.{module}", request)
    assert contents(tmp_path) == before


async def test_an_embedded_server_keeps_a_relative_directory_after_chdir(tmp_path, monkeypatch):
    (tmp_path / "other" / "data" / "coord").mkdir(parents=True)
    monkeypatch.chdir(tmp_path)
    async with (
        embedded_server(data_dir="data", snap_count=20) as server,
        coord.connect(server.connect_string) as zk,
    ):
        monkeypatch.chdir("other")
        for _ in range(50):
            await zk.set("/", b"")
    assert not contents(tmp_path / "other")
