"""A log from before a restore or a migration returns. No start and no command replays it on the new state."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from coord.__main__ import main
from coord.config import Config
from coord.operating.backups.lost_writes import WritesLost
from coord.operating.commands.restore import RestorePoint, load
from coord.server.startup.recovery import load_newest_snapshot
from coord.storage.files import StorageDamaged
from coord.storage.log import Log
from coord.wire.log_entry import Batch
from coord.wire.records import Op
from coord.zab.history import epoch_of
from tests.unit.operating.backups import a_backup, zoo_cfg
from tests.unit.server.test_recovery import config, is_recovering
from tests.unit.server.test_returning_volumes import PATHS, on_disk, served, write_disk
from tests.unit.takeover.sample_archives import SAMPLE, unpacked

pytestmark = pytest.mark.posix("shares the helpers of the tests of links")


@pytest.fixture(autouse=True)
def no_wait_for_clock(monkeypatch):
    monkeypatch.setattr("time.sleep", lambda _: None)


@pytest.fixture
def data_dir(tmp_path: Path) -> Path:
    """Return a directory with a restored snapshot and the earlier log of the same server."""
    old = write_disk(Config(data_dir=tmp_path / "old"))
    (snapshot,) = (old / "snapshots").iterdir()
    assert main(["restore", str(snapshot), zoo_cfg(tmp_path)]) == 0
    shutil.copytree(old / "log", tmp_path / "0/coord/log", dirs_exist_ok=True)
    shutil.rmtree(old)
    return tmp_path / "0"


def test_a_standalone_server_refuses_the_log(data_dir):
    with pytest.raises(StorageDamaged, match="from before a restore or a migration, move its files away"):
        served(Config(data_dir=data_dir))
    for segment in (data_dir / "coord/log").iterdir():
        segment.rename(data_dir / segment.name)
    assert served(Config(data_dir=data_dir)) == PATHS[:1]


def test_a_member_keeps_the_log_aside_and_catches_up(data_dir):
    assert is_recovering(config(data_dir))
    assert served(config(data_dir)) == PATHS[:1]
    assert on_disk(data_dir) == PATHS


def test_a_salvage_replays_none_of_the_log(data_dir, tmp_path):
    assert main(["salvage", zoo_cfg(tmp_path), "--write"]) == 0
    assert served(Config(data_dir=data_dir)) == PATHS[:1]


def test_a_restore_from_that_directory_is_refused(data_dir):
    with pytest.raises(WritesLost, match="from before a restore"):
        load(data_dir, None)
    with pytest.raises(StorageDamaged, match="from before a restore"):
        load(data_dir, RestorePoint(zxid=(4 << 32) + 1))


def test_only_members_with_the_same_token_begin_at_the_same_zxid(tmp_path):
    a_backup(tmp_path / "backup")
    states = []
    for my_id, token in enumerate(["a" * 16, "a" * 16, "b" * 16], 1):
        assert main(["restore", str(tmp_path / "backup"), zoo_cfg(tmp_path, my_id), "--token", token]) == 0
        states.append(load_newest_snapshot(tmp_path / f"{my_id}/coord/snapshots"))
    one, same, other = states
    assert (one.zxid, one.fingerprint) == (same.zxid, same.fingerprint)
    assert one.zxid != other.zxid


@pytest.mark.slow
@pytest.mark.parametrize("tokens", ["ab", "ba"])
def test_a_repeated_migration_refuses_the_log_of_the_first(tmp_path, tokens):
    """The first migration's zxid is the lower one with one order of the tokens, and else the higher one."""
    unpacked(SAMPLE, tmp_path / "zookeeper")
    migrate = ["migrate", str(tmp_path / "zookeeper"), zoo_cfg(tmp_path), "--token"]
    coord_dir = tmp_path / "0/coord"
    assert main([*migrate, tokens[0] * 16]) == 0
    migrated_zxid = load_newest_snapshot(coord_dir / "snapshots").zxid
    zxid = (epoch_of(migrated_zxid) + 1 << 32) + 1
    log = Log.open(tmp_path / "rehearsal", after_zxid=migrated_zxid)
    log.append(zxid, zxid, Batch(zxid, 0, [(0, 0, int(Op.NOOP), (), b"")]).encode())
    log.close()
    shutil.rmtree(coord_dir)
    assert main([*migrate, tokens[1] * 16]) == 0
    shutil.copytree(tmp_path / "rehearsal", coord_dir / "log", dirs_exist_ok=True)
    with pytest.raises(StorageDamaged):
        served(Config(data_dir=tmp_path / "0"))
