"""How a member starts with intact, damaged or missing files."""

from __future__ import annotations

import errno
import os
import re
import shlex
import shutil
import sys
from dataclasses import replace
from pathlib import Path
from pkgutil import resolve_name
from typing import Any
from zlib import crc32

import pytest

from coord.config import Config, Member
from coord.config.membership import Membership
from coord.server.disk.writer import WriteTask, write_task
from coord.server.startup.disk_owner import WrongDisk
from coord.server.startup.log_volume import LogVolumeMissing
from coord.server.startup.recovering_voter import INITIALIZE
from coord.server.startup.recovery import recover
from coord.state.machine import ensemble_of
from coord.storage import metadata_files, unfinished
from coord.storage.files import DirectoryInUse, StorageDamaged, StorageFailed, UnknownFormat
from coord.storage.log import Log
from coord.storage.metadata_files import SavedEpochs
from coord.storage.segments import HEADER_BYTES, RECORD_HEADER_BYTES
from coord.wire.log_entry import Batch
from coord.wire.peer_messages import Proposal
from coord.wire.records import Op
from coord.zab.interfaces import Epochs, WriteBatch
from tests.unit.storage.crashes import Crashes

MEMBERS = {
    1: Member("127.0.0.1", 1001, 2001),
    2: Member("127.0.0.1", 1002, 2002),
    3: Member("127.0.0.1", 1003, 2003, "observer"),
}


def config(directory: Path, my_id: int = 1, *, db_autocreate: bool = False) -> Config:
    return Config(members=MEMBERS, my_id=my_id, data_dir=directory, db_autocreate=db_autocreate)


def become(root: Path, epochs: SavedEpochs) -> None:
    """Save the epochs, as a member does after joining a leader that has no history."""
    metadata_files.save_extent(root, 0, epochs.current)
    metadata_files.save_epochs(root, epochs)


def is_recovering(config: Config) -> bool:
    """Whether the member starts as a recovering voter. Also check that this state is durable."""
    with recover(config) as recovered:
        blank = recovered.peer.epochs.recovering
    assert config.data_dir is not None
    saved = metadata_files.load_epochs(config.data_dir / "coord")
    assert (saved is not None and saved.recovering) == blank
    return blank


