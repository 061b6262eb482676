"""The long-running programs also work where processes are not forked: on macOS, and since Python 3.14."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.robustness.simulation.mutant_list import ROOT
from tests.support.waiting import WAIT_SECONDS

RUN_WITHOUT_FORK = """
import multiprocessing, runpy, sys
multiprocessing.set_start_method("spawn")
runpy.run_module(sys.argv.pop(1), run_name="__main__", alter_sys=True)
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("program", "arguments", "expected"),
    [
        ("simulation", "--part=peers --seeds=1", "peers: 1 seeds, 0 failed"),
        ("exploration", "crash --writes=1 --faults=0", "crash: all "),
        ("recipe_exploration", "lock --changes=0 --faults=0", "lock: all 1 schedules"),
    ],
    ids=["simulation", "exploration", "recipe_exploration"],
)
def test_a_program_runs_with_spawned_workers(program, arguments, expected):
    command = [sys.executable, "-c", RUN_WITHOUT_FORK, f"tests.robustness.{program}", "--processes=2"]
    run = subprocess.run(
        [*command, *arguments.split()], cwd=ROOT, capture_output=True, text=True, timeout=WAIT_SECONDS
    )
    assert run.returncode == 0, run.stderr
    assert expected in run.stdout
