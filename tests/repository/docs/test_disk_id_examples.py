"""The manual's ID for several disks changes exactly when data may be missing."""

from __future__ import annotations

import shutil

import pytest

from tests.repository.docs.documents import ROOT, blocks


@pytest.fixture
def functions(monkeypatch):
    monkeypatch.setattr("os.sync", lambda: None)  # it would flush every file system of the machine
    page = (ROOT / "docs/howto/broker_data.md").read_text(encoding="utf-8")
    names = {}
    for block in blocks(page):
        if "def load_" in block.text:
            exec(block.text, names)
    return names


@pytest.fixture
def disks(tmp_path):
    directories = [tmp_path / name for name in "abcd"]
    for directory in directories:
        directory.mkdir()
    return directories


def test_the_id_stays_when_disks_are_added(functions, disks):
    single = functions["load_disk_id"](disks[0])
    assert [functions["load_combined_id"](*disks[:count]) for count in (1, 2, 4, 4)] == [single] * 4


@pytest.mark.parametrize("lost", range(3))
def test_the_id_changes_once_when_a_disk_is_emptied_and_another_is_added(functions, disks, lost):
    load = functions["load_combined_id"]
    before = load(*disks[:3])
    shutil.rmtree(disks[lost])
    disks[lost].mkdir()
    assert before != load(*disks) == load(*disks)


def test_the_id_changes_when_a_disk_is_left_out(functions, disks):
    load = functions["load_combined_id"]
    assert load(*disks) != load(*disks[:3])
