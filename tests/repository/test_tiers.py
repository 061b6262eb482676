"""The report of tests that have outgrown `make test`, and the virtual time of async tests without markers."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]

CONFTEST = """
from tests.support import tiers
from tests.support.virtual_time import pytest_itemcollected

def pytest_configure(config):
    config.addinivalue_line("markers", "slow")
    config.pluginmanager.register(tiers.TierReport(reported_seconds=0.2))
"""

TESTS = """
import subprocess, sys, time
import pytest, trio, trio.testing

BURN = "import time\\nend = time.process_time() + 0.3\\nwhile time.process_time() < end: pass"

def test_computing(): exec(BURN)
def test_with_a_busy_child(): subprocess.run([sys.executable, "-c", BURN], check=True)
def test_waiting(): time.sleep(0.3)

@pytest.mark.slow
def test_marked(): exec(BURN)

async def test_virtual_time():
    assert isinstance(trio.lowlevel.current_clock(), trio.testing.MockClock)

@pytest.mark.trio(run=trio.run)
async def test_real_time():
    assert not isinstance(trio.lowlevel.current_clock(), trio.testing.MockClock)
"""


@pytest.mark.slow
@pytest.mark.parametrize("options", [[], ["--numprocesses=1"]], ids=["alone", "xdist"])
def test_only_unmarked_tests_that_compute_are_reported_and_the_run_passes(options, tmp_path):
    (tmp_path / "conftest.py").write_text(CONFTEST)
    (tmp_path / "test_sample.py").write_text(TESTS)
    environment = {**os.environ, "PYTHONPATH": str(ROOT), "COORD_TEST_ZOOKEEPER": "", "PYTEST_ADDOPTS": ""}
    command = [sys.executable, "-m", "pytest", "-o", "trio_mode=true", *options]
    run = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert run.returncode == 0, run.stdout + run.stderr
    reported = {line.rpartition("::")[2] for line in run.stdout.splitlines() if "s of CPU time" in line}
    assert reported == {"test_computing", "test_with_a_busy_child"}
