"""systemd accepts the unit in contrib/systemd, and a server starts from its zoo.cfg."""

from __future__ import annotations

import socket
import subprocess
import sys
import uuid
from configparser import ConfigParser
from pathlib import Path

import pytest

from tests.support.servers import Implementation, ServerProcess, free_port
from tests.support.tools import missing_program
from tests.support.waiting import WAIT_SECONDS

DIRECTORY = Path(__file__).parents[3] / "contrib" / "systemd"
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
