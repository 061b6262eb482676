"""`coord prune` deletes old files of an archive, and keeps every restore point of its period."""

from __future__ import annotations

import os
import shutil
import time

import pytest

from coord.operating.backups.archive_reader import DataNotFound, find_files, replay, zxid_of
from coord.operating.commands import inspect, prune
from coord.storage import snapshots
from tests.unit.operating.test_archive import Disk, a_batch, sessions_at, update

ENSEMBLE = "0123456789abcdef"
DAY = 24 * 3600


@pytest.fixture
def disk(tmp_path):
    return Disk(tmp_path / "data" / "coord")


@pytest.fixture
def archive(tmp_path):
    return tmp_path / "archive"


@pytest.fixture
def member(archive, disk):
    """Twelve entries in four segments, with a snapshot at the end of each."""
    directory = archive / ENSEMBLE / "1"
    update(directory, disk, disk.write(4))
    for path in snapshots.paths_after(disk.snapshots, 0):
        (directory / path.name).unlink(missing_ok=True)
        shutil.copy(path, directory)
    return directory


def make_old(directory, upto):
    for path in data_files(directory):
        if zxid_of(path) <= upto:
            os.utime(path, (time.time() - 31 * DAY,) * 2)


def data_files(directory):
    return sorted([*directory.glob("log.*"), *directory.glob("snapshot.*")])


def contents(directory):
    return [f"{path.stem} {zxid_of(path)}" for path in data_files(directory)]


def run(path, *options):
    return prune.main([str(path), "--days", "30", *options])


@pytest.mark.parametrize("levels_up", [0, 1, 2])
def test_it_keeps_the_newest_old_snapshot_and_all_later_points(archive, member, capsys, levels_up):
    make_old(member, upto=9)
    assert run([member, *member.parents][levels_up]) == 0
    assert contents(member) == ["log 7", "log 10", "snapshot 9", "snapshot 12"]
    assert f"{member}: deleted 4 files" in capsys.readouterr().out
    assert [sessions_at(archive, zxid) for zxid in range(9, 13)] == [9, 10, 11, 12]
    assert replay(find_files(archive), until_ms=9500)[0].zxid == 9, "a time without writes is a point, too"
    assert inspect.main([str(archive), "--log"]) == 0
    with pytest.raises(DataNotFound):
        sessions_at(archive, 6)


def test_a_snapshot_inside_a_segment_keeps_that_segment(archive, disk):
    """A repair saves such a snapshot."""
    disk.write(1)
    for zxid in (4, 5):
        batch = a_batch(zxid)
        disk.log.append(zxid, zxid, batch.encode())
        disk.machine.replay(batch, None)
    snapshots.save(disk.snapshots, 5, disk.machine.digest, disk.machine.snapshot())
    member = archive / ENSEMBLE / "1"
    update(member, disk, disk.write(2))
    shutil.copy(disk.snapshots / f"snapshot.{5:016x}", member)
    make_old(member, upto=5)
    assert run(archive) == 0
    assert contents(member)[:3] == ["log 4", "log 9", "snapshot 5"]
    assert [sessions_at(archive, zxid) for zxid in range(5, 12)] == list(range(5, 12))


def test_a_gap_before_the_kept_snapshot_disappears(archive, member):
    (member / f"log.{7:016x}").unlink()
    make_old(member, upto=9)
    assert run(archive) == 0
    assert contents(member) == ["log 10", "snapshot 9", "snapshot 12"]
    assert inspect.main([str(archive), "--log"]) == 0


def test_a_member_can_still_fill_the_gap_of_another(archive, member):
    other = shutil.copytree(member, member.with_name("2"))
    (member / f"log.{7:016x}").unlink()
    (member / f"snapshot.{9:016x}").unlink()
    make_old(member, upto=6)
    make_old(other, upto=3)
    assert run(archive) == 0
    assert [sessions_at(archive, zxid) for zxid in range(6, 13)] == list(range(6, 13))


def test_a_damaged_snapshot_is_reported_and_replaces_nothing(archive, member, capsys):
    damaged = member / f"snapshot.{9:016x}"
    damaged.write_bytes(damaged.read_bytes()[:-4] + b"????")
    make_old(member, upto=9)
    assert run(archive) == 1
    assert str(damaged) in capsys.readouterr().err
    assert [sessions_at(archive, zxid) for zxid in range(6, 13)] == list(range(6, 13))
    assert "snapshot 3" not in contents(member)


def test_a_snapshot_with_a_false_time_causes_no_loss(archive, member):
    before = contents(member)
    os.utime(member / f"snapshot.{12:016x}", (0, 0))
    assert run(archive) == 0
    assert contents(member) == before


def test_a_dry_run_lists_the_files_that_a_real_one_deletes(archive, member, capsys):
    make_old(member, upto=9)
    before = data_files(member)
    assert run(archive, "--dry-run") == 0
    assert data_files(member) == before
    _, *listed = capsys.readouterr().out.split("\n  ")
    assert run(archive) == 0
    assert {name.strip() for name in listed} == {path.name for path in before if not path.exists()}


def test_the_server_continues_a_pruned_archive_and_keeps_its_own_files(archive, member, disk):
    make_old(member, upto=12)
    assert run(archive) == 0
    assert contents(member) == ["log 10", "snapshot 12"]
    assert sessions_at(disk.snapshots.parent, 2) == 2
    assert update(member, disk, disk.write(1), reached=12) == "1"
    assert [sessions_at(archive, zxid) for zxid in range(12, 16)] == list(range(12, 16))


def test_a_subdirectory_is_recognized_by_its_name_or_by_its_history(archive, member, tmp_path):
    make_old(member, upto=9)
    moved = shutil.copytree(member, tmp_path / "moved")
    (member / "history").unlink()
    assert run(archive) == run(moved) == 0
    assert contents(member) == contents(moved) == ["log 7", "log 10", "snapshot 9", "snapshot 12"]


@pytest.mark.parametrize("name", ["data", "data/coord", "data/coord/snapshots", "data/coord/log", "missing"])
def test_anything_but_an_archive_is_refused(tmp_path, disk, capsys, name):
    disk.write(3)
    before = sorted(tmp_path.rglob("*"))
    assert prune.main([str(tmp_path / name), "--days", "0"]) == 1
    assert "expected a log archive" in capsys.readouterr().err
    assert sorted(tmp_path.rglob("*")) == before


@pytest.mark.parametrize("days", ["", "-1", "nan", "inf", "month"])
def test_an_invalid_period_is_refused(archive, capsys, days):
    with pytest.raises(SystemExit, match="2"):
        prune.main([str(archive), f"--days={days}"])
    assert "expected a number of days" in capsys.readouterr().err
