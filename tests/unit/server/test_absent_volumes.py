"""A dangling link, or an empty `log` that a move has left behind, costs neither a vote nor data."""

from __future__ import annotations

import shlex
import shutil
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from coord.__main__ import main
from coord.config import Config
from coord.server.disk.writer import WriteTask, write_task
from coord.server.startup.log_volume import LogVolumeMissing, LogVolumeWaiter, record_snapshot
from coord.server.startup.recovery import recover
from coord.state.machine import Machine
from coord.storage import metadata_files, snapshots
from coord.storage.log import Log
from coord.storage.metadata_files import SavedEpochs
from coord.wire.log_entry import Batch
from coord.wire.peer_messages import Proposal
from coord.wire.records import Op
from coord.zab.interfaces import Epochs, WriteBatch
from tests.unit.operating.backups import a_backup
from tests.unit.server.test_recovery import become, config, files_in, is_recovering

pytestmark = pytest.mark.posix("creates symbolic links")

NAMES = ["log", "snapshots"]
ZXID = (4 << 32) + 1


def create_voter(member: Config) -> Path:
    """Create a disk whose snapshot has replaced every segment, and return dataDir/coord."""
    assert member.data_dir is not None
    coord_dir = member.data_dir / "coord"
    with recover(member):
        become(coord_dir, SavedEpochs(5, 4))
    machine = Machine()
    machine.apply(ZXID, 0, 0, Op.NOOP, (), b"")
    snapshots.save(coord_dir / "snapshots", machine.zxid, machine.digest, machine.snapshot())
    metadata_files.save_extent(coord_dir, ZXID, 4)
    return coord_dir


def unmount(directory: Path, root: Path) -> None:
    directory.rename(root / "unmounted")
    directory.symlink_to(root / "volume")


def refusal(member: Config, root: Path) -> str:
    before = files_in(root)
    with pytest.raises(LogVolumeMissing) as missing, recover(member):
        pass
    assert files_in(root) == before
    return str(missing.value)


def run_advice(message: str, index: int = 0) -> None:
    commands = [part for part in message.split("`") if part.startswith("rm")]
    for command in commands[index].split(" && "):
        _, *options, name = shlex.split(command)
        path = Path(name)
        if options == ["-d"] and path.is_dir():
            path.rmdir()
        else:
            path.unlink()


@pytest.mark.parametrize("name", NAMES)
async def test_a_member_waits_for_a_linked_volume(tmp_path: Path, name: str, autojump_clock: object) -> None:
    member = config(tmp_path / "data")
    link = create_voter(member) / name
    unmount(link, tmp_path)
    waiter = LogVolumeWaiter()
    with trio.fail_after(10):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(waiter.wait, member)
            await wait_all_tasks_blocked()
            assert str(link) in waiter.reason
            (tmp_path / "unmounted").rename(tmp_path / "volume")
    assert not is_recovering(member)


@pytest.mark.parametrize("name", NAMES)
def test_a_member_catches_up_once_a_link_is_given_up(tmp_path: Path, name: str) -> None:
    member = config(tmp_path / "data")
    unmount(create_voter(member) / name, tmp_path)
    run_advice(refusal(member, tmp_path))
    assert is_recovering(member)


def test_links_that_the_server_does_not_use_are_ignored(tmp_path: Path) -> None:
    member = replace(config(tmp_path / "data"), data_log_dir=tmp_path / "logs")
    coord_dir = create_voter(member)
    (coord_dir / "log").symlink_to(tmp_path / "absent")
    (tmp_path / "logs/coord/snapshots").symlink_to(tmp_path / "absent")
    assert not is_recovering(member)
    assert main(["inspect", str(coord_dir)]) == 0


