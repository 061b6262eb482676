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
    config.addinivalue_line("markers", "sampled")
    config.pluginmanager.register(tiers)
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

SAMPLED_TESTS = """
import pytest

@pytest.mark.sampled
@pytest.mark.parametrize("case", range(11))
def test_sampled(case): pass

@pytest.mark.parametrize("case", range(11))
def test_whole(case): pass
"""

ZOOKEEPER_TESTS = """
import pytest, trio, trio.testing

def is_virtual(): return isinstance(trio.lowlevel.current_clock(), trio.testing.MockClock)

@pytest.fixture
def zookeeper(): pass

async def test_with_the_server(zookeeper):
    assert not is_virtual()

@pytest.mark.usefixtures("autojump_clock")
async def test_with_the_clock():
    assert is_virtual()

async def test_with_both(zookeeper, autojump_clock):
    pytest.fail("the test was not skipped")
"""


def run_pytest(directory, tests, *options, zookeeper=""):
    (directory / "conftest.py").write_text(CONFTEST)
    (directory / "test_sample.py").write_text(tests)
    environment = {
        **os.environ,
        "PYTHONPATH": str(ROOT),
        "COORD_TEST_ZOOKEEPER": zookeeper,
        "PYTEST_ADDOPTS": "",
    }
    command = [sys.executable, "-m", "pytest", "-o", "trio_mode=true", *options]
    run = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, check=False)
    assert run.returncode == 0, run.stdout + run.stderr
    return run.stdout


@pytest.mark.slow
@pytest.mark.parametrize("options", [[], ["--numprocesses=1"]], ids=["alone", "xdist"])
def test_only_unmarked_tests_that_compute_are_reported_and_the_run_passes(options, tmp_path):
    output = run_pytest(tmp_path, TESTS, "--durations=1", *options)
    reported = {line.rpartition("::")[2] for line in output.splitlines() if "s of CPU time" in line}
    assert reported == {"test_computing", "test_with_a_busy_child"}


@pytest.mark.slow
def test_a_run_without_durations_ends_with_its_result(tmp_path):
    assert "s of CPU time" not in run_pytest(tmp_path, TESTS)


@pytest.mark.slow
def test_each_case_of_a_sampled_test_runs_in_exactly_one_tier(tmp_path):
    def cases(tier):
        output = run_pytest(tmp_path, SAMPLED_TESTS, "--collect-only", "--quiet", "-m", tier)
        return {line for line in output.splitlines() if "::" in line}

    fast, slow = cases("not slow"), cases("slow")
    assert (len(fast), len(slow), len(fast | slow)) == (3 + 11, 8, 22)


@pytest.mark.slow
def test_with_apache_zookeeper_only_tests_without_the_server_get_virtual_time(tmp_path):
    assert "2 passed, 1 skipped" in run_pytest(tmp_path, ZOOKEEPER_TESTS, zookeeper="1")
