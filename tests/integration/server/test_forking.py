"""The test servers that `tests.support.forking` forks behave like new processes, and none is left behind."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.forking.forked_process import FORK_SERVERS, ForkedProcess
from tests.support.servers import Implementation, ServerProcess
from tests.support.waiting import wait_until

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="test servers are forked only on Linux")

ROOT = Path(__file__).parents[3]
STARTS_A_SERVER = """
import sys
from pathlib import Path
from tests.support.servers import Implementation, ServerProcess

print(ServerProcess(Path(sys.argv[1]), implementation=Implementation.COORD).start().pid, flush=True)
sys.stdin.read()
"""


def test_a_forked_server_reports_how_it_ended(tmp_path: Path) -> None:
    with ServerProcess(tmp_path, implementation=Implementation.COORD) as server:
        assert isinstance(server.process, ForkedProcess)
        assert server.stop() == 0
        assert "shutting down on SIGTERM" in server.tail()
        assert server.start().kill() == -signal.SIGKILL
        server.config["clientPort"] = "none"
        assert server.spawn().wait() == 2


@pytest.mark.slow
def test_a_changed_environment_gets_a_new_interpreter(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PYTHONPROFILEIMPORTTIME", "1")
    with ServerProcess(tmp_path, implementation=Implementation.COORD) as server:
        assert "import time:" in server.log.read_text()


def test_consecutive_forks_have_different_hash_seeds(tmp_path: Path) -> None:
    script, log = tmp_path / "script.py", tmp_path / "log"
    script.write_text("print(hash('a'))")
    for _ in range(FORK_SERVERS):
        assert ForkedProcess(["-P", str(script)], log).wait() == 0
    hashes = set(log.read_text().split())
    assert len(hashes) == (1 if "PYTHONHASHSEED" in os.environ else FORK_SERVERS)


@pytest.mark.slow
@pytest.mark.parametrize("is_killed", [False, True])
def test_a_forked_server_ends_with_the_test_process(tmp_path: Path, is_killed: bool) -> None:
    command = [sys.executable, "-c", STARTS_A_SERVER, str(tmp_path)]
    with subprocess.Popen(command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as tests:
        server = Path(f"/proc/{int(tests.stdout.readline())}")
        assert server.exists()
        if is_killed:
            tests.kill()
    wait_until(lambda: not server.exists())
