"""The log archive contains every committed entry, and its failures do not harm the server."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest

import coord
from coord.config import Config
from coord.operating.backups import archiver
from coord.operating.backups.archive_files import archive, work
from coord.operating.backups.archive_history import History
from coord.operating.backups.archive_reader import DataNotFound, find_files, replay
from coord.operating.commands import inspect, restore
from coord.operating.hooks import view_of
from coord.operating.monitoring.metrics import storage_metrics_of
from coord.replica.log_rolling import LogRolling
from coord.server.disk.writer import ThreadedDisk
from coord.state.machine import Machine
from coord.storage import snapshots
from coord.storage.files import StorageDamaged, StorageFailed, delete_large_files
from coord.storage.log import Log
from coord.testing import EmbeddedServer, embedded_server
from coord.wire.log_entry import Batch
from coord.wire.peer_messages import Lineage
from coord.wire.records import CreateSessionRequest, Op
from tests.support.waiting import time_limit, until
from tests.unit.replica.member import Member

HOUR_MS = 3600_000


def a_batch(zxid: int, time_ms: int = 0) -> Batch:
    """One entry, which opens a session."""
    body = CreateSessionRequest(9).encode()
    return Batch(zxid, time_ms or zxid * 1000, [(zxid, 0, Op.CREATE_SESSION, (), body)])


class Disk:
    """A server's files: three entries a segment, and a snapshot at the end of each."""

    def __init__(self, directory: Path, time_ms: int = 0) -> None:
        self.time_ms = time_ms
        self.log = Log.open(directory / "log")
        self.snapshots = directory / "snapshots"
        self.machine = Machine()

    def write(self, segments: int) -> list[Path]:
        """Return all segments that are closed now."""
        for _ in range(segments):
            for _ in range(3):
                batch = a_batch(self.machine.zxid + 1, self.time_ms)
                self.log.append(batch.first_zxid, batch.last_zxid, batch.encode())
                for zxid, session_id, _, op, identities, body in batch.entries():
                    self.machine.apply(zxid, batch.time_ms, session_id, op, identities, body)
            self.log.roll()
            snapshots.save(self.snapshots, self.machine.zxid, self.machine.digest, self.machine.snapshot())
        return [segment.path for segment in self.log.closed_segments()]


def update(
    directory: Path, disk: Disk, closed: list[Path], *, reached: int = 0, tag: int = 7, address: str = ""
) -> str:
    """Archive as a server does whose only epoch has this tag. Return the name of the directory it used."""
    lineage = Lineage((disk.machine.zxid,), (tag,), disk.machine.zxid)
    request = {
        "archive": str(directory),
        "snapshots": str(disk.snapshots),
        "segments": list(map(str, closed)),
        "reached": reached,
        "history": str(History(frozenset(address.split()), lineage, f"host-{tag}")),
    }
    umask = os.umask(0o022)
    try:
        return Path(str(work(request)["directory"])).name
    finally:
        os.umask(umask)


def sessions_at(directory: Path, zxid: int) -> int:
    return len(replay(find_files(directory), zxid)[0].sessions)


def test_every_moment_can_be_restored(tmp_path: Path) -> None:
    disk, directory = Disk(tmp_path), tmp_path / "archive"
    archive(directory, disk.snapshots, disk.write(2), 0)
    for path in disk.log.purge(6):
        path.unlink()
    for path in snapshots.paths_after(disk.snapshots, 0):  # The archive has hard links to them.
        assert snapshots.delete(path)
    archive(directory, disk.snapshots, disk.write(2), 6)
    assert [sessions_at(directory, zxid) for zxid in range(1, 13)] == list(range(1, 13))
    assert replay(find_files(directory), until_ms=7999)[0].zxid == 7
    with pytest.raises(DataNotFound, match="ends at zxid 0xc"):
        sessions_at(directory, 13)
    with pytest.raises(DataNotFound, match="no log from before"):
        replay(find_files(directory), until_ms=999)


def test_a_snapshot_closes_a_gap(tmp_path: Path) -> None:
    disk, directory = Disk(tmp_path), tmp_path / "archive"
    archive(directory, disk.snapshots, disk.write(1), 0)
    disk.write(2)
    for path in disk.log.purge(6):  # never archived
        path.unlink()
    assert archive(directory, disk.snapshots, disk.write(1), 3) == 12
    assert sessions_at(directory, 12) == 12
    assert sessions_at(directory, 2) == 2


