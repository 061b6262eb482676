"""The conftest of tests/unit fails the tests that start processes, and no others."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.waiting import WAIT_SECONDS

ROOT = Path(__file__).parents[2]
UNIT_TESTS = """
import os, subprocess
import pytest, trio
from coord.server.disk.background_process import ProcessFailed, run_module
from coord.server.disk.forked_process import ForkedStream

@pytest.fixture(scope="module")
def process():
    subprocess.run(["true"])

def test_subprocess():
    subprocess.run(["true"])

def test_thread():
    trio.run(trio.run_process, ["true"])

def test_fork():
    os.waitpid(os.fork() or os._exit(0), 0)

def test_fixture(process):
    pass

def test_no_process():
    pass

def test_background_fork():
    async def read():
        stream = ForkedStream(lambda: [b"1"])
        data = await stream.receive()
        await stream.aclose()
        return data

    assert trio.run(read) == b"1"

def test_background_module():
    with pytest.raises(ProcessFailed, match="KeyError"):
        trio.run(run_module, "coord.server.disk.reread_files", {})
"""
OTHER_TESTS = """
import subprocess

def test_outside():
    subprocess.run(["true"])
"""
REJECTED = {"test_subprocess", "test_thread", "test_fork", "test_fixture"}
ALLOWED = {"test_no_process", "test_background_fork", "test_background_module", "test_outside"}


@pytest.mark.slow
@pytest.mark.parametrize(("zookeeper", "rejected"), [("0", REJECTED), ("1", set())], ids=["coord", "apache"])
def test_only_unit_tests_that_start_processes_fail(
    tmp_path: Path, zookeeper: str, rejected: set[str]
) -> None:
    (tmp_path / "unit").mkdir()
    shutil.copy(ROOT / "tests/unit/conftest.py", tmp_path / "unit")
    (tmp_path / "unit/test_inside.py").write_text(UNIT_TESTS)
    (tmp_path / "test_outside.py").write_text(OTHER_TESTS)
    variables = {"COORD_TEST_ZOOKEEPER": zookeeper, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "COLUMNS": "300"}
    command = [sys.executable, "-m", "pytest", "-rA", "--tb=no", str(tmp_path / "unit"), str(tmp_path)]
    output = subprocess.run(
        command, cwd=ROOT, env=os.environ | variables, capture_output=True, text=True, timeout=WAIT_SECONDS
    ).stdout
    assert set(re.findall(r"::(\w+) - .*must not start a process", output)) == rejected, output
    assert set(re.findall(r"PASSED \S+::(\w+)", output)) == (REJECTED | ALLOWED) - rejected, output