def test_a_voter_with_an_empty_disk_is_recovering_until_it_is_admitted(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    assert is_recovering(config(tmp_path))
    assert "does not vote until" in caplog.text
    assert is_recovering(config(tmp_path)), "it was not admitted by starting once more"
    become(tmp_path / "coord", SavedEpochs(3, 3))
    caplog.clear()
    assert not is_recovering(config(tmp_path))
    assert caplog.text == ""


def test_a_wiped_voter_is_recovering(tmp_path: Path) -> None:
    with recover(config(tmp_path)):
        become(tmp_path / "coord", SavedEpochs(3, 3))
    assert not is_recovering(config(tmp_path))
    shutil.rmtree(tmp_path / "coord")
    assert is_recovering(config(tmp_path))


@pytest.mark.parametrize("started_before", [False, True])
def test_the_initialize_file_lets_a_member_vote_and_is_deleted(tmp_path: Path, started_before: bool) -> None:
    if started_before:
        assert is_recovering(config(tmp_path))
    marker = tmp_path / INITIALIZE
    marker.touch()
    assert not is_recovering(config(tmp_path))
    assert not marker.exists()
    assert not is_recovering(config(tmp_path))
    shutil.rmtree(tmp_path / "coord")
    assert is_recovering(config(tmp_path))


def test_the_initialize_file_counts_for_one_start_only(tmp_path: Path) -> None:
    with recover(config(tmp_path)):
        become(tmp_path / "coord", SavedEpochs(3, 3))
    (tmp_path / INITIALIZE).touch()
    assert not is_recovering(config(tmp_path))
    shutil.rmtree(tmp_path / "coord")
    assert is_recovering(config(tmp_path))


def test_a_voter_that_has_lost_its_log_is_recovering(tmp_path: Path) -> None:
    two_disks = replace(config(tmp_path / "data"), data_log_dir=tmp_path / "log")
    with recover(two_disks):
        become(tmp_path / "data" / "coord", SavedEpochs(5, 4))
    assert not is_recovering(two_disks)
    shutil.rmtree(tmp_path / "log")
    with pytest.raises(LogVolumeMissing) as missing, recover(two_disks):
        pass
    create, copy = (shlex.split(command) for command in str(missing.value).split("`")[1].split(" && "))
    assert (create[:2], copy[0]) == (["mkdir", "-p"], "cp")
    Path(create[2]).mkdir(parents=True)
    shutil.copy(*copy[1:])
    with recover(two_disks) as recovered:
        assert recovered.peer.epochs == Epochs(5, 0, recovering=True), (
            "what it has accepted is still accepted"
        )
    assert is_recovering(two_disks)


def test_a_standalone_server_that_has_lost_its_log_does_not_start(tmp_path: Path) -> None:
    alone = Config(data_dir=tmp_path / "data", data_log_dir=tmp_path / "log")
    observed = replace(alone, members={one: replace_role(member) for one, member in MEMBERS.items()}, my_id=1)
    for only_voter in (alone, observed):
        with recover(only_voter):
            become(tmp_path / "data" / "coord", SavedEpochs(1, 1))
        shutil.rmtree(tmp_path / "log" / "coord" / "log")
        for _ in ("now", "and when it is started again"):
            with pytest.raises(StorageDamaged, match="the log directory is missing"), recover(only_voter):
                pass
        shutil.rmtree(tmp_path / "data")


def files_in(directory: Path) -> dict[Path, bytes | None]:
    return {path: path.read_bytes() if path.is_file() else None for path in directory.rglob("*")}


@pytest.mark.parametrize("members", [MEMBERS, {}], ids=["member", "standalone"])
def test_a_start_without_the_log_volume_changes_nothing(tmp_path: Path, members: dict) -> None:
    two_disks = replace(config(tmp_path / "data"), members=members, data_log_dir=tmp_path / "log")
    with recover(two_disks):
        become(tmp_path / "data" / "coord", SavedEpochs(5, 4))
    (tmp_path / "log").rename(tmp_path / "volume")
    (tmp_path / "log").mkdir()
    before = files_in(tmp_path)
    with pytest.raises(LogVolumeMissing, match="mount the volume"), recover(two_disks):
        pass
    assert files_in(tmp_path) == before
    (tmp_path / "log").rmdir()
    (tmp_path / "volume").rename(tmp_path / "log")
    assert not is_recovering(two_disks)


@pytest.mark.parametrize("members", [MEMBERS, {}], ids=["member", "standalone"])
@pytest.mark.parametrize("names_data_dir", [False, True])
def test_a_start_without_a_separate_data_log_dir_changes_nothing(
    tmp_path: Path, members: dict, names_data_dir: bool
) -> None:
    two_disks = replace(config(tmp_path / "data"), members=members, data_log_dir=tmp_path / "log")
    with recover(two_disks):
        become(tmp_path / "data" / "coord", SavedEpochs(5, 4))
    one_disk = replace(two_disks, data_log_dir=two_disks.data_dir if names_data_dir else None)
    before = files_in(tmp_path)
    with pytest.raises(LogVolumeMissing, match="set dataLogDir again"), recover(one_disk):
        pass
    assert files_in(tmp_path) == before
    assert not is_recovering(two_disks)


@pytest.fixture
def without_setting(tmp_path: Path) -> Config:
    """The configuration of a voter whose log is in a dataLogDir that is no longer set."""
    one_disk = config(tmp_path / "data")
    with recover(replace(one_disk, data_log_dir=tmp_path / "log")):
        become(tmp_path / "data" / "coord", SavedEpochs(5, 4))
    return one_disk


def test_a_member_catches_up_once_its_separate_log_is_given_up(without_setting: Config) -> None:
    with pytest.raises(LogVolumeMissing) as missing, recover(without_setting):
        pass
    program, marker = shlex.split(str(missing.value).split("`")[1])
    assert program == "rm"
    Path(marker).unlink()
    assert is_recovering(without_setting)


def test_a_log_that_was_moved_back_is_the_only_log(without_setting: Config, tmp_path: Path) -> None:
    (tmp_path / "log/coord/log").rename(tmp_path / "data/coord/log")
    assert not is_recovering(without_setting)
    shutil.rmtree(tmp_path / "data/coord/log")
    assert is_recovering(without_setting)


def test_the_repair_of_a_log_that_was_moved_back_resumes(without_setting: Config, tmp_path: Path) -> None:
    (tmp_path / "log/coord/log").rename(tmp_path / "data/coord/log.kept")
    assert is_recovering(without_setting)


def test_an_interrupted_restore_is_not_taken_for_a_lost_setting(
    without_setting: Config, tmp_path: Path
) -> None:
    unfinished.begin(tmp_path / "data/coord")
    with pytest.raises(unfinished.CommandInterrupted), recover(without_setting):
        pass


@pytest.mark.parametrize(
    "log_dir", [None, "data", pytest.param("link", marks=pytest.mark.posix("creates a symbolic link"))]
)
def test_a_member_catches_up_if_its_only_log_is_deleted(tmp_path: Path, log_dir: str | None) -> None:
    one_disk = config(tmp_path / "data")
    if log_dir == "link":
        (tmp_path / "link").symlink_to(tmp_path / "data")
    with recover(replace(one_disk, data_log_dir=tmp_path / log_dir if log_dir else None)):
        become(tmp_path / "data" / "coord", SavedEpochs(5, 4))
    shutil.rmtree(tmp_path / "data/coord/log")
    assert is_recovering(one_disk)


def test_a_log_volume_that_has_lost_only_its_owner_is_used(tmp_path: Path) -> None:
    two_disks = replace(config(tmp_path / "data"), data_log_dir=tmp_path / "log")
    with recover(two_disks):
        become(tmp_path / "data" / "coord", SavedEpochs(5, 4))
    (tmp_path / "log" / "coord" / "owner").unlink()
    assert not is_recovering(two_disks)


@pytest.mark.slow
def test_a_crash_in_the_first_start_does_not_look_like_a_missing_log_volume(tmp_path: Path) -> None:
    def two_disks(root: Path) -> Config:
        return replace(config(root / "data"), data_log_dir=root / "log")

    root = tmp_path / "root"
    root.mkdir()
    with Crashes(root, tmp_path / "crashed") as crashes, recover(two_disks(root)):
        pass
    assert all(is_recovering(two_disks(image)) for image in crashes.images)


def test_a_start_that_fails_does_not_hide_that_the_log_was_lost(tmp_path: Path) -> None:
    alone = Config(data_dir=tmp_path / "data", data_log_dir=tmp_path / "log")
    with recover(alone):
        become(tmp_path / "data" / "coord", SavedEpochs(5, 4))
    shutil.rmtree(tmp_path / "log" / "coord" / "log")
    damaged = tmp_path / "data" / "coord" / "snapshots" / f"snapshot.{4 << 32 | 1:016x}"
    damaged.parent.mkdir(exist_ok=True)
    damaged.write_bytes(b"damaged")
    for _ in range(2):
        with pytest.raises(StorageDamaged), recover(alone):
            pass
        damaged.unlink(missing_ok=True)


def test_which_members_vote_with_an_empty_disk(tmp_path: Path) -> None:
    assert not is_recovering(config(tmp_path / "trusted", db_autocreate=True))
    assert is_recovering(config(tmp_path / "observer", my_id=3)), "it may become a voter"
    assert not is_recovering(Config(data_dir=tmp_path / "alone"))
    two = {one: replace_role(member) for one, member in MEMBERS.items()}
    assert not is_recovering(replace(config(tmp_path / "only voter"), members=two)), "it asks nobody"


def replace_role(member: Member) -> Member:
    return member if member.peer_port == 1001 else member._replace(role="observer")


# -- files that are missing -------------------------------------------------------------------------------


def write_history(root: Path, *segments: range) -> list[Path]:
    """Write entries of epoch 1 by their counters, as the server does, and return the files of the log."""
    journal = Log.open(root / "log")
    for counters in segments:
        zxids = [1 << 32 | counter for counter in counters]
        entries = [Batch(zxid, 0, [(0, 0, Op.NOOP, (), b"")]) for zxid in zxids]
        proposals = [Proposal(entry.first_zxid, entry.last_zxid, entry.encode()) for entry in entries]
        write_task(journal, root, WriteTask(WriteBatch(1, proposals=proposals, epochs=Epochs(1, 1)), True))
    journal.close()
    return sorted((root / "log").iterdir())


@pytest.mark.parametrize("lost", [slice(None), slice(2, None), slice(1, None)], ids=["all", "newest", "two"])
def test_a_log_that_has_lost_its_newest_files_is_noticed(tmp_path: Path, lost: slice) -> None:
    for member in (config(tmp_path / "member"), Config(data_dir=tmp_path / "alone")):
        assert member.data_dir is not None
        files = write_history(member.data_dir / "coord", range(1, 4), range(4, 7), range(7, 9))
        with recover(member) as recovered:
            assert (recovered.peer.history.logged, recovered.peer.epochs.recovering) == (1 << 32 | 8, False)
        for file in files[lost]:
            file.unlink()
        if member.members:
            assert is_recovering(member)
            assert is_recovering(member), "it was not admitted by starting once more"
        else:
            with (
                pytest.raises(StorageDamaged, match="missing: the snapshots and the log end at"),
                recover(member),
            ):
                pass


def test_a_log_without_its_snapshots_is_set_aside(tmp_path: Path) -> None:
    member = config(tmp_path)
    first, second = write_history(tmp_path / "coord", range(1, 4), range(4, 7))
    first.unlink()  # as if a snapshot had made it needless
    with recover(member) as recovered:
        assert (recovered.peer.history.logged, recovered.peer.epochs.recovering) == (0, True)
    assert (tmp_path / "coord" / "log.damaged" / second.name).exists()
    assert is_recovering(member)


def test_entries_that_were_truncated_are_not_missed(tmp_path: Path) -> None:
    root = tmp_path / "coord"
    write_history(root, range(1, 4), range(4, 7))
    journal = Log.open(root / "log")
    write_task(journal, root, WriteTask(WriteBatch(2, truncate=1 << 32 | 2), False))
    journal.close()
    assert not is_recovering(config(tmp_path))


def test_an_older_version_may_have_truncated_the_log(tmp_path: Path) -> None:
    root = tmp_path / "coord"
    files = write_history(root, range(1, 4), range(4, 7))
    metadata_files.save_line(root / "epochs", "accepted=2 current=2")  # as older versions write it
    files[1].unlink()
    assert not is_recovering(config(tmp_path))


# -- files that are damaged -------------------------------------------------------------------------------


def flip(path: Path, offset: int) -> None:
    data = bytearray(path.read_bytes())
    data[offset] ^= 1
    path.write_bytes(data)


HISTORY = range(1, 4), range(4, 7), range(7, 9)
DAMAGE = {
    "last record": (lambda root: flip(max((root / "log").iterdir()), -RECORD_HEADER_BYTES - 1), 7),
    "older segment": (lambda root: flip(min((root / "log").iterdir()), -RECORD_HEADER_BYTES - 1), 2),
    "header": (lambda root: flip(sorted((root / "log").iterdir())[1], 0), 3),
    "epochs": (lambda root: flip(root / "epochs", 0), 8),
    "extent": (lambda root: flip(root / "extent", 0), 8),
    "snapshot": (lambda root: write_bytes(root / "snapshots" / f"snapshot.{1 << 32 | 9:016x}", b"rot"), 8),
}


def write_bytes(path: Path, data: bytes) -> None:
    path.parent.mkdir(exist_ok=True)
    path.write_bytes(data)


@pytest.mark.parametrize("kind", DAMAGE)
def test_a_member_with_damaged_files_keeps_the_valid_part_and_is_recovering(
    tmp_path: Path, kind: str
) -> None:
    damage, last = DAMAGE[kind]
    write_history(tmp_path / "coord", *HISTORY)
    damage(tmp_path / "coord")
    for _ in ("now", "and when it is started again"):
        with recover(config(tmp_path)) as recovered:
            assert [batch.first_zxid & 0xFF for batch in recovered.history] == [*range(1, last + 1)]
            assert recovered.peer.epochs == Epochs(1, 1, recovering=True)
    assert (tmp_path / "coord" / "log.damaged").exists()


@pytest.mark.parametrize("kind", DAMAGE)
def test_an_only_voter_with_damaged_files_does_not_start(tmp_path: Path, kind: str) -> None:
    damage, _ = DAMAGE[kind]
    root = tmp_path / "coord"
    write_history(root, *HISTORY)
    damage(root)
    before = {path: path.read_bytes() for path in root.rglob("*") if path.is_file()}
    with pytest.raises(StorageDamaged), recover(Config(data_dir=tmp_path)):
        pass
    assert before.items() <= {path: path.read_bytes() for path in root.rglob("*") if path.is_file()}.items()


def test_the_epochs_are_written_again_at_each_start(tmp_path: Path) -> None:
    """The sync of the last write may have failed; what is read is then in the page cache only."""
    write_history(tmp_path / "coord", *HISTORY)
    before = (tmp_path / "coord" / "epochs").stat().st_ino
    with recover(config(tmp_path)) as recovered:
        assert recovered.peer.epochs == Epochs(1, 1)
    assert (tmp_path / "coord" / "epochs").stat().st_ino != before


@pytest.mark.slow
def test_a_crash_during_the_repair_loses_nothing_more(tmp_path: Path) -> None:
    root = tmp_path / "root"
    write_history(root / "coord", range(1, 4))
    flip(max((root / "coord" / "log").iterdir()), -RECORD_HEADER_BYTES - 1)
    with Crashes(root, tmp_path / "crashed") as crashes, recover(config(root)):
        pass
    halfway = [left for left in crashes.images if (left / "coord" / "log.kept").exists()]
    assert any(not (left / "coord" / "log").exists() for left in halfway)
    for left in halfway:
        with recover(config(left)) as recovered:
            assert recovered.peer.epochs.recovering
            assert len(recovered.history) == 2


def test_damaged_files_do_not_fill_the_disk(tmp_path: Path) -> None:
    """The disk has a bad region. Only the log from when this member could vote last is kept."""
    root = tmp_path / "coord"
    write_history(root, *HISTORY)
    for _ in range(2):
        flip(max((root / "log").iterdir()), HEADER_BYTES)
        with recover(config(tmp_path)) as recovered:
            assert recovered.peer.epochs.recovering
    assert len(list((root / "log.damaged").iterdir())) == 3
    assert sorted(path.name for path in root.iterdir() if path.is_dir()) == ["log", "log.damaged"]


def test_a_snapshot_without_read_permission_is_not_damaged(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The server was once run as root, for example. Otherwise every member would throw its data away."""
    root = tmp_path / "coord"
    files = write_history(root, *HISTORY)
    snapshot = root / "snapshots" / f"snapshot.{1 << 32 | 6:016x}"
    write_bytes(snapshot, b"")
    for file in files[:2]:
        file.unlink()
    refuse_to_open(monkeypatch, snapshot, errno.EACCES)
    with pytest.raises(StorageFailed, match="Permission denied"), recover(config(tmp_path)):
        pass
    assert snapshot.exists()


def test_the_log_decides_whether_other_members_vote(tmp_path: Path) -> None:
    """zoo.cfg still lists another voter, but that one was removed, so no member could help."""
    root = tmp_path / "coord"
    write_history(root, *HISTORY)
    now = Membership({1: MEMBERS[1], 3: MEMBERS[3]}, version=1 << 32 | 9)
    batch = Batch(1 << 32 | 9, 0, [(0, 0, Op.SET_MEMBERS, (), str(now).encode())], 2)
    journal = Log.open(root / "log")
    proposals = [Proposal(batch.first_zxid, batch.last_zxid, batch.encode())]
    write_task(journal, root, WriteTask(WriteBatch(1, proposals=proposals), True))
    journal.close()
    flip(root / "epochs", 0)
    with pytest.raises(StorageDamaged), recover(config(tmp_path)):
        pass


def test_files_of_a_later_version_are_left_alone(tmp_path: Path) -> None:
    """They are not damaged. Otherwise every member would throw its data away after a downgrade."""
    root = tmp_path / "coord"
    write_history(root, *HISTORY)
    text = b"accepted=1 current=1 and=more"
    (root / "epochs").write_bytes(text + b" crc=%08x\n" % crc32(text))
    with pytest.raises(UnknownFormat), recover(config(tmp_path)):
        pass
    assert (root / "epochs").read_bytes().startswith(text)


def refuse_to_open(monkeypatch: pytest.MonkeyPatch, refused: Path, why: int) -> None:
    opener = "coord.internal.system.windows.files._open" if sys.platform == "win32" else "os.open"
    opened = Path.open
    opened_by_fd = resolve_name(opener)

    def open_path(path: Path, *args: Any, **options: Any) -> Any:
        if path == refused:
            raise OSError(why, os.strerror(why))
        return opened(path, *args, **options)

    def open_fd(path: Any, *args: Any, **options: Any) -> int:
        if Path(path) == refused:
            raise OSError(why, os.strerror(why))
        return opened_by_fd(path, *args, **options)

    monkeypatch.setattr(Path, "open", open_path)
    monkeypatch.setattr(opener, open_fd)


def test_a_sector_that_cannot_be_read_is_damage(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    files = write_history(tmp_path / "coord", *HISTORY)
    refuse_to_open(monkeypatch, files[-1], errno.EIO)
    with recover(config(tmp_path)) as recovered:
        assert len(recovered.history) == 6
        assert recovered.peer.epochs.recovering


# -- the owner of the disk --------------------------------------------------------------------------------


def test_two_servers_do_not_share_the_directory_of_their_logs(tmp_path: Path) -> None:
    first, second = (Config(data_dir=tmp_path / name, data_log_dir=tmp_path / "log") for name in ("a", "b"))
    used = pytest.raises(DirectoryInUse, match=re.escape(f"{tmp_path / 'log/coord'} is in use by process"))
    with recover(first), used, recover(second):
        pass
    mismatch = re.escape(f"whose dataDir is {first.data_dir}, not {second.data_dir}")
    with pytest.raises(WrongDisk, match=mismatch), recover(second):
        pass
    with recover(replace(second, data_log_dir=None)):
        pass
    with pytest.raises(WrongDisk, match="belong to different servers"), recover(second):
        pass
    with recover(first):
        pass


def test_one_directory_may_have_two_names(tmp_path: Path) -> None:
    (tmp_path / "data").mkdir()
    (tmp_path / "log").symlink_to(tmp_path / "data")
    with recover(Config(data_dir=tmp_path / "data", data_log_dir=tmp_path / "log")):
        pass


def test_a_server_does_not_start_empty_while_a_takeover_is_staged(tmp_path: Path) -> None:
    (tmp_path / "coord-prepared").mkdir()
    with pytest.raises(WrongDisk, match="start with --take-over again"), recover(Config(data_dir=tmp_path)):
        pass
    (tmp_path / "coord-prepared").rmdir()
    with recover(Config(data_dir=tmp_path)):
        (tmp_path / "coord-prepared").mkdir()
    with recover(Config(data_dir=tmp_path)):
        pass  # it has data


@pytest.mark.parametrize(("whose", "mine"), [(2, 1), (0, 1), (1, 0)])
def test_the_disk_of_another_member_is_refused(tmp_path: Path, whose: int, mine: int) -> None:
    members = {member_id: Member("127.0.0.1", 1000 + member_id, 2000 + member_id) for member_id in (0, 1, 2)}
    with recover(Config(members=members, my_id=whose, data_dir=tmp_path)):
        pass
    this = Config(members=members, my_id=mine, data_dir=tmp_path)
    with pytest.raises(WrongDisk, match=f"to member {whose}, but this is member {mine}"), recover(this):
        pass
    for _ in ("a member may become standalone", "and once more"):
        with recover(Config(data_dir=tmp_path)):
            pass


def test_a_log_outlives_the_directory_of_its_data(tmp_path: Path) -> None:
    two_disks = replace(config(tmp_path / "data"), data_log_dir=tmp_path / "log")
    with recover(two_disks):
        pass
    shutil.rmtree(tmp_path / "data")
    assert is_recovering(two_disks)
    assert is_recovering(two_disks)


def test_a_disk_has_the_ensembles_id_as_soon_as_that_is_committed(tmp_path: Path) -> None:
    """The first leader's secret is committed if any entry follows it."""
    root = tmp_path / "coord"
    secret = Batch(1 << 32 | 1, 0, [(0, 0, Op.SET_SECRET, (), bytes(32))])
    later = Batch(1 << 32 | 2, 0, [(0, 0, Op.NOOP, (), b"")])
    found = []
    for batch in (secret, later):
        journal = Log.open(root / "log")
        proposal = Proposal(batch.first_zxid, batch.last_zxid, batch.encode())
        write_task(journal, root, WriteTask(WriteBatch(1, proposals=[proposal], epochs=Epochs(1, 1)), False))
        journal.close()
        with recover(config(tmp_path)) as recovered:
            found.append(recovered.ensemble)
    assert found == ["", ensemble_of(bytes(32))]
    owner = metadata_files.load_owner(root)
    assert owner is not None
    assert owner.ensemble == found[1]
