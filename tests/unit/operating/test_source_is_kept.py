"""`coord restore` and `coord migrate` empty their target directories, but never delete their source."""

from __future__ import annotations

import pytest

from coord.__main__ import main
from tests.unit.operating.backups import a_backup
from tests.unit.takeover.sample_archives import SAMPLE, unpacked


@pytest.fixture(params=["data", "logs"])
def target(request, tmp_path, monkeypatch):
    """Write zoo.cfg in the working directory, and return one of the directories that the commands empty."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "zoo.cfg").write_text(
        f"clientPort=2181\ndataDir={tmp_path}/data\ndataLogDir={tmp_path}/logs\n"
    )
    directory = tmp_path / request.param / "coord"
    directory.mkdir(parents=True)
    return directory


@pytest.mark.parametrize("through_link", [False, True])
def test_a_backup_in_the_target_is_refused(tmp_path, target, capsys, through_link):
    backup = target / "state"
    a_backup(backup)
    (tmp_path / "link").symlink_to(backup)
    assert main(["restore", "link" if through_link else str(backup), "zoo.cfg"]) == 1
    assert f"expected a source outside {target}" in capsys.readouterr().err
    assert backup.exists()


def test_a_link_to_a_backup_beside_the_target_is_accepted(target):
    backup = target.with_name("coord.backup")
    a_backup(backup)
    (target / "link").symlink_to(backup)
    assert main(["restore", str(target / "link"), "zoo.cfg"]) == 0
    assert backup.exists()


@pytest.mark.parametrize("through_link", [False, True])
def test_a_zookeeper_log_in_the_target_is_refused(tmp_path, target, capsys, through_link):
    unpacked(SAMPLE, tmp_path)
    for log in sorted(tmp_path.glob("version-2/log.*")):
        log.symlink_to(log.rename(target / log.name))
    before = set(target.iterdir())
    options = [] if through_link else ["--log-dir", str(target)]
    assert main(["migrate", ".", "zoo.cfg", *options]) == 1
    assert f"expected a source outside {target}" in capsys.readouterr().err
    assert {path for path in target.iterdir() if path.name not in ("lock", "unfinished")} == before


def test_zookeeper_files_beside_the_target_are_accepted(target):
    unpacked(SAMPLE, target.parent)
    assert main(["migrate", str(target.parent), "zoo.cfg"]) == 0
