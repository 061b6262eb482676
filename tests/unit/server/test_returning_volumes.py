"""A volume is absent for a while, and returns. No start and no command erases what it holds."""

from __future__ import annotations

import logging
import re
import shutil
from dataclasses import replace
from pathlib import Path

import pytest
import trio

from coord.__main__ import main
from coord.config import Config
from coord.server.startup.disk_owner import WrongDisk
from coord.server.startup.recovery import recover
from coord.state.machine import Machine
from coord.storage import damaged_log, metadata_files, snapshots
from coord.storage.files import DirectoryInUse, StorageDamaged
from coord.storage.log import Log
from coord.storage.metadata_files import SavedEpochs
from coord.wire.log_entry import Batch
from coord.wire.records import CreateRequest, CreateSessionRequest, Op
from tests.unit.operating.backups import a_backup
from tests.unit.server.test_absent_volumes import NAMES, refusal, run_advice
from tests.unit.server.test_recovery import become, config, is_recovering
from tests.unit.state.applier import OPEN, SESSION

pytestmark = pytest.mark.posix("creates symbolic links")

PATHS = ["/in-snapshot", "/epoch-2", "/epoch-3", "/epoch-4"]


def write_disk(server: Config) -> Path:
    """Create a snapshot, and a log after it with a write in each later epoch. Return dataDir/coord."""
    coord_dir = server.data_dir / "coord"
    with recover(server):
        become(coord_dir, SavedEpochs(4, 4))
    opening = SESSION, 0, int(Op.CREATE_SESSION), (), CreateSessionRequest(4000).encode()
    closing = SESSION, 0, int(Op.CLOSE_SESSION), (), b""
    batches = [
        Batch((epoch << 32) + 1, 0, [opening, (SESSION, 0, int(Op.CREATE), (), creation(path)), closing])
        for epoch, path in enumerate(PATHS, 1)
    ]
    machine = Machine()
    machine.replay(batches[0])
    snapshots.save(coord_dir / "snapshots", machine.zxid, machine.digest, machine.snapshot())
    log = Log.open(server.log_dir / "coord/log", after_zxid=machine.zxid)
    for batch in batches[1:]:
        log.append(batch.first_zxid, batch.last_zxid, batch.encode())
    log.close()
    metadata_files.save_extent(coord_dir, log.last_zxid, 4)
    return coord_dir


def creation(path: str) -> bytes:
    return CreateRequest(path, b"", OPEN, 0).encode()


def served(server: Config) -> list[str]:
    with recover(server) as recovered:
        for batch in recovered.history:
            recovered.machine.replay(batch)
        return [path for path in PATHS if path in recovered.machine.tree.nodes]


def on_disk(root: Path) -> list[str]:
    contents = b"".join(path.read_bytes() for path in root.rglob("*") if path.is_file())
    return [path for path in PATHS if path.encode() in contents]


def link_to_volume(directory: Path, root: Path) -> None:
    directory.rename(root / "volume")
    directory.symlink_to(root / "volume")


def unmount(mount_point: Path, root: Path) -> None:
    mount_point.rename(root / "unmounted")
    mount_point.mkdir()


def mount(mount_point: Path, root: Path) -> None:
    mount_point.rename(root / "hidden")
    (root / "unmounted").rename(mount_point)


@pytest.fixture
def standalone(tmp_path, monkeypatch) -> Config:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("time.sleep", lambda _: None)  # A rollback waits for the clock.
    Path("zoo.cfg").write_text(f"dataDir={tmp_path}/data\nclientPort=0\n")
    return Config(data_dir=tmp_path / "data")


def salvage() -> int:
    return main(["salvage", "zoo.cfg", "--write"])


# -- an empty mount point behind a link ---------------------------------------------------------------------


@pytest.mark.parametrize("name", NAMES)
def test_a_member_keeps_its_vote_until_the_volume_is_mounted(tmp_path, name):
    member = config(tmp_path / "data")
    link_to_volume(write_disk(member) / name, tmp_path)
    unmount(tmp_path / "volume", tmp_path)
    (tmp_path / "volume/lost+found").mkdir()
    (tmp_path / "volume/NOT_MOUNTED").touch()
    assert f"coord/{name}, but its target" in refusal(member, tmp_path)
    mount(tmp_path / "volume", tmp_path)
    assert not is_recovering(member)
    assert served(member) == PATHS


@pytest.mark.parametrize("name", NAMES)
def test_a_member_catches_up_once_the_volume_is_given_up(tmp_path, name):
    member = config(tmp_path / "data")
    link_to_volume(write_disk(member) / name, tmp_path)
    unmount(tmp_path / "volume", tmp_path)
    run_advice(refusal(member, tmp_path))
    assert is_recovering(member)


@pytest.mark.parametrize("name", NAMES)
def test_a_new_server_with_a_link_starts_repeatedly(standalone, tmp_path, name):
    (tmp_path / "volume").mkdir()
    (tmp_path / "data/coord").mkdir(parents=True)
    (tmp_path / "data/coord" / name).symlink_to(tmp_path / "volume")
    assert served(standalone) == served(standalone) == []


