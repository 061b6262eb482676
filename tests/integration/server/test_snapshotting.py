"""Cases in which no snapshot is made. `test_process` and `tests/robustness/crash` cover the others."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from coord.internal.child_python import child_environment
from coord.replica.log_rolling import DueSnapshot
from coord.server.disk.background_process import ProcessFailed, run_module
from coord.server.disk.code_version import code_hash
from coord.server.disk.maintenance import _build_in_child, _Superseded
from coord.server.disk.writer import MemoryDisk
from coord.state.machine import Machine
from coord.storage import snapshots
from coord.storage.files import DirectoryInUse, lock_directory
from coord.storage.log import MemoryLog
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow


async def test_an_installed_snapshot_replaces_the_one_that_is_due(tmp_path: Path) -> None:
    machine = Machine()
    machine.zxid = 10
    snapshots.save(tmp_path, machine.zxid, machine.digest, machine.snapshot())
    digest_before = machine.digest + 1
    with pytest.raises(_Superseded):
        await _build_in_child(MemoryDisk(MemoryLog()), tmp_path, DueSnapshot(5, digest_before, 0), 1)


async def test_a_child_that_exits_without_output_is_reported_as_killed(monkeypatch, tmp_path: Path) -> None:
    """That happens if the system runs out of memory."""
    (tmp_path / "python").write_text("#!/bin/sh\nkill -9 $$\n")
    (tmp_path / "python").chmod(0o755)
    monkeypatch.setattr(sys, "executable", str(tmp_path / "python"))
    with pytest.raises(ProcessFailed, match="the child process was killed"):
        await run_module("coord.server.disk.snapshot_from_log", {})


def test_a_process_ends_with_its_server(tmp_path: Path) -> None:
    arguments = "tests.unit.replica.endless_work", {"directory": str(tmp_path)}
    program = f"import trio, {run_module.__module__} as module; trio.run(module.run_module, *{arguments})"
    with subprocess.Popen([sys.executable, "-c", program], env=child_environment()) as server:
        wait_until((tmp_path / "begun").exists, "the beginning of the work")
        assert is_locked(tmp_path)
        server.kill()
    wait_until(lambda: not is_locked(tmp_path), "the end of the process")


def is_locked(directory: Path) -> bool:
    try:
        with lock_directory(directory):
            return False
    except DirectoryInUse:
        return True


@pytest.mark.parametrize(("code", "expected"), [("another", (0, 0)), (code_hash(), (0, 1))])
def test_no_snapshot_is_saved_by_other_code_or_of_another_state(
    tmp_path: Path, code: str, expected: tuple[int, int]
) -> None:
    request = {"code": code, "server": os.getpid(), "expected": expected, "keep": 1}
    request |= {"directory": str(tmp_path), "segments": []}
    child = subprocess.run(
        [sys.executable, "-m", "coord.server.disk.snapshot_from_log"],
        input=json.dumps(request),
        capture_output=True,
        text=True,
    )
    assert list(tmp_path.iterdir()) == []
    if code == code_hash():
        assert json.loads(child.stdout)["fingerprint"] == Machine().fingerprint
    else:
        assert "restart the server" in child.stderr
