"""The scheduled backups in contrib/ write a valid backup, and delete old ones only if that has succeeded."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
import yaml

from coord.storage import backup_file
from tests.support.servers import HOST, Implementation, ServerProcess
from tests.support.tools import missing_program
from tests.support.waiting import WAIT_SECONDS

CONTRIB = Path(__file__).parents[3] / "contrib"
PROGRAMS = Path(sys.executable).parent


def systemd_commands(directory: Path) -> list[list[str]]:
    unit = (CONTRIB / "systemd/coord-backup.service").read_text()
    unit = unit.replace("/var/lib/coord-backups", str(directory)).replace("/opt/coord/bin", str(PROGRAMS))
    lines = re.findall(r"^ExecStart=(.*)", unit.replace("$$", "$").replace("%%", "%"), re.MULTILINE)
    return list(map(shlex.split, lines))


def kubernetes_commands(directory: Path) -> list[list[str]]:
    _, job = yaml.safe_load_all((CONTRIB / "kubernetes/backup.yaml").read_text())
    (container,) = job["spec"]["jobTemplate"]["spec"]["template"]["spec"]["containers"]
    (mount,) = container["volumeMounts"]
    return [[word.replace(mount["mountPath"], str(directory)) for word in container["command"]]]


@pytest.mark.slow
@pytest.mark.parametrize("commands_for", [systemd_commands, kubernetes_commands])
def test_a_run_replaces_the_old_backups(
    commands_for: Callable[[Path], list[list[str]]], tmp_path: Path
) -> None:
    directory = tmp_path / "kept"
    directory.mkdir()
    old, recent = directory / "old.backup", directory / "recent.backup"
    old.touch()
    recent.touch()
    os.utime(old, (0, 0))

    def succeeds(server: str) -> bool:
        environment = {**os.environ, "PATH": f"{PROGRAMS}:{os.environ['PATH']}", "COORD_SERVER": server}
        return all(
            subprocess.run(command, env=environment, timeout=WAIT_SECONDS, check=False).returncode == 0
            for command in commands_for(directory)
        )

    assert not succeeds(f"{HOST}:no-port")
    assert set(directory.iterdir()) == {old, recent}
    with ServerProcess(tmp_path, implementation=Implementation.COORD) as server:
        assert succeeds(f"{HOST}:{server.port}")
    assert recent.exists()
    (new,) = set(directory.iterdir()) - {recent}
    assert backup_file.is_backup(new)


@pytest.mark.slow
@pytest.mark.parametrize("commands_for", [systemd_commands, kubernetes_commands])
def test_a_run_does_not_enter_lost_and_found(
    commands_for: Callable[[Path], list[list[str]]], tmp_path: Path
) -> None:
    """An ordinary user who entered it would get an error, and root would delete the file."""
    unreadable = tmp_path / "kept" / "lost+found"
    unreadable.mkdir(parents=True)
    old = unreadable / "old.backup"
    old.touch()
    os.utime(old, (0, 0))
    with ServerProcess(tmp_path, implementation=Implementation.COORD) as server:
        environment = {**os.environ, "PATH": f"{PROGRAMS}:{os.environ['PATH']}", "COORD_SERVER": server.hosts}
        unreadable.chmod(0)
        try:
            for command in commands_for(unreadable.parent):
                subprocess.run(command, env=environment, timeout=WAIT_SECONDS, check=True)
        finally:
            unreadable.chmod(0o700)
    assert old.exists()


@pytest.mark.slow
@pytest.mark.needs(missing_program("systemd-analyze"))
def test_systemd_accepts_the_timer() -> None:
    units = [str(CONTRIB / "systemd" / f"coord-backup.{kind}") for kind in ("service", "timer")]
    done = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", *units], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    assert "coord-backup" not in done.stderr
