"""Repairs keep every log that may have the only copy of a write, but do not fill the disk."""

import pytest

from coord.server.startup.recovering_voter import repair_disk
from coord.state.machine import Machine
from coord.storage import damaged_log
from coord.storage.files import StorageDamaged
from coord.storage.log import Log
from tests.support.syncs import replace_syncs

EPOCH = 1 << 32


@pytest.fixture
def directory(tmp_path, monkeypatch):
    replace_syncs(monkeypatch, lambda fd: None)
    return tmp_path / "log"


def write_segments(directory, count):
    log = Log.open(directory)
    for _ in range(count):
        zxid = max(log.last_zxid, EPOCH) + 1
        log.append(zxid, zxid, b"write")
        log.roll()
    log.close()


def damage(directory):
    """Add three segments, and lose the middle one."""
    write_segments(directory, 3)
    sorted(directory.iterdir())[-2].unlink()


def names(directory):
    return sorted(path.name for path in directory.parent.iterdir())


def test_a_second_repair_keeps_both_logs(directory):
    for expected in "log.damaged", "log.damaged-repair-2":
        damage(directory)
        assert damaged_log.repair(directory, 0, has_voted=True)[0].name == expected
    assert names(directory) == ["log", "log.damaged", "log.damaged-repair-2"]


@pytest.mark.parametrize("has_voted", [False, True])
def test_a_restart_loop_keeps_only_the_first_log(directory, has_voted):
    damage(directory)
    newest = max(directory.iterdir()).name
    for _ in range(5):
        damaged_log.repair(directory, 0, has_voted=has_voted)
        assert (directory.with_name("log.damaged") / newest).exists()
    assert names(directory) == ["log", "log.damaged"]


def test_only_a_log_that_was_kept_is_reported_as_moved_away(directory, tmp_path, caplog):
    damage(directory)
    reports = []
    for _ in range(2):
        repair_disk(tmp_path, directory, Machine(), StorageDamaged(directory, 0, "a segment is missing"))
        reports.append(caplog.messages[-1].partition(";")[0])
    assert reports == ["the damaged log was moved away", "the log was replaced by its valid records"]


def test_a_repair_that_was_killed_still_keeps_the_log(directory):
    damage(directory)
    damaged_log.repair(directory, 0, has_voted=True)
    damage(directory)
    newest = max(directory.iterdir()).name
    directory.with_name("log.kept").mkdir()  # The killed repair has also taken the vote away.
    kept, _ = damaged_log.repair(directory, 0, has_voted=False)
    assert kept == directory.with_name("log.damaged-repair-2")
    assert (kept / newest).exists()


def test_killed_repairs_do_not_displace_the_log_of_a_voter(directory):
    damage(directory)
    damaged_log.repair(directory, 0, has_voted=True)
    for _ in range(3):
        damage(directory)
        directory.with_name("log.kept").mkdir()
        damaged_log.repair(directory, 0, has_voted=False)
    assert "log.damaged" in names(directory)


def test_a_member_without_a_vote_keeps_no_second_log(directory):
    for _ in range(3):
        damage(directory)
        damaged_log.repair(directory, 0, has_voted=False)
    assert names(directory) == ["log", "log.damaged"]


@pytest.mark.parametrize("loses_first_segment", [False, True])
def test_a_disk_that_fails_after_each_catch_up_does_not_fill_up(directory, loses_first_segment):
    (directory.parent / "log.damaged.2").mkdir()  # An operator has renamed this one.
    for _ in range(8):
        damage(directory)
        if loses_first_segment:
            min(directory.iterdir()).unlink()
        damaged_log.repair(directory, 0, has_voted=True)
    latest = [f"log.damaged-repair-{number}" for number in (6, 7, 8)]
    assert names(directory) == ["log", *latest, "log.damaged.2"]


def test_directories_that_are_put_back_in_turn_do_not_displace_the_first_log(directory):
    """Each dataDir has another snapshot, and says that the member has a vote."""
    write_segments(directory, 5)
    damage(directory)
    for snapshot in [4, 2, 0, 4, 0, 2, 0]:
        damaged_log.repair(directory, snapshot and EPOCH + snapshot, has_voted=True)
    assert "log.damaged" in names(directory)
