"""One start as root does not keep the service user from locking the archive."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from coord.operating.backups.archive_files import _locked
from coord.storage.files import StorageFailed
from tests.unit.storage.other_user import SERVICE, only_root


@pytest.fixture
def lock(tmp_path, monkeypatch):
    """The path of an archive's lock. It is relative, because only root may enter the parent directories."""
    os.chown(tmp_path, SERVICE, SERVICE)
    monkeypatch.chdir(tmp_path)
    return Path("lock")


def owner_while_locked(lock, user):
    os.seteuid(user)
    try:
        with _locked(lock.parent):
            return lock.stat().st_uid
    finally:
        os.seteuid(0)


@only_root
def test_the_archive_lock_gets_the_owner_of_its_directory(lock):
    assert owner_while_locked(lock, 0) == SERVICE


@only_root
def test_an_archive_lock_of_root_is_replaced(lock):
    lock.touch(0o640)
    assert owner_while_locked(lock, SERVICE) == SERVICE


@only_root
def test_an_archive_lock_of_another_user_is_kept(lock):
    lock.touch(0o640)
    os.chown(lock, SERVICE + 1, SERVICE + 1)
    with pytest.raises(StorageFailed, match="Permission denied"):
        owner_while_locked(lock, SERVICE)
