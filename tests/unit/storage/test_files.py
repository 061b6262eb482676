"""Durable replacement of files, the lock on a directory, the epochs, and helpful errors."""

from __future__ import annotations

import errno
import os
import pickle
import sys
from pathlib import Path

import pytest

from coord.storage import metadata_files
from coord.storage.files import (
    TEMPORARY_SUFFIX,
    DirectoryInUse,
    StorageDamaged,
    StorageFailed,
    lock_directory,
    make_directory,
    remove_temporary_files,
    replace_durably,
    wrap_os_errors,
)
from coord.storage.metadata_files import SavedEpochs


@pytest.mark.parametrize(
    ("number", "text"),
    [
        (errno.ENOSPC, "the disk is full"),
        (errno.EDQUOT, "the disk quota is exceeded"),
        (errno.EROFS, "the file system is read-only"),
        (errno.EIO, os.strerror(errno.EIO)),
    ],
)
def test_an_error_names_the_file_and_the_reason(number: int, text: str) -> None:
    with pytest.raises(StorageFailed) as caught, wrap_os_errors(Path("somewhere")):
        raise OSError(number, os.strerror(number))
    assert caught.value.file == Path("somewhere")
    assert text in caught.value.reason
    assert str(caught.value).startswith("somewhere: ")


def test_errors_travel_between_processes() -> None:
    damaged = pickle.loads(pickle.dumps(StorageDamaged(Path("f"), 3, "why")))
    assert (damaged.file, damaged.offset, damaged.reason) == (Path("f"), 3, "why")
    failed = pickle.loads(pickle.dumps(StorageFailed(Path("f"), "why")))
    assert (failed.file, failed.reason) == (Path("f"), "why")


def test_replacing_a_file(tmp_path: Path) -> None:
    path = tmp_path / "file"
    replace_durably(path, [b"one"])
    replace_durably(path, [b"t", b"wo"])
    assert path.read_bytes() == b"two"
    assert list(tmp_path.iterdir()) == [path]


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has /dev/full")
def test_a_full_disk_leaves_the_former_file(tmp_path: Path) -> None:
    """The temporary name is a link to /dev/full, so the kernel itself reports that there is no space."""
    metadata_files.save_epochs(tmp_path, SavedEpochs(2, 1))
    (tmp_path / f"epochs.{os.getpid()}{TEMPORARY_SUFFIX}").symlink_to("/dev/full")
    with pytest.raises(StorageFailed, match="epochs: the disk is full"):
        metadata_files.save_epochs(tmp_path, SavedEpochs(3, 1))
    assert metadata_files.load_epochs(tmp_path) == SavedEpochs(2, 1)
    assert [path.name for path in tmp_path.iterdir()] == ["epochs"]


def test_make_directory_creates_parents_and_is_idempotent(tmp_path: Path) -> None:
    make_directory(tmp_path / "a" / "b")
    make_directory(tmp_path / "a" / "b")
    assert (tmp_path / "a" / "b").is_dir()


# -- epochs -----------------------------------------------------------------------------------------------


def test_epochs_are_zero_until_saved(tmp_path: Path) -> None:
    assert metadata_files.load_epochs(tmp_path) is None
    metadata_files.save_epochs(tmp_path, SavedEpochs(5, 3))
    assert metadata_files.load_epochs(tmp_path) == SavedEpochs(5, 3)
    metadata_files.save_epochs(tmp_path, SavedEpochs(5, 3, recovering=True))
    assert metadata_files.load_epochs(tmp_path) == SavedEpochs(5, 3, recovering=True)


def test_impossible_epochs_are_refused(tmp_path: Path) -> None:
    for impossible in (SavedEpochs(1, 2), SavedEpochs(1, -1)):
        with pytest.raises(ValueError, match="beyond"):
            metadata_files.save_epochs(tmp_path, impossible)


@pytest.mark.slow
def test_damaged_epochs_are_refused(tmp_path: Path) -> None:
    metadata_files.save_epochs(tmp_path, SavedEpochs(5, 3, recovering=True))
    path = tmp_path / "epochs"
    data = path.read_bytes()
    for bit in range(len(data) * 8):
        changed = bytearray(data)
        changed[bit // 8] ^= 1 << bit % 8
        path.write_bytes(changed)
        with pytest.raises(StorageDamaged, match="epochs is damaged"):
            metadata_files.load_epochs(tmp_path)
    for size in range(len(data)):
        path.write_bytes(data[:size])
        with pytest.raises(StorageDamaged):
            metadata_files.load_epochs(tmp_path)


# -- the lock ---------------------------------------------------------------------------------------------


def test_one_process_cannot_lock_a_directory_twice(tmp_path: Path) -> None:
    with lock_directory(tmp_path), pytest.raises(DirectoryInUse), lock_directory(tmp_path):
        pass
    with lock_directory(tmp_path):
        pass


def test_the_lock_removes_what_a_crash_left(tmp_path: Path) -> None:
    (tmp_path / "snapshots").mkdir()
    leftovers = [
        tmp_path / f"epochs.1{TEMPORARY_SUFFIX}",
        tmp_path / "snapshots" / f"snapshot.1{TEMPORARY_SUFFIX}",
    ]
    for path in leftovers:
        path.write_bytes(b"half")
    (tmp_path / "keep").write_bytes(b"")
    with lock_directory(tmp_path):
        assert sorted(path.name for path in tmp_path.rglob("*")) == ["keep", "lock", "snapshots"]
    assert remove_temporary_files(tmp_path) == []