def purge_log(disk: Disk, upto: int) -> list[Path]:
    """Purge the log, but no snapshot. Return the closed segments that remain."""
    delete_large_files(disk.log.purge(upto))
    return disk.write(0)


def archived_snapshots(directory: Path) -> list[int]:
    return sorted(snapshot.zxid for snapshot in snapshots.all_valid(directory))


@pytest.mark.parametrize("earlier_segments", [0, 1], ids=["switched on late", "switched off for a while"])
def test_the_log_after_a_gap_can_be_restored_from_its_start(tmp_path: Path, earlier_segments: int) -> None:
    disk, directory = Disk(tmp_path), tmp_path / "archive"
    if earlier_segments:
        archive(directory, disk.snapshots, disk.write(earlier_segments), 0)
    disk.write(5 - earlier_segments)
    archive(directory, disk.snapshots, purge_log(disk, 6), 0)
    assert [sessions_at(directory, zxid) for zxid in range(6, 16)] == list(range(6, 16))
    assert replay(find_files(directory), until_ms=7999)[0].zxid == 7
    assert archived_snapshots(directory) == [3] * earlier_segments + [6, 15]
    with pytest.raises((DataNotFound, StorageDamaged)):
        sessions_at(directory, 5)


def test_an_update_fails_if_its_snapshots_were_replaced_and_the_next_one_succeeds(tmp_path: Path) -> None:
    disk, directory = Disk(tmp_path), tmp_path / "archive"
    disk.write(3)
    requested = purge_log(disk, 6)
    disk.write(1)
    snapshots.purge(disk.snapshots, 1)
    with pytest.raises(StorageFailed, match="the log needs a snapshot"):
        archive(directory, disk.snapshots, requested, 0, upto=9)
    archive(directory, disk.snapshots, disk.write(1), 0, upto=15)
    assert sessions_at(directory, 15) == 15


def test_a_log_without_a_gap_needs_no_older_snapshot(tmp_path: Path) -> None:
    disk, directory = Disk(tmp_path), tmp_path / "archive"
    archive(directory, disk.snapshots, disk.write(3), 0)
    archive(directory, disk.snapshots, purge_log(disk, 3), 0)  # The server has restarted.
    assert archived_snapshots(directory) == [9]


def test_the_next_snapshot_replaces_a_damaged_one_after_a_gap(tmp_path: Path) -> None:
    disk, directory = Disk(tmp_path), tmp_path / "archive"
    disk.write(4)
    os.truncate(disk.snapshots / "snapshot.0000000000000003", 40)
    archive(directory, disk.snapshots, purge_log(disk, 3), 0)
    assert sessions_at(directory, 7) == 7


def test_a_failed_update_does_not_hide_a_gap_from_the_next(tmp_path: Path) -> None:
    disk, directory = Disk(tmp_path), tmp_path / "archive"
    disk.write(3)
    closed = purge_log(disk, 3)
    directory.mkdir()
    obstacle = directory / closed[1].name
    obstacle.symlink_to("x" * 300)  # Every access fails, because this name is too long.
    with pytest.raises(StorageFailed):
        archive(directory, disk.snapshots, closed, 0)
    obstacle.unlink()
    archive(directory, disk.snapshots, closed, 0)
    assert sessions_at(directory, 4) == 4


def archive_with_a_gap(tmp_path: Path) -> Path:
    """Return an archive that lacks the zxids 4 to 6, and has the snapshots 3, 6 and 15."""
    disk = Disk(tmp_path)
    directory = tmp_path / "archive"
    archive(directory, disk.snapshots, disk.write(1), 0)
    disk.write(4)
    archive(directory, disk.snapshots, purge_log(disk, 6), 0)
    return directory


