"""`local:` where sockets behave as on macOS."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from coord.internal.local_directory import CannotServe
from coord.internal.system.posix.local_sockets import connect_in, listen_in, peer_credentials
from tests.support.servers import errors_in
from tests.support.waiting import WAIT_SECONDS

FULL_BACKLOG = """
import socket, sys
from pathlib import Path
from coord.client.local.launcher import start
from coord.storage.files import lock_directory

home, attempts = Path(sys.argv[1]), []

def accept_the_third_attempt(event, arguments):
    if event == "socket.connect":
        attempts.append(arguments)
        if len(attempts) == 3:
            server.listen()
    assert event != "os.posix_spawn", "a second server is started"

with lock_directory(home), socket.socket(socket.AF_UNIX) as server:
    server.bind("clients")  # it refuses connections until it listens
    sys.addaudithook(accept_the_third_attempt)
    print(start(str(home)), len(attempts))
"""


class DarwinSocket(socket.socket):
    def bind(self, path: str) -> None:
        super().bind(self._checked(path))

    def connect(self, path: str) -> None:
        super().connect(self._checked(path))

    def _checked(self, path: str) -> str:
        assert len(os.fsencode(path)) <= 103
        assert not path.startswith("/proc")
        return path


@pytest.fixture
def darwin(monkeypatch: pytest.MonkeyPatch) -> None:
    isdir = os.path.isdir
    monkeypatch.setattr(os.path, "isdir", lambda path: not str(path).startswith("/proc") and isdir(path))
    monkeypatch.setattr(socket, "socket", DarwinSocket)
    monkeypatch.delattr(socket, "SO_PEERCRED", raising=False)


@pytest.mark.usefixtures("darwin")
@pytest.mark.parametrize("length", [103, 104, 107, 300])
def test_long_paths_work(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, length: int) -> None:
    """The temporary directory is too long as well. The path is relative so that its length is exact."""
    monkeypatch.chdir(tmp_path)
    home = Path("d" * 90, "e" * (length - 90 - len("//clients")))
    home.mkdir(parents=True)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / home))
    with pytest.raises(FileNotFoundError):
        connect_in(home)
    with listen_in(home) as listening, connect_in(home) as client:
        assert (home / "clients").is_socket()
        assert peer_credentials(client).user == os.geteuid()
        assert Path(listening.getsockname()).exists() == (length == 103), "the link must be deleted"


@pytest.mark.usefixtures("darwin")
def test_a_long_path_without_a_temporary_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    home = tmp_path / ("d" * 110)
    home.mkdir()
    monkeypatch.setattr(tempfile, "tempdir", os.devnull)
    with pytest.raises(CannotServe, match=r"longer than 103 bytes.*use a shorter path"):
        connect_in(home)


@pytest.mark.slow
def test_a_full_backlog_does_not_start_a_second_server(directory: Path) -> None:
    (directory / "coord").mkdir(parents=True)
    command = [sys.executable, "-c", FULL_BACKLOG, directory / "coord"]
    done = subprocess.run(
        command, cwd=directory / "coord", capture_output=True, text=True, timeout=WAIT_SECONDS
    )
    assert (done.stdout, errors_in(done.stderr)) == ("True 3\n", [])
