"""systemd accepts the unit in contrib/systemd, and a server starts from its zoo.cfg."""

from __future__ import annotations

import os
import re
import socket
import subprocess
import sys
import tempfile
import uuid
from configparser import ConfigParser
from pathlib import Path

import pytest

from coord.storage import backup_file
from tests.support.certificates import Authority
from tests.support.servers import HOST, Implementation, ServerProcess, free_port
from tests.support.tools import missing_program
from tests.support.waiting import WAIT_SECONDS

DIRECTORY = Path(__file__).parents[3] / "contrib" / "systemd"
SYSTEMD = "/lib/systemd/systemd"
NOBODY = 65534
EXPOSURE_MAX = 2.0
"""What ``systemd-analyze security`` calls OK goes up to 4, and an unprotected service has 9.6."""


def unit() -> ConfigParser:
    parsed = ConfigParser(interpolation=None)
    parsed.read(DIRECTORY / "coord.service")
    return parsed


def test_the_server_outlives_a_child_that_is_killed_for_lack_of_memory() -> None:
    """systemd's default policy, `stop`, would end the server together with its snapshot process."""
    assert unit()["Service"]["OOMPolicy"] == "continue"


@pytest.mark.slow
@pytest.mark.needs(missing_program("systemd-analyze"))
def test_systemd_accepts_the_unit(tmp_path: Path) -> None:
    program = unit()["Service"]["ExecStart"].split()[0]
    copy = tmp_path / "coord.service"
    copy.write_text((DIRECTORY / "coord.service").read_text().replace(program, sys.executable))
    for arguments in (
        ["verify", "--man=no", str(copy)],
        ["security", "--offline=yes", f"--threshold={int(10 * EXPOSURE_MAX)}", "--no-pager", str(copy)],
    ):
        done = subprocess.run(["systemd-analyze", *arguments], capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        assert "coord.service:" not in done.stderr


def test_a_restart_waits_until_the_member_serves() -> None:
    service = unit()["Service"]
    assert (service["Type"], service["TimeoutStartSec"]) == ("notify", "infinity")


def boot_dependencies() -> dict[str, set[tuple[str, str]]]:
    """Return the dependencies that systemd computes for each unit of a boot with coord enabled."""
    with tempfile.TemporaryDirectory() as name:  # Other users cannot enter pytest's directories.
        directory = Path(name)
        wants = directory / f"{unit()['Install']['WantedBy']}.wants"
        wants.mkdir()
        (directory / "coord.service").write_text((DIRECTORY / "coord.service").read_text())
        (wants / "coord.service").symlink_to("../coord.service")
        for path in (directory, *directory.iterdir()):
            path.chmod(0o755)
        dump = subprocess.check_output(
            [SYSTEMD, "--test", "--system", "--no-pager", "--unit=multi-user.target"],
            env={"SYSTEMD_UNIT_PATH": f"{directory}:", "SYSTEMD_GENERATOR_PATH": str(directory / "none")},
            user=NOBODY if os.geteuid() == 0 else None,  # The test mode refuses to run as root.
            text=True,
            timeout=WAIT_SECONDS,
        )
    units = re.findall(r"-> Unit (\S+):\n(.*?)(?=-> Unit |\Z)", dump, re.DOTALL)
    return {name: set(re.findall(r"(\w+): (\S+)", text)) for name, text in units}


@pytest.mark.slow
@pytest.mark.needs(missing_program(SYSTEMD))
def test_the_boot_starts_the_member_and_does_not_wait_for_its_quorum() -> None:
    units = boot_dependencies()
    assert ("Wants", "coord.service") in units["multi-user.target"]
    assert ("After", "coord.service") not in units["multi-user.target"]
    assert units["coord.service"] >= {
        ("Requires", "sysinit.target"),
        ("After", "basic.target"),
        ("After", "network-online.target"),
        ("Conflicts", "shutdown.target"),
        ("Before", "shutdown.target"),
    }


@pytest.mark.slow
def test_the_variables_that_the_backup_unit_names_suffice_for_tls(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    port = free_port()
    settings = authority.secure_port_config(HOST, port)
    variables = {
        "COORD_SERVER": f"{HOST}:{port}",
        "COORD_TLS_CA": str(authority.file),
        "COORD_TLS_CERT": str(authority.issue()),
    }
    assert set(re.findall(r"COORD_\w+", (DIRECTORY / "coord-backup.service").read_text())) >= set(variables)
    with ServerProcess(tmp_path, settings, implementation=Implementation.COORD):
        command = [sys.executable, "-m", "coord", "backup", tmp_path / "daily.backup"]
        subprocess.run(command, env={**os.environ, **variables}, timeout=WAIT_SECONDS, check=True)
    assert backup_file.is_backup(tmp_path / "daily.backup")


@pytest.mark.slow
def test_the_configuration_serves_and_systemd_is_told(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    name = f"coord-{uuid.uuid4()}"
    monkeypatch.setenv("NOTIFY_SOCKET", f"@{name}")
    service = unit()["Service"]
    assert service["ExecStart"].split()[1:] == ["serve", "/etc/coord/zoo.cfg"]
    data, members = service["StateDirectory"].split()
    home = f"/var/lib/{data}"
    text = (DIRECTORY / "zoo.cfg").read_text()
    assert f"dataDir={home}\n" in text
    assert f"membersFile=/var/lib/{members}/" in text
    port = free_port()
    text = text.replace(home, str(tmp_path)).replace("clientPort=2181", f"clientPort={port}")
    text = text.replace("admin.serverPort=8080", f"admin.serverPort={free_port()}")
    server = ServerProcess(tmp_path, implementation=Implementation.COORD, text=text)
    server.port = port
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(f"\0{name}")
        manager.settimeout(WAIT_SECONDS)
        with server:
            while (state := manager.recv(100)) != b"READY=1\nSTATUS=serving clients":
                assert state.startswith(b"STATUS=")
            assert server.stop() == 0