@pytest.mark.parametrize("is_deleted", [True, False], ids=["deleted", "emptied"])
def test_a_member_whose_plain_log_is_lost_catches_up_despite_an_empty_link(tmp_path, is_deleted):
    member = config(tmp_path / "data")
    coord_dir = write_disk(member)
    for name in NAMES:
        shutil.rmtree(coord_dir / name)
        (coord_dir / name).mkdir()
    link_to_volume(coord_dir / "snapshots", tmp_path)
    if is_deleted:
        (coord_dir / "log").rmdir()
    assert is_recovering(member)


@pytest.mark.parametrize("name", NAMES)
def test_salvage_changes_nothing_while_the_volume_is_absent(standalone, tmp_path, name):
    link_to_volume(write_disk(standalone) / name, tmp_path)
    unmount(tmp_path / "volume", tmp_path)
    assert salvage() == 1
    mount(tmp_path / "volume", tmp_path)
    assert served(standalone) == PATHS


def test_a_forgotten_log_directory_is_not_blamed_on_a_leftover_link(tmp_path):
    member = config(tmp_path / "data")
    coord_dir = write_disk(replace(member, data_log_dir=tmp_path / "logs"))
    (coord_dir / "log").mkdir()
    link_to_volume(coord_dir / "log", tmp_path)
    assert "expected a separate dataLogDir" in refusal(member, tmp_path)


# -- a log from before a salvage ----------------------------------------------------------------------------


def test_a_log_that_returns_is_neither_replayed_nor_deleted(standalone, tmp_path, caplog):
    log = write_disk(standalone) / "log"
    unmount(log, tmp_path)
    assert salvage() == 0
    mount(log, tmp_path)
    assert served(standalone) == served(standalone) == PATHS[:1]
    assert on_disk(tmp_path) == PATHS
    (warning,) = [record for record in caplog.records if record.levelno >= logging.WARNING]
    assert on_disk(warning.fields["directory"]) == PATHS[1:]
    assert main(["inspect", str(tmp_path / "data")]) == 0


@pytest.mark.parametrize("has_started", [False, True])
def test_a_second_salvage_names_a_returned_log_and_can_recover_it(standalone, tmp_path, capsys, has_started):
    """The steps are those of "Recover a returned log" in docs/howto/recovery.md."""
    coord_dir = write_disk(standalone)
    log = coord_dir / "log"
    unmount(log, tmp_path)
    assert salvage() == 0
    mount(log, tmp_path)
    if has_started:
        assert served(standalone) == PATHS[:1]
    capsys.readouterr()
    assert main(["salvage", "zoo.cfg"]) == 1
    assert re.search(
        r'lost: .*log ends before the snapshot.*"Recover a returned log"', capsys.readouterr().out
    )

    (coord_dir / "snapshots").rename(tmp_path / "later-snapshots")
    shutil.copytree(coord_dir / "salvaged-1/snapshots", coord_dir / "snapshots")
    for replaced in list(log.glob("replaced-*")):
        log.rename(tmp_path / "later-log")
        (tmp_path / "later-log" / replaced.name).rename(log)
    assert salvage() == 0
    assert served(standalone) == PATHS


def test_an_ordinary_second_salvage_reports_no_loss(standalone):
    coord_dir = write_disk(standalone)
    assert salvage() == 0
    assert served(standalone) == PATHS
    (coord_dir / "log/replaced-1").mkdir()  # The operator has deleted only the files.
    (coord_dir / "log/replaced-1.tar").touch()
    assert main(["salvage", "zoo.cfg"]) == 0


def test_a_returning_log_is_also_kept_if_the_accepted_epoch_is_lost(standalone, tmp_path):
    coord_dir = write_disk(standalone)
    (coord_dir / "epochs").write_text("damaged")
    unmount(coord_dir / "log", tmp_path)
    assert salvage() == 0
    mount(coord_dir / "log", tmp_path)
    assert served(standalone) == PATHS[:1]
    assert on_disk(tmp_path) == PATHS


def test_a_lost_accepted_epoch_does_not_raise_the_tokens_further(standalone):
    coord_dir = write_disk(standalone)
    (coord_dir / "epochs").write_text("damaged")
    assert main(["salvage", "zoo.cfg", "--write", "--raise-tokens-above", str(1 << 62)]) == 0
    assert metadata_files.load_epochs(coord_dir).accepted == 1 << 30


def test_a_log_that_reaches_the_snapshot_is_used(standalone, tmp_path):
    log = write_disk(standalone) / "log"
    before = sorted(log.iterdir())
    assert served(standalone) == PATHS
    assert sorted(log.iterdir()) == before


def test_two_replaced_logs_with_the_same_file_names_are_both_kept(tmp_path):
    for snapshot_zxid, path in enumerate(PATHS[:2], 10):
        log = Log.open(tmp_path)
        log.append(1, 1, path.encode())
        log.close()
        Log.open(tmp_path, after_zxid=snapshot_zxid).close()
    assert on_disk(tmp_path) == PATHS[:2]


