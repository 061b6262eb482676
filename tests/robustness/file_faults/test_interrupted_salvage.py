"""The offline commands on a disk that a salvage has left unfinished, or that lacks some of its files."""

from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest

from coord.__main__ import main
from coord.server.startup.log_volume import LogVolumeMissing
from coord.server.startup.recovery import recover
from coord.storage.unfinished import is_unfinished
from tests.robustness.file_faults.children import linux_only, run
from tests.robustness.file_faults.hosts import Host, contents_of
from tests.robustness.file_faults.interception import Site, intercept
from tests.robustness.file_faults.scenarios import ZNODES, write_snapshot_and_log
from tests.unit.operating.backups import a_backup
from tests.unit.operating.command_clock import clock_fixture  # noqa: F401 (a fixture)

pytestmark = pytest.mark.usefixtures("clock")


@pytest.fixture
def interrupted(tmp_path: Path) -> Host:
    """A host whose salvage has failed just after it has moved the old snapshots away."""
    host = Host(tmp_path / "host")
    write_snapshot_and_log(host)
    interrupt_salvage(host, after_moving="snapshots")
    return host


def interrupt_salvage(host: Host, *, after_moving: str) -> None:
    def fail_after_move(site: Site) -> None:
        if site.operation == "sync" and (host.data / "coord/salvaged-1" / after_moving).exists():
            raise OSError(errno.EIO, os.strerror(errno.EIO))

    def salvage() -> int:
        intercept(host.root, fail_after_move)
        return main(["salvage", str(host.zoo_cfg), "--write"])

    assert run(salvage).status == 1
    assert is_unfinished(host.data / "coord")


@linux_only
@pytest.mark.slow
def test_an_unfinished_disk_is_neither_a_source_nor_a_target(
    interrupted: Host, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    zoo_cfg = str(interrupted.zoo_cfg)
    other = Host(tmp_path / "other")
    a_backup(tmp_path / "backup")
    for command, error in (
        (["restore", str(interrupted.data), str(other.zoo_cfg)], "was interrupted"),
        (["migrate", zoo_cfg, "--to-zookeeper", str(tmp_path / "back")], "was interrupted"),
        (["restore", str(tmp_path / "backup"), zoo_cfg], "already contains data"),
    ):
        capsys.readouterr()
        assert main(command) == 1
        assert error in capsys.readouterr().err
    assert main(["salvage", zoo_cfg]) == 0
    assert "An earlier run was interrupted" in capsys.readouterr().out


@linux_only
@pytest.mark.slow
def test_a_repeated_salvage_raises_tokens_and_never_lowers_them(interrupted: Host) -> None:
    for token, epoch in ((1 << 60, 1 << 28), (1 << 61, 1 << 29), (1, 1 << 29)):
        assert main(["salvage", str(interrupted.zoo_cfg), "--write", "--raise-tokens-above", str(token)]) == 0
        with recover(interrupted.config) as recovered:
            assert recovered.peer.epochs.accepted >= epoch
        assert interrupted.served_znodes() == ZNODES


def test_a_salvage_without_files_names_those_of_an_earlier_run(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """A failed salvage of version 0.3.0 leaves the disk like this."""
    host = Host(tmp_path)
    write_snapshot_and_log(host)
    salvage = ["salvage", str(host.zoo_cfg), "--write"]
    old = host.data / "coord/salvaged-1"
    old.mkdir()
    for name in ("snapshots", "log"):
        (old.parent / name).rename(old / name)
    assert main(salvage) == 1
    assert f"an earlier salvage has moved them to {old}" in capsys.readouterr().err
    for name in ("snapshots", "log"):
        (old / name).rename(old.parent / name)
    assert main(salvage) == 0
    assert host.served_znodes() == ZNODES


def test_a_salvage_waits_for_the_log_volume(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    host = Host(tmp_path, has_log_volume=True)
    write_snapshot_and_log(host)
    salvage = ["salvage", str(host.zoo_cfg), "--write"]
    (tmp_path / "logs").rename(tmp_path / "unmounted")
    assert main(salvage) == 1
    assert "mount the volume" in capsys.readouterr().err
    (tmp_path / "unmounted").rename(tmp_path / "logs")
    assert main(salvage) == 0
    assert host.served_znodes() == ZNODES


@pytest.fixture
def without_setting(tmp_path: Path) -> Host:
    """A host whose zoo.cfg no longer names the directory that has its log."""
    host = Host(tmp_path / "host", has_log_volume=True)
    write_snapshot_and_log(host)
    assert host.served_znodes() == ZNODES
    host.zoo_cfg.write_text(host.zoo_cfg.read_text().replace("dataLogDir", "#dataLogDir"))
    return host


@pytest.mark.slow
def test_a_salvage_without_data_log_dir_fails_until_the_log_is_given_up(
    without_setting: Host, capsys: pytest.CaptureFixture[str]
) -> None:
    salvage = ["salvage", str(without_setting.zoo_cfg), "--write"]
    before = contents_of(without_setting.root)
    assert main(salvage) == 1
    assert "set dataLogDir again" in capsys.readouterr().err
    assert contents_of(without_setting.root) == before
    (without_setting.data / "coord/separate-log").unlink()
    assert main(salvage) == 0
    assert without_setting.served_znodes()


@linux_only
@pytest.mark.slow
def test_the_salvage_of_a_log_that_was_moved_back_can_be_repeated(without_setting: Host) -> None:
    (without_setting.root / "logs/coord/log").rename(without_setting.data / "coord/log")
    interrupt_salvage(without_setting, after_moving="log")
    assert main(["salvage", str(without_setting.zoo_cfg), "--write"]) == 0
    assert without_setting.served_znodes() == ZNODES


@pytest.mark.slow
def test_a_restore_records_that_the_log_is_separate(tmp_path: Path) -> None:
    host = Host(tmp_path / "host", has_log_volume=True)
    a_backup(tmp_path / "backup")
    assert main(["restore", str(tmp_path / "backup"), str(host.zoo_cfg)]) == 0
    host.configure(f"dataLogDir={host.data}")
    with pytest.raises(LogVolumeMissing, match="set dataLogDir again"):
        host.served_znodes()
