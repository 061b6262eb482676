"""A server's child processes are killed before it, and say why they refuse to run."""

from __future__ import annotations

import json
import pickle
import subprocess
import sys
from pathlib import Path

import pytest

from coord.internal.child_python import child_environment, module_command
from coord.internal.system.posix.cgroups import is_killed_as_group
from coord.server.disk.code_version import code_hash
from tests.support.waiting import wait_until

SETTINGS = pickle.dumps((code_hash(), b""))
REQUESTS = {
    "coord.server.disk.reread_files": json.dumps({"code": code_hash()}).encode(),
    "coord.operating.readers.reader": len(SETTINGS).to_bytes(4, "big") + SETTINGS,
}


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has oom_score_adj")
@pytest.mark.skipif(is_killed_as_group(Path("/proc/self")), reason="the server would die with its child")
@pytest.mark.parametrize(
    "module",
    [
        "coord.server.disk.snapshot_from_log",
        "coord.server.disk.reread_files",
        "coord.operating.backups.archive_files",
        "coord.operating.backups.znode_history",
    ],
)
def test_a_child_is_the_first_to_be_killed_even_before_it_has_its_request(module: str) -> None:
    with subprocess.Popen(module_command(module), env=child_environment(), stdin=subprocess.PIPE) as child:
        setting = Path(f"/proc/{child.pid}/oom_score_adj")
        try:
            wait_until(lambda: setting.read_text() == "1000\n", "the highest oom_score_adj")
        finally:
            child.kill()


@pytest.mark.parametrize("module", REQUESTS)
def test_a_child_of_another_python_names_that_cause(module: str) -> None:
    program = f"import runpy, sys; sys.version += '+'; runpy.run_module({module!r}, run_name='__main__')"
    child = subprocess.run(
        [sys.executable, "-c", program], env=child_environment(), input=REQUESTS[module], capture_output=True
    )
    assert child.returncode == 1
    assert b"or Python has been updated; restart the server" in child.stderr
