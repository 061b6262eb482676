"""A copy of a disk that shares its original's archive overwrites nothing, and no restore mixes the two."""

from __future__ import annotations

import errno
import fcntl
import os
import shutil
from dataclasses import replace
from pathlib import Path

import pytest

import coord
from coord.config import Config, Member
from coord.operating.backups import archiver
from coord.operating.backups.archive_files import archive
from coord.operating.backups.archive_history import deployment_addresses
from coord.operating.backups.archive_reader import DataNotFound, find_files, read_batches, replay
from coord.storage.files import StorageDamaged
from coord.testing import embedded_server
from tests.support.waiting import until
from tests.unit.operating.test_archive import Disk, update


@pytest.fixture
def disks(tmp_path: Path) -> tuple[Disk, Disk]:
    """Two disks whose entries have the same zxids, but other timestamps."""
    return Disk(tmp_path / "original"), Disk(tmp_path / "copy", time_ms=5)


def contents(directory: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in directory.iterdir()}


@pytest.mark.parametrize("evidence", ["addresses", "lineage", "first record"])
def test_a_copy_gets_its_own_directory(evidence: str, disks: tuple[Disk, Disk], tmp_path: Path) -> None:
    (original, copy), top = disks, tmp_path / "archive"
    assert update(top / "1", original, original.write(1), address="zk1:3888") == "1"
    before = contents(top / "1")
    if evidence != "first record":
        copy.time_ms = 0
    address = "staging1:3888" if evidence == "addresses" else "zk1:3888"
    tag = 8 if evidence == "lineage" else 7
    assert update(top / "1", copy, copy.write(3), tag=tag, address=address) == "1.2"
    assert contents(top / "1") == before
    assert update(top / "1", original, original.write(1), reached=3, address="zk1:3888") == "1"
    with pytest.raises(
        DataNotFound, match=f"several ensembles.*\n.*/1: .* host-7 .*\n.*/1.2: .* host-{tag} "
    ):
        find_files(top)
    assert [replay(find_files(top / name))[0].zxid for name in ("1", "1.2")] == [6, 9]


def test_a_server_keeps_its_directory_when_the_other_is_moved_away(
    disks: tuple[Disk, Disk], tmp_path: Path
) -> None:
    (original, copy), top = disks, tmp_path / "archive"
    update(top / "1", copy, copy.write(1), tag=8)
    assert update(top / "1", original, original.write(1)) == "1.2"
    shutil.rmtree(top / "1")
    assert update(top / "1", original, original.write(1), reached=3) == "1.2"
    assert replay(find_files(top))[0].zxid == 6


def test_members_with_different_ids_and_histories_are_not_read_together(
    disks: tuple[Disk, Disk], tmp_path: Path
) -> None:
    (original, copy), top = disks, tmp_path / "archive"
    update(top / "1", original, original.write(1))
    update(top / "2", copy, copy.write(2), tag=8)
    with pytest.raises(DataNotFound, match="several ensembles"):
        find_files(top)


def test_a_replaced_member_continues_the_directory_of_an_older_version(tmp_path: Path) -> None:
    """The replacement has another address, and is behind at first."""
    lost, new = Disk(tmp_path / "lost"), Disk(tmp_path / "new")
    top = tmp_path / "archive"
    archive(top / "2", lost.snapshots, lost.write(1), 0)
    assert update(top / "2", lost, lost.write(1), address="zk1 zk2 zk3") == "2"
    assert update(top / "2", new, new.write(1), address="zk1 zk4 zk3") == "2"
    assert update(top / "2", new, new.write(2), reached=3, address="zk1 zk4 zk3") == "2"
    assert replay(find_files(top))[0].zxid == 9


def test_a_standalone_server_that_is_behind_the_archive_gets_its_own_directory(tmp_path: Path) -> None:
    ahead, behind = Disk(tmp_path / "ahead"), Disk(tmp_path / "behind")
    first = tmp_path / "archive/0"
    assert update(first, ahead, ahead.write(2), tag=0) == "0"
    assert update(first, behind, behind.write(1), tag=0) == "0.2"


def test_a_copy_keeps_its_directory_after_it_has_purged_the_evidence(
    disks: tuple[Disk, Disk], tmp_path: Path
) -> None:
    (original, copy), first = disks, tmp_path / "archive/0"
    update(first, original, original.write(1), tag=0)
    assert update(first, copy, copy.write(1)) == "0.2"
    assert update(first, copy, copy.write(1)[1:], reached=3) == "0.2"


def test_an_unreadable_history_of_a_copy_does_not_stop_the_original(tmp_path: Path) -> None:
    original, first = Disk(tmp_path / "original"), tmp_path / "archive/0"
    update(first, original, original.write(1))
    (tmp_path / "archive/0.2/history").mkdir(parents=True)
    assert update(first, original, original.write(1)) == "0"


def test_older_versions_have_mixed_two_histories(disks: tuple[Disk, Disk], tmp_path: Path) -> None:
    (original, copy), top = disks, tmp_path / "archive"
    archive(top / "1", original.snapshots, original.write(1), 0)
    archive(top / "2", copy.snapshots, copy.write(2), 0)
    with pytest.raises(StorageDamaged, match="two ensembles have written to this archive"):
        list(read_batches(find_files(top).segments, 0))


def test_a_file_system_without_locks_is_still_archived_to(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    flock = fcntl.flock

    def refuse(file: object, operation: int) -> None:
        if "archive" in Path(str(getattr(file, "name", ""))).parts:
            raise OSError(errno.ENOLCK, os.strerror(errno.ENOLCK))
        flock(file, operation)

    monkeypatch.setattr(fcntl, "flock", refuse)
    disk = Disk(tmp_path)
    update(tmp_path / "archive/1", disk, disk.write(2))
    monkeypatch.undo()
    assert replay(find_files(tmp_path / "archive"))[0].zxid == 6


def test_only_configured_addresses_identify_a_deployment() -> None:
    members = {1: Member("zk1", 2888, 3888), 2: Member("0.0.0.0", 2888, 3888), 3: Member("zk3", 2888, 3888)}
    static = Config(members=members, my_id=1)
    assert deployment_addresses(static) == {"zk1:3888", "zk3:3888"}
    assert deployment_addresses(replace(static, joins=True, join_name="ZK:3888")) == {"zk1:3888", "zk:3888"}
    assert deployment_addresses(Config()) == set()


@pytest.mark.nightly
async def test_standalone_servers_on_copies_of_one_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(archiver, "POLL_SECONDS", 0.01)
    top = tmp_path / "archive"

    async def serve(disk: str, path: str) -> None:
        async with (
            embedded_server(data_dir=tmp_path / disk, archive_dir=top, snap_count=5) as server,
            coord.connect(server.connect_string) as zk,
        ):
            for _ in range(10):
                await zk.create(path, sequential=True)
            await until(
                lambda: any(path.encode() in file.read_bytes() for file in top.rglob("log." + "?" * 16)),
                f"{path} is archived",
            )
            if disk == "copy":
                await until(lambda: "also has another history" in caplog.text, "the copy warns")

    await serve("original", "/before")
    shutil.copytree(tmp_path / "original", tmp_path / "copy")
    await serve("original", "/production")
    assert "another history" not in caplog.text
    await serve("copy", "/staging")
    with pytest.raises(DataNotFound, match="several ensembles"):
        find_files(top)
    (first,) = top.glob("*/0")
    assert {"before", "production"} <= {path[1:-10] for path in replay(find_files(first))[0].tree.nodes}
    assert not any(b"/staging" in data for data in contents(first).values())
