"""A file that was to be deleted and is already gone is no failure. A missing file that is needed is one."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest

from coord.operating.backups.archive_files import archive
from coord.operating.commands.inspect import main as inspect
from coord.operating.takeover.zookeeper_files import open_history
from coord.server.disk.free_space import FreeSpace
from coord.storage import snapshots
from coord.storage.files import FileGone, StorageDamaged, StorageFailed, delete_files, delete_large_files
from coord.storage.log import Log
from coord.storage.segments import segment_path, segment_paths
from tests.unit.storage.test_log import fill
from tests.unit.takeover.sample_archives import SAMPLE, unpacked


@pytest.fixture
def log(tmp_path: Path):
    """A log with four closed segments, which begin at the zxids 1, 11, 21 and 31."""
    log = Log.open(tmp_path / "log")
    for first in (1, 11, 21, 31):
        fill(log, first, first + 9)
        log.roll()
    yield log
    log.close()


def delete_segment(log: Log, first_zxid: int) -> None:
    segment_path(log.directory, first_zxid).unlink()


needs_symlinks = pytest.mark.posix("creates a symbolic link, which needs a privilege on Windows")


def list_a_deleted_file(path: Path) -> None:
    """A dangling link behaves like a file that is deleted after its directory was listed."""
    path.symlink_to("deleted")


@pytest.mark.parametrize("delete", [delete_files, delete_large_files])
@pytest.mark.parametrize("missing", [1, 11, 21])
def test_a_purge_deletes_the_remaining_segments(log: Log, delete, missing: int) -> None:
    delete_segment(log, missing)
    delete(log.purge(30))
    assert list(log.directory.iterdir()) == [segment_path(log.directory, 31)]


@pytest.mark.parametrize("step", ["rename", "fsync", "fdatasync"])
def test_a_snapshot_may_vanish_at_each_step_of_its_deletion(tmp_path: Path, monkeypatch, step: str) -> None:
    path = snapshots.save(tmp_path, 1, 0, [b"x"])
    system_call = getattr(os, step, os.fsync)

    def delete_first(*arguments):
        for file in tmp_path.iterdir():
            file.unlink()
        return system_call(*arguments)

    monkeypatch.setattr(os, step, delete_first, raising=False)
    assert snapshots.delete(path)
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("missing", [1, 31])
def test_a_snapshot_from_the_leader_replaces_a_log_with_a_missing_segment(log: Log, missing: int) -> None:
    delete_segment(log, missing)
    log.clear(50)
    fill(log, 51, 51)
    assert segment_paths(log.directory) == [segment_path(log.directory, 51)]


@pytest.mark.parametrize("missing", [1, 31], ids=["obsolete", "to be dropped"])
def test_a_truncation_needs_only_the_segment_that_it_cuts(log: Log, missing: int) -> None:
    delete_segment(log, missing)
    log.truncate(25)
    assert [first for first, _, _ in log.records(20)] == [21, 22, 23, 24, 25]


def test_a_truncation_reports_that_the_segment_to_cut_is_missing(log: Log) -> None:
    delete_segment(log, 21)
    with pytest.raises(FileGone, match="0015"):
        log.truncate(25)


def test_a_missing_segment_is_reported_to_a_reader_that_needs_it(log: Log) -> None:
    delete_segment(log, 21)
    with pytest.raises(FileGone, match="0015"):
        list(log.records(15))
    with pytest.raises(StorageDamaged):
        list(Log.open(log.directory).records(15))


@pytest.mark.parametrize("delete", [delete_files, delete_large_files])
def test_a_purge_reports_that_the_whole_log_directory_is_missing(log: Log, delete) -> None:
    shutil.rmtree(log.directory)
    with pytest.raises(FileGone):
        delete(log.purge(30))


@pytest.mark.parametrize("delete", [delete_files, delete_large_files])
def test_other_errors_of_a_deletion_are_reported(tmp_path: Path, delete) -> None:
    (tmp_path / "directory").mkdir()
    with pytest.raises(StorageFailed):
        delete([tmp_path / "directory"])


@needs_symlinks
def test_the_space_for_a_snapshot_is_estimated_from_the_remaining_files(log: Log, tmp_path: Path) -> None:
    list_a_deleted_file(segment_path(log.directory, 41))
    assert FreeSpace(tmp_path / "snapshots", log.directory, free=lambda _: 100).is_low()


@pytest.mark.parametrize("reached", [0, 10], ids=["after a gap", "without a gap"])
@needs_symlinks
def test_old_files_may_be_deleted_from_an_archive_while_it_is_updated(
    log: Log, tmp_path: Path, reached: int
) -> None:
    """Without a gap, the archiver measures the archived log, which includes the deleted file."""
    snapshots.save(tmp_path / "snapshots", 40, 0, [b"x"])
    (tmp_path / "archive").mkdir()
    list_a_deleted_file(segment_path(tmp_path / "archive", 1))
    segments = segment_paths(log.directory)[1:]
    assert archive(tmp_path / "archive", tmp_path / "snapshots", segments, reached) == 40
    assert [snapshot.zxid for snapshot in snapshots.all_valid(tmp_path / "archive")] == [40]


@needs_symlinks
def test_inspect_skips_a_segment_that_was_purged_after_the_listing(tmp_path: Path, capsys) -> None:
    (tmp_path / "coord/log").mkdir(parents=True)
    list_a_deleted_file(segment_path(tmp_path / "coord/log", 1))
    assert inspect([str(tmp_path)]) == 0, capsys.readouterr()


def test_zookeeper_may_purge_a_log_that_a_takeover_has_read(tmp_path: Path) -> None:
    unpacked(SAMPLE, tmp_path)
    history = open_history(tmp_path, tmp_path)
    history.catch_up()
    expected = history.state()
    history.logs[0].unlink()
    assert history.state().warnings == expected.warnings
