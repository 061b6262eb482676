"""Servers and offline commands never take an unreadable file or directory for a missing one."""

from __future__ import annotations

import errno
import os

import pytest

from coord.__main__ import main
from coord.config.loading import load_config
from coord.operating.commands import ensemble
from coord.operating.takeover import coord_files
from coord.server.startup.log_volume import require_log_volume
from coord.server.startup.recovery import recover
from coord.storage.damaged_log import read_valid_records
from coord.storage.files import StorageFailed, has_data
from tests.support.unreadable import failing
from tests.unit.operating.backups import a_backup
from tests.unit.takeover.sample_archives import SAMPLE, unpacked

EIO = os.strerror(errno.EIO)


@pytest.fixture
def zoo_cfg(tmp_path):
    file = tmp_path / "zoo.cfg"
    file.write_text(
        f"clientPort=0\ndataDir={tmp_path.as_posix()}/data\ndataLogDir={tmp_path.as_posix()}/logs\n"
    )
    return file


@pytest.fixture
def log(tmp_path, zoo_cfg):
    """Return the log's directory of a server that has run."""
    with recover(load_config(zoo_cfg)):
        pass
    directory = tmp_path / "logs/coord/log"
    (directory / "log.0000000100000001").write_bytes(b"records")
    return directory


def files_below(directory):
    return {
        path: path.read_bytes() for path in directory.rglob("*") if path.is_file() and path.name != "lock"
    }


def test_salvage_does_not_take_an_unreadable_log_for_an_empty_one(log):
    with failing("stat", log, errno.EIO), pytest.raises(StorageFailed, match=EIO):
        list(read_valid_records(log, 0))


def test_an_inaccessible_log_is_not_reported_as_lost(zoo_cfg, log):
    config = load_config(zoo_cfg)
    require_log_volume(config)
    with failing("stat", log, errno.EACCES), pytest.raises(StorageFailed, match="Permission denied"):
        require_log_volume(config)


@pytest.mark.parametrize("code", [errno.EACCES, errno.EIO])
def test_a_restore_does_not_overwrite_a_log_that_it_cannot_list(tmp_path, zoo_cfg, log, capsys, code):
    a_backup(tmp_path / "state")
    before = files_below(tmp_path)
    with failing("scandir", log, code):
        assert main(["restore", str(tmp_path / "state"), str(zoo_cfg)]) == 1
    assert f"{log}: {os.strerror(code)}" in capsys.readouterr().err
    assert files_below(tmp_path) == before


def test_another_users_directory_is_not_an_obstacle(tmp_path, zoo_cfg):
    foreign = tmp_path / "data/coord/lost+found"
    foreign.mkdir(parents=True)
    with failing("scandir listdir", foreign, errno.EACCES):
        assert not has_data(foreign.parent)
        with recover(load_config(zoo_cfg)) as recovered:
            assert recovered.machine.zxid == 0


def test_a_migration_does_not_need_the_accepted_epoch(tmp_path, zoo_cfg):
    unpacked(SAMPLE, tmp_path)
    epoch = tmp_path / "version-2/acceptedEpoch"
    epoch.unlink(missing_ok=True)
    epoch.mkdir()  # Nobody can read a directory as a file.
    assert main(["migrate", str(tmp_path), str(zoo_cfg)]) == 0


def test_an_export_names_the_directory_that_it_cannot_list(tmp_path, zoo_cfg, capsys):
    target = tmp_path / "version-2"
    with failing("scandir", target, errno.EACCES):
        assert main(["migrate", str(zoo_cfg), "--to-zookeeper", str(tmp_path)]) == 1
    assert f"{target}: Permission denied" in capsys.readouterr().err


@pytest.mark.posix("a takeover needs Linux")
def test_a_takeover_refuses_at_once_if_it_could_not_delete_a_directory(tmp_path, zoo_cfg):
    config = load_config(zoo_cfg)
    foreign = tmp_path / "data/coord/foreign"
    foreign.mkdir(parents=True)
    with (
        failing("scandir", foreign, errno.EACCES),
        pytest.raises(StorageFailed) as raised,
        coord_files.reserve_directories(config),
    ):
        pass
    assert raised.value.file == foreign
    with coord_files.reserve_directories(config):
        assert foreign.exists()


def test_an_ensemble_does_not_replace_a_configuration_that_it_cannot_see(tmp_path):
    members = ensemble.prepare(tmp_path, 1)
    with failing("stat", tmp_path / "server.1/zoo.cfg", errno.EACCES), pytest.raises(PermissionError):
        ensemble.prepare(tmp_path, 1)
    assert ensemble.prepare(tmp_path, 1) == members