def corrupt(file: Path) -> None:
    data = bytearray(file.read_bytes())
    data[len(data) // 2] ^= 1
    file.write_bytes(data)


@pytest.mark.parametrize("point", ["0x5", "1970-01-01 00:00:05+00:00"])
def test_restore_names_a_gap_and_what_it_can_restore(tmp_path: Path, capsys, point: str) -> None:
    directory = archive_with_a_gap(tmp_path)
    config = tmp_path / "zoo.cfg"
    config.write_text(f"dataDir={tmp_path / 'restored'}\nclientPort=2181\n")
    assert restore.main([str(directory), str(config), "--until", point]) == 1
    error = capsys.readouterr().err
    assert "has a gap: the entries after zxid 0x3, up to 0x6, are missing" in error
    assert "restore zxid 0x3, or the snapshot at zxid 0x6 and the log after it" in error
    assert "damaged" not in error.replace(str(tmp_path), "")
    assert [sessions_at(directory, zxid) for zxid in (3, 6, 7)] == [3, 6, 7]


def test_a_corrupt_snapshot_is_not_offered_after_a_gap(tmp_path: Path) -> None:
    directory = archive_with_a_gap(tmp_path)
    corrupt(directory / "snapshot.0000000000000006")
    with pytest.raises(StorageDamaged, match="restore zxid 0x3, or the snapshot at zxid 0xf "):
        sessions_at(directory, 7)
    corrupt(directory / "snapshot.000000000000000f")
    with pytest.raises(StorageDamaged, match="restore zxid 0x3, but no later one"):
        sessions_at(directory, 7)


def test_inspect_reports_a_gap_and_continues(tmp_path: Path, capsys) -> None:
    assert inspect.main([str(archive_with_a_gap(tmp_path)), "--log"]) == 1
    before, after = capsys.readouterr().out.split("GAP: ")
    assert len(before.splitlines()) == 3
    assert len(after.splitlines()) == 1 + 9
    assert "damaged" not in after.lower()


def test_entries_that_are_lost_to_corruption_are_reported_as_damage(tmp_path: Path) -> None:
    disk = Disk(tmp_path)
    directory = tmp_path / "archive"
    archive(directory, disk.snapshots, disk.write(4), 0)
    corrupt(directory / "log.0000000000000004")
    with pytest.raises(StorageDamaged, match=r"log\.0000000000000004 is damaged"):
        sessions_at(directory, 8)


def test_a_gap_in_a_data_directory_is_damage(tmp_path: Path) -> None:
    disk = Disk(tmp_path)
    disk.write(3)[1].unlink()
    with pytest.raises(StorageDamaged, match="is damaged"):
        sessions_at(tmp_path, 5)


def test_segments_that_are_purged_while_the_archive_is_written(tmp_path: Path) -> None:
    """That is harmless if they are already archived. Otherwise, the next snapshot closes the gap."""
    disk, directory = Disk(tmp_path), tmp_path / "archive"
    archive(directory, disk.snapshots, disk.write(2), 0)
    closed = disk.write(2)
    delete_large_files(closed[:1])
    assert archive(directory, disk.snapshots, closed, 6) == 12
    assert [sessions_at(directory, zxid) for zxid in range(1, 13)] == list(range(1, 13))
    closed = disk.write(2)
    delete_large_files(closed[1:5])
    assert archive(directory, disk.snapshots, closed, 12) == 18
    assert [sessions_at(directory, zxid) for zxid in range(15, 19)] == [15, 16, 17, 18]
    with pytest.raises(StorageDamaged, match="after zxid 0xc, up to 0xf, are missing"):
        sessions_at(directory, 14)


def test_a_segment_that_is_purged_while_it_is_copied(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A partial copy must not count as the complete segment."""

    def purge(path: Path, _: Path) -> None:
        if path.name.startswith("log."):
            os.truncate(path, 100)
            path.unlink()
        raise OSError

    monkeypatch.setattr(os, "link", purge)
    disk, directory = Disk(tmp_path), tmp_path / "archive"
    assert archive(directory, disk.snapshots, disk.write(2), 0) == 6
    names = sorted(path.name for path in directory.iterdir())
    assert names == ["snapshot.0000000000000003", "snapshot.0000000000000006"]


def test_a_file_that_is_purged_while_it_is_replayed(tmp_path: Path) -> None:
    """`coord restore` may read the directory of a running server. It then uses the newer files."""
    disk = Disk(tmp_path / "coord")
    disk.write(2)
    found = find_files(tmp_path)
    disk.write(1)
    assert snapshots.purge(disk.snapshots, keep=1) == 9
    delete_large_files(disk.log.purge(9))
    assert replay(found)[0].zxid == 9


def test_the_same_file_system_gets_links(tmp_path: Path) -> None:
    """Hard links take no space while the server also has the files."""
    disk, directory = Disk(tmp_path), tmp_path / "archive"
    closed = disk.write(2)
    assert archive(directory, disk.snapshots, closed, 0) == 6
    (newest,) = snapshots.paths_after(disk.snapshots, 3)
    for path in (*closed, newest):
        assert path.samefile(directory / path.name)


def test_another_file_system_gets_copies(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object) -> None:
        raise OSError

    monkeypatch.setattr(os, "link", refuse)
    disk, directory = Disk(tmp_path), tmp_path / "archive"
    archive(directory, disk.snapshots, disk.write(2), 0)
    assert sessions_at(directory, 6) == 6


def test_a_directory_that_is_gone_is_not_made_again(tmp_path: Path) -> None:
    """Else the files would go to the disk below a mount point."""
    disk = Disk(tmp_path)
    with pytest.raises(StorageFailed, match="the archive directory is missing"):
        update(tmp_path / "archive" / "1", disk, disk.write(1), reached=3)


def test_damage_at_the_end_of_the_log_is_reported(tmp_path: Path) -> None:
    disk, directory = Disk(tmp_path), tmp_path / "archive"
    archive(directory / "1", disk.snapshots, disk.write(1), 0)
    archive(directory / "1", disk.snapshots, disk.write(1), 3)
    shutil.copytree(directory / "1", directory / "2")
    (directory / "1/snapshot.0000000000000006").unlink(missing_ok=True)
    last = directory / "1/log.0000000000000004"
    last.write_bytes(last.read_bytes().replace(a_batch(5).encode(), a_batch(6).encode()))
    with pytest.raises(StorageDamaged, match="proves that it was durable"):
        replay(find_files(directory / "1"))
    assert sessions_at(directory / "1", 4) == 4
    assert replay(find_files(directory))[0].zxid == 6
    last.write_bytes(b"")
    assert replay(find_files(directory))[0].zxid == 6


def test_a_segment_ends_after_an_hour() -> None:
    for directory, expected in (None, [False] * 3), (Path("archive"), [False, False, True]):
        ends = LogRolling(Config(archive_dir=directory), ())
        found = []
        for zxid, time_ms in (1, 5), (2, HOUR_MS), (3, HOUR_MS + 5):
            ends.logged(a_batch(zxid, time_ms), 1)
            found.append(ends.due())
        assert found == expected


def test_a_clock_that_is_put_back_delays_the_archive_by_an_hour_at_most() -> None:
    ends = LogRolling(Config(archive_dir=Path("archive")), ())
    ends.logged(a_batch(1, 100 * HOUR_MS), 1)
    ends.logged(a_batch(2, HOUR_MS), 1)
    assert not ends.due()
    ends.logged(a_batch(3, 2 * HOUR_MS), 1)
    assert ends.due()


async def test_a_file_that_is_deleted_while_the_free_space_is_measured(tmp_path: Path) -> None:
    files = Disk(tmp_path)
    files.write(1)[0].unlink()
    replica, disk = Member().replica, ThreadedDisk(files.log, tmp_path)
    waiting = archiver.Archiver(tmp_path / "archive", Config(data_dir=tmp_path), replica, disk, tmp_path)
    assert await waiting.purgeable_zxid(3) == 0


def is_failing(embedded: EmbeddedServer) -> bool:
    (metric,) = storage_metrics_of(view_of(embedded.server))
    assert metric.name == "archive_failing"
    return bool(metric.values[""])


@pytest.mark.slow
async def test_a_server_keeps_running_without_its_archive(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO", "coord.storage")
    monkeypatch.setattr(archiver, "POLL_SECONDS", 0.01)
    directory = tmp_path / "archive"
    directory.write_text("this is no directory")
    often = {"snap_count": 5, "autopurge_snap_retain_count": 1}

    async def logs(text: str) -> None:
        await until(lambda: text in caplog.text, f"the log line {text!r}")

    with time_limit("the server answers without its archive"):
        async with (
            embedded_server(data_dir=tmp_path / "data", archive_dir=directory, **often) as server,
            coord.connect(server.connect_string) as zk,
        ):
            for number in range(10):
                await zk.create(f"/{number}")
            await logs("cannot write the archive; the server keeps running")
            assert is_failing(server)
            await logs("snapshot written")  # the server itself does not need the log before it any more
            await zk.create("/after")
            directory.unlink()
            await logs("the archive has caught up")
            assert not is_failing(server)
        shutil.rmtree(tmp_path / "data")
        assert "/5" in replay(find_files(directory))[0].tree.nodes
        assert replay(find_files(directory), until_zxid=0x100000004)[0].zxid == 0x100000004
