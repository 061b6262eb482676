"""A signal that arrives while a server fails does not hide the reason."""

from __future__ import annotations

import signal
import subprocess
import sys
from pathlib import Path

import pytest

from coord.internal.child_python import child_environment
from tests.integration.server.test_blocked_log import member_line, write_config
from tests.support.waiting import WAIT_SECONDS

pytestmark = [pytest.mark.slow, pytest.mark.posix("uses SIGHUP and --join, which Windows lacks")]

SIGNAL_BEFORE_ERROR = """
import logging, signal, sys
from coord.operating.commands.{command} import main

def send_signal(record):
    if record.levelno == logging.ERROR:
        signal.raise_signal(signal.{name})
    return True

logging.getLogger("coord.server").addFilter(send_signal)
sys.setswitchinterval = lambda seconds: None  # The thread that writes the log then rarely gets a turn.
sys.exit(main(sys.argv[1:]))
"""

SIGNAL_AFTER_RETURN = """
import signal, sys
from coord.operating.commands.serve import main

assert main(sys.argv[1:]) == 1
signal.raise_signal(signal.SIGTERM)
"""


def run(program: str, *arguments: object) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-c", program, *map(str, arguments)]
    return subprocess.run(
        command, env=child_environment(), capture_output=True, text=True, timeout=WAIT_SECONDS, check=False
    )


@pytest.fixture
def config(tmp_path: Path) -> Path:
    """The zoo.cfg of a server that fails, because its lock file is a directory."""
    (tmp_path / "data/coord/lock").mkdir(parents=True)
    return write_config(tmp_path)[0]


@pytest.mark.parametrize("name", ["SIGTERM", "SIGINT", "SIGHUP"])
def test_a_server_logs_the_reason(config: Path, name: str) -> None:
    server = run(SIGNAL_BEFORE_ERROR.format(command="serve", name=name), config)
    assert "server failed: " in server.stderr
    assert server.returncode != 0


def test_a_joined_member_logs_the_reason(config: Path, tmp_path: Path) -> None:
    secret = tmp_path / "secret"
    secret.touch(0o600)
    secret.write_text("0123456789abcdef" * 4)
    address = member_line()
    host, _, election_port = address.split(":")
    joining = ("--join", f"{host}:{election_port}", "--advertise", address, "--secret", secret)
    server = run(SIGNAL_BEFORE_ERROR.format(command="serve", name="SIGTERM"), config, *joining)
    assert "server failed: " in server.stderr


def test_a_local_server_reports_the_reason(tmp_path: Path) -> None:
    directory = tmp_path / "coord"
    directory.mkdir(0o700)
    (directory / "snapshots").touch()
    server = run(SIGNAL_BEFORE_ERROR.format(command="local_server", name="SIGTERM"), directory)
    assert "snapshots" in server.stdout
    assert "server failed: " in (directory / "server.log").read_text()


def test_the_first_signal_after_the_report_ends_the_process(config: Path) -> None:
    server = run(SIGNAL_AFTER_RETURN, config)
    assert server.returncode == -signal.SIGTERM, server.stderr
