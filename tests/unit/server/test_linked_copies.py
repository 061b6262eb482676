"""A copy of a server's directories does not start while its links lead to the original's files."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from coord.config import Config
from coord.operating.commands import salvage
from coord.server.startup.disk_owner import WrongDisk
from tests.unit.server.test_returning_volumes import PATHS, link_to_volume, served, write_disk

pytestmark = pytest.mark.posix("creates symbolic links")

LINKS = ["data/coord", "data/coord/log", "data/coord/snapshots", "logs/coord", "logs/coord/log"]


def server_in(root: Path, link: str) -> Config:
    return Config(data_dir=root / "data", data_log_dir=root / "logs" if link.startswith("logs") else None)


@pytest.fixture(params=LINKS)
def link(request, tmp_path) -> str:
    """Write the original's directories, and return the path that is a link."""
    write_disk(server_in(tmp_path / "original", request.param))
    link_to_volume(tmp_path / "original" / request.param, tmp_path)
    return request.param


def test_a_copy_with_the_same_link_is_refused(tmp_path, link):
    shutil.copytree(tmp_path / "original", tmp_path / "copy", symlinks=True)
    for _ in range(2):
        with pytest.raises(WrongDisk, match="cp -rL"):
            served(server_in(tmp_path / "copy", link))
        assert served(server_in(tmp_path / "original", link)) == PATHS


def test_a_copy_of_the_target_starts(tmp_path, link):
    shutil.copytree(tmp_path / "original", tmp_path / "copy")
    assert served(server_in(tmp_path / "copy", link)) == PATHS


def test_the_copy_starts_once_the_original_is_moved_away(tmp_path, link):
    shutil.copytree(tmp_path / "original", tmp_path / "copy", symlinks=True)
    (tmp_path / "original").rename(tmp_path / "former")
    assert served(server_in(tmp_path / "copy", link)) == PATHS


def test_a_moved_directory_starts_if_its_former_path_links_to_it(tmp_path, link):
    (tmp_path / "original").rename(tmp_path / "moved")
    (tmp_path / "original").symlink_to(tmp_path / "moved")
    assert served(server_in(tmp_path / "moved", link)) == PATHS


@pytest.mark.parametrize("link", LINKS[:3], indirect=True)
def test_a_copy_with_a_link_to_its_own_volume_starts(tmp_path, link):
    shutil.copytree(tmp_path / "original", tmp_path / "copy")
    (tmp_path / "second").mkdir()
    link_to_volume(tmp_path / "copy" / link, tmp_path / "second")
    assert served(server_in(tmp_path / "copy", link)) == PATHS


def test_a_salvage_of_a_copy_is_refused_too(tmp_path, link):
    """If it claimed the copy and then failed, the copy could start with its link."""
    shutil.copytree(tmp_path / "original", tmp_path / "copy", symlinks=True)
    copy = server_in(tmp_path / "copy", link)
    (tmp_path / "zoo.cfg").write_text(f"dataDir={copy.data_dir}\ndataLogDir={copy.log_dir}\n")
    assert salvage.main([str(tmp_path / "zoo.cfg"), "--write"]) == 1
    with pytest.raises(WrongDisk, match="cp -rL"):
        served(copy)
    assert served(server_in(tmp_path / "original", link)) == PATHS
