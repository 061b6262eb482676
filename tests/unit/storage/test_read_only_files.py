"""An archived file is a hard link, so a write-protected archive makes the server's own files read-only."""

import os
from pathlib import Path

import pytest

from coord.internal.system.file_locks import lock_file
from coord.operating.backups.archive_files import _locked
from coord.storage import snapshots
from coord.storage.files import StorageFailed, delete_large_files
from coord.storage.log import Log
from tests.unit.storage.other_user import SERVICE


@pytest.fixture
def directory(tmp_path, monkeypatch):
    """A directory of a user who must obey file modes. It is relative, because its parents may be root's."""
    is_root = hasattr(os, "geteuid") and os.geteuid() == 0
    monkeypatch.chdir(tmp_path)
    if is_root:
        os.chown(tmp_path, SERVICE, SERVICE)
        os.seteuid(SERVICE)
    yield Path()
    if is_root:
        os.seteuid(0)


def read_only_segment(directory, tail=b""):
    log = Log.open(directory)
    log.append(1, 1, b"payload")
    log.close()
    (segment,) = log.closed_segments()
    with segment.path.open("ab") as file:
        file.write(tail)
    segment.path.chmod(0o400)
    return segment.path


def test_a_read_only_log_is_opened_and_purged(directory):
    path = read_only_segment(directory)
    log = Log.open(directory)
    assert log.last_zxid == 1
    delete_large_files(log.purge(1))
    assert not path.exists()


def test_a_torn_write_in_a_read_only_segment_is_not_left_there(directory):
    read_only_segment(directory, b"torn")
    with pytest.raises(StorageFailed, match=r"(Permission|Access( is)?) denied"):
        Log.open(directory)


def test_a_read_only_snapshot_is_purged_unless_it_is_being_read(directory):
    old, new = (snapshots.save(directory, zxid, 0, [b"chunk"]) for zxid in (1, 2))
    old.chmod(0o400)
    with snapshots.pin(old):
        assert snapshots.purge(directory, 1) == 1
    assert snapshots.purge(directory, 1) == 2
    assert snapshots.paths_after(directory, 0) == [new]


def test_an_archive_with_a_read_only_lock_file_is_locked(directory):
    (directory / "lock").touch(0o400)
    with _locked(directory), pytest.raises(BlockingIOError), (directory / "lock").open("rb") as other:
        lock_file(other.fileno())