def test_a_repair_keeps_a_replaced_log(tmp_path):
    log = Log.open(tmp_path / "log")
    log.append(1, 1, PATHS[0].encode())
    log.close()
    Log.open(tmp_path / "log", after_zxid=10).close()
    (tmp_path / "log.damaged").mkdir()
    damaged_log.repair(tmp_path / "log", 10, has_voted=False)
    assert on_disk(tmp_path) == PATHS[:1]


def test_a_data_directory_from_before_a_salvage_is_refused(standalone, tmp_path):
    server = replace(standalone, data_log_dir=tmp_path / "logs")
    Path("zoo.cfg").write_text(f"dataDir={tmp_path}/data\ndataLogDir={tmp_path}/logs\nclientPort=0\n")
    coord_dir = write_disk(server)
    metadata_files.save_owner(coord_dir, metadata_files.load_owner(coord_dir)._replace(ensemble="0" * 16))
    unmount(tmp_path / "data", tmp_path)
    assert salvage() == 0
    assert served(server) == []
    mount(tmp_path / "data", tmp_path)
    with pytest.raises(WrongDisk, match="different ensembles"):
        served(server)
    assert on_disk(tmp_path) == PATHS


# -- commands with working links ----------------------------------------------------------------------------


@pytest.mark.parametrize("name", NAMES)
def test_salvage_can_be_repeated_and_names_the_link(standalone, tmp_path, capsys, name):
    link_to_volume(write_disk(standalone) / name, tmp_path)
    assert salvage() == 0
    assert f"does not use {tmp_path / 'volume'}" in capsys.readouterr().out
    assert salvage() == 0
    assert "link" not in capsys.readouterr().out.replace(str(tmp_path), "")
    assert served(standalone) == PATHS


def test_salvage_works_with_a_link_to_a_volume_that_has_no_snapshot_yet(standalone, tmp_path):
    coord_dir = write_disk(standalone)
    shutil.rmtree(coord_dir / "log")
    log = Log.open(coord_dir / "log")
    log.append(1, 1, Batch(1, 0, [(0, 0, int(Op.NOOP), (), b"")]).encode())
    log.close()
    link_to_volume(coord_dir / "snapshots", tmp_path)
    snapshots.paths_after(tmp_path / "volume", 0)[0].unlink()
    assert salvage() == 0
    assert served(standalone) == []


def test_a_repeated_salvage_reports_that_the_first_one_has_kept_nothing(standalone, capsys):
    empty = Machine()
    snapshots.save(write_disk(standalone) / "unfinished", empty.zxid, empty.digest, empty.snapshot())
    assert salvage() == 0
    assert "\nlost: " in capsys.readouterr().out


@pytest.mark.parametrize("name", NAMES)
def test_restore_works_with_a_link_and_names_it(standalone, tmp_path, capsys, name):
    coord_dir = write_disk(standalone)
    for emptied in NAMES:
        shutil.rmtree(coord_dir / emptied)
        (coord_dir / emptied).mkdir()
    link_to_volume(coord_dir / name, tmp_path)
    a_backup(tmp_path / "backup")
    assert main(["restore", "backup", "zoo.cfg"]) == 0
    assert f"does not use {tmp_path / 'volume'}" in capsys.readouterr().out
    with recover(standalone) as recovered:
        assert recovered.machine.zxid


# -- copies -------------------------------------------------------------------------------------------------


def test_a_copy_of_a_link_does_not_give_a_second_server_the_log(standalone, tmp_path):
    link_to_volume(write_disk(standalone) / "log", tmp_path)
    shutil.copytree(tmp_path / "data", tmp_path / "copy", symlinks=True)
    with recover(standalone), pytest.raises(DirectoryInUse, match="the same link"):
        served(Config(data_dir=tmp_path / "copy"))
    assert served(standalone) == PATHS


async def test_both_links_can_lead_to_one_directory(standalone, tmp_path):
    coord_dir = write_disk(standalone)
    link_to_volume(coord_dir / "log", tmp_path)
    for path in (coord_dir / "snapshots").iterdir():
        path.rename(tmp_path / "volume" / path.name)
    (coord_dir / "snapshots").rmdir()
    (coord_dir / "snapshots").symlink_to(tmp_path / "volume")
    snapshots.save(tmp_path / "volume", 1, 0, [b"older"])
    with recover(standalone):
        await trio.to_thread.run_sync(snapshots.purge, coord_dir / "snapshots", 1)
    assert len(snapshots.paths_after(tmp_path / "volume", 0)) == 1


def test_the_refusal_of_a_copy_without_its_empty_log_names_the_remedy(standalone, tmp_path):
    a_backup(tmp_path / "backup")
    assert main(["restore", "backup", "zoo.cfg"]) == 0
    log = tmp_path / "data/coord/log"
    log.rmdir()
    with pytest.raises(StorageDamaged, match=f"run `mkdir {log}`"):
        served(standalone)
    log.mkdir()
    assert served(standalone) == []