@pytest.mark.parametrize("name", NAMES)
@pytest.mark.parametrize(
    "command",
    [
        "salvage zoo.cfg --write",
        "restore backup zoo.cfg",
        "restore data other.cfg",
        "inspect data",
        "migrate --to-zookeeper exported zoo.cfg",
    ],
)
def test_an_offline_command_changes_nothing(
    tmp_path: Path,
    name: str,
    command: str,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.chdir(tmp_path)
    unmount(create_voter(Config(data_dir=tmp_path / "data")) / name, tmp_path)
    a_backup(tmp_path / "backup")
    Path("zoo.cfg").write_text(f"dataDir={tmp_path}/data\nclientPort=0\n")
    Path("other.cfg").write_text(f"dataDir={tmp_path}/other\nclientPort=0\n")
    before = files_in(tmp_path)
    assert main(command.split()) == 1
    if "other.cfg" in command:  # The target of a failed restore is marked.
        (tmp_path / "other/coord/unfinished").rmdir()
        shutil.rmtree(tmp_path / "other")
    assert f"data/coord/{name}, but its target" in capsys.readouterr().err
    assert files_in(tmp_path) == before


@pytest.mark.parametrize("has_log", [True, False])
def test_a_young_member_catches_up_without_its_data_directory(tmp_path: Path, has_log: bool) -> None:
    member = replace(config(tmp_path / "data"), data_log_dir=tmp_path / "logs")
    coord_dir = tmp_path / "data/coord"
    log_dir = tmp_path / "logs/coord/log"
    with recover(member):
        pass
    batch = Batch(1 << 32 | 1, 0, [(0, 0, Op.NOOP, (), b"")])
    proposals = [Proposal(batch.first_zxid, batch.last_zxid, batch.encode())]
    with closing(Log.open(log_dir)) as journal:
        write_task(
            journal, coord_dir, WriteTask(WriteBatch(1, proposals=proposals, epochs=Epochs(1, 1)), False)
        )
    record_snapshot(coord_dir, log_dir.parent)
    shutil.rmtree(coord_dir)
    if not has_log:
        shutil.rmtree(log_dir)
    assert is_recovering(member)
    assert not (log_dir.parent / "has-snapshot").exists()


@pytest.fixture
def two_disks(tmp_path: Path) -> Config:
    member = replace(config(tmp_path / "data"), data_log_dir=tmp_path / "logs")
    create_voter(member)
    return member


@pytest.fixture
def with_leftover(two_disks: Config, tmp_path: Path) -> Config:
    """A member without the setting, whose dataDir is as 0.13.0 has left it."""
    (tmp_path / "data/coord/log").mkdir()
    (tmp_path / "data/coord/separate-log").write_bytes(b"")
    return replace(two_disks, data_log_dir=None)


def test_an_empty_log_does_not_defeat_the_marker(
    two_disks: Config, with_leftover: Config, tmp_path: Path
) -> None:
    assert "set dataLogDir again" in refusal(with_leftover, tmp_path)
    assert not is_recovering(two_disks)
    assert not (tmp_path / "data/coord/log").exists()


@pytest.mark.parametrize(("advice", "loses_vote"), [(0, True), (1, False)], ids=["lost", "moved back"])
def test_the_advice_for_an_empty_log_works(
    with_leftover: Config, tmp_path: Path, advice: int, loses_vote: bool
) -> None:
    run_advice(refusal(with_leftover, tmp_path), advice)
    assert is_recovering(with_leftover) == loses_vote


@pytest.mark.usefixtures("with_leftover")
def test_a_leftover_is_not_offered_as_the_log(two_disks: Config, tmp_path: Path) -> None:
    (tmp_path / "logs").rename(tmp_path / "unmounted")
    assert "found none of its files" in refusal(two_disks, tmp_path)


def test_a_leftover_that_cannot_be_listed_does_not_stop_a_start(two_disks: Config) -> None:
    leftover = two_disks.data_dir / "coord/log"
    shutil.rmtree(leftover, ignore_errors=True)
    leftover.touch()
    assert not is_recovering(two_disks)


def test_an_empty_log_can_be_moved_back(two_disks: Config, tmp_path: Path) -> None:
    (tmp_path / "logs/coord/log").rename(tmp_path / "data/coord/log")
    assert not is_recovering(replace(two_disks, data_log_dir=None))


def test_a_new_empty_log_does_not_count_if_writes_are_missing(two_disks: Config, tmp_path: Path) -> None:
    (tmp_path / "data/coord/log").mkdir()
    metadata_files.save_extent(tmp_path / "data/coord", ZXID + 1, 4)
    assert "set dataLogDir again" in refusal(replace(two_disks, data_log_dir=None), tmp_path)
