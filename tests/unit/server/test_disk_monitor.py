"""A hung disk is reported, but a slow or idle one is not."""

from __future__ import annotations

import logging
from pathlib import Path

import pytest
import trio

from coord.limits import HUNG_DISK_SECONDS
from coord.server.disk.disk_monitor import REPEAT_SECONDS, DiskActivity, DiskMonitor
from coord.server.disk.writer import ThreadedDisk
from coord.server.timers import WATERMARK_IDLE_SECONDS, _save_watermark, save_watermark_periodically
from coord.state.machine import Machine
from coord.storage import files
from coord.storage.log import Log
from coord.storage.metadata_files import COMMITTED
from coord.storage.pinned_directories import PinnedDirectories
from coord.wire.peer_messages import Install
from coord.zab.configuration import Majority
from coord.zab.interfaces import Epochs, WriteBatch
from coord.zab.peer import Peer
from tests.support.syncs import replace_syncs
from tests.support.waiting import time_limit


def let_pass(monitor: DiskMonitor, seconds: int) -> None:
    for _ in range(seconds):
        monitor.check()


@pytest.mark.parametrize("activity", ["log_writes", "watermark_writes"])
def test_a_hang_is_logged_once_a_minute_until_it_ends(caplog, activity):
    caplog.set_level(logging.INFO)
    monitor = DiskMonitor()
    with getattr(monitor, activity):
        let_pass(monitor, 1 + REPEAT_SECONDS + 5)
        assert monitor.hung_seconds == REPEAT_SECONDS + 5
    let_pass(monitor, 2)
    assert monitor.hung_seconds == 0
    assert [(record.levelname, record.message, record.fields["seconds"]) for record in caplog.records] == [
        ("WARNING", "the disk is not responding", HUNG_DISK_SECONDS),
        ("WARNING", "the disk is not responding", REPEAT_SECONDS),
        ("INFO", "the disk responds again", REPEAT_SECONDS + 5),
    ]


def test_a_slow_or_idle_disk_does_not_hang(caplog):
    monitor = DiskMonitor()
    for _ in range(5):
        with monitor.log_writes:
            let_pass(monitor, HUNG_DISK_SECONDS - 1)
    let_pass(monitor, 10 * HUNG_DISK_SECONDS)
    assert not caplog.records


async def test_a_large_snapshot_on_a_slow_disk_is_no_hang(tmp_path: Path, caplog, monkeypatch):
    machine = Machine()
    machine.zxid = 5
    install = Install(machine.zxid, tuple(machine.snapshot()))
    log = Log.open(tmp_path / "log")
    disk = ThreadedDisk(log, tmp_path)
    sync_seconds = 2
    syncs = []

    def slow_sync(fd: int) -> None:
        syncs.append(fd)
        let_pass(disk.monitor, sync_seconds)

    monkeypatch.setattr(files, "SYNC_CHUNK_BYTES", 2)  # each part of this small snapshot gets a sync
    replace_syncs(monkeypatch, slow_sync)
    disk.begin(WriteBatch(1, install=install), roll=False)
    disk.finish()
    with time_limit("the snapshot is written"):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(disk.run, lambda ticket: nursery.cancel_scope.cancel())
    log.close()
    assert len(syncs) * sync_seconds > HUNG_DISK_SECONDS
    assert not caplog.records


@pytest.mark.slow
async def test_an_idle_member_keeps_testing_its_disk(tmp_path: Path, autojump_clock):
    peer = Peer(1, Majority({1}), last_zxid=5, epochs=Epochs(0, 0))
    file = tmp_path / COMMITTED
    autojump_clock.autojump_threshold = 0.001
    async with trio.open_nursery() as nursery:
        nursery.start_soon(save_watermark_periodically, peer, tmp_path, DiskActivity(), PinnedDirectories())
        saved_at = []
        while len(saved_at) < 3:
            assert trio.current_time() < 1000 * WATERMARK_IDLE_SECONDS
            await trio.sleep(1)
            if file.exists():
                file.unlink()
                saved_at.append(trio.current_time())
        nursery.cancel_scope.cancel()
    assert saved_at[2] - saved_at[0] >= WATERMARK_IDLE_SECONDS


@pytest.mark.parametrize(
    "change",
    [
        None,
        "renamed",
        pytest.param("deleted", marks=pytest.mark.posix("Wine reuses a directory's ID, unlike NTFS")),
    ],
)
async def test_the_watermark_is_saved_only_in_the_members_own_directory(tmp_path: Path, change):
    directory = tmp_path / "coord"
    directory.mkdir()
    pinned = PinnedDirectories()
    with pinned.pin(directory):
        if change == "renamed":
            directory.rename(tmp_path / "former")
        elif change == "deleted":
            directory.rmdir()
        directory.mkdir(exist_ok=True)
        await _save_watermark(directory, 5, DiskActivity(), pinned, sync=False)
    assert (directory / COMMITTED).exists() == (change is None)
