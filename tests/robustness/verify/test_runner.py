"""The runner of ``make verify``, with small programs as its checks."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.waiting import WAIT_SECONDS, wait_until

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(sys.platform != "linux", reason="the runner needs Linux's subreapers"),
]

ROOT = Path(__file__).parents[3]
RUNNER = """
import pathlib, sys
from tests.robustness.verify.runner import Check, main
sys.exit(main([Check(*check) for check in {checks!r}], pathlib.Path("logs")))
"""
START_SERVER = """
import os, signal, subprocess, sys, time
server = subprocess.Popen([sys.executable, "-c", "import time; time.sleep(600)"], start_new_session=True)
server.send_signal(signal.SIGSTOP)
print("pids", os.getpid(), server.pid, "started")
"""
"""Leaves a paused process in another session, as the nemesis does."""
HANG = START_SERVER + "signal.signal(signal.SIGTERM, signal.SIG_IGN); time.sleep(600)"


def check(name, program, limit_seconds=WAIT_SECONDS, caveat=""):
    return name, ["-c", program], limit_seconds, caveat


@contextmanager
def running(directory, checks, *names):
    with subprocess.Popen(
        [sys.executable, "-c", RUNNER.format(checks=checks), *names],
        cwd=directory,
        env=os.environ | {"PYTHONPATH": str(ROOT)},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as runner:
        try:
            yield runner
        finally:
            runner.terminate()


def finish(runner):
    """Return the exit status, and the lines of the summary without their seconds."""
    output, _ = runner.communicate(timeout=WAIT_SECONDS)
    summary = output.rpartition("\n\n")[2].splitlines()
    return runner.returncode, [" ".join(re.sub(r" \d+ s\b", ",", line).split()) for line in summary]


def run(directory, checks, *names):
    with running(directory, checks, *names) as runner:
        return finish(runner)


def started_pids(log):
    started = log.exists() and re.search(r"pids (\d+) (\d+) started", log.read_text())
    return started.groups() if started else ()


def assert_ended(pids):
    assert pids
    assert [pid for pid in pids if Path("/proc", pid).exists()] == []


def test_a_failure_does_not_stop_the_other_checks(tmp_path):
    checks = [
        check("wrong", "print('output'); raise SystemExit('error')"),
        check("killed", "import os; os.kill(os.getpid(), 9)"),
        check("right", "pass"),
    ]
    assert run(tmp_path, checks) == (
        1,
        ["wrong FAILED , see logs/wrong.log", "killed FAILED , see logs/killed.log", "right passed ,"],
    )
    assert (tmp_path / "logs/wrong.log").read_text() == "output\nerror\n"


def test_only_the_named_checks_run(tmp_path):
    checks = [check("one", "pass"), check("two", "1 / 0"), check("three", "pass")]
    assert run(tmp_path, checks, "three", "one") == (0, ["one passed ,", "three passed ,"])
    assert not (tmp_path / "logs/two.log").exists()


def test_an_unknown_name_is_refused_before_anything_runs(tmp_path):
    status, output = run(tmp_path, [check("one", "pass")], "one", "tow")
    assert status == 2
    assert output[-1].endswith("there is no check 'tow'; choose from one")
    assert not (tmp_path / "logs").exists()


def test_a_hung_check_is_ended_and_the_next_one_runs(tmp_path):
    checks = [check("hung", "import time; time.sleep(600)", limit_seconds=0.1), check("next", "pass")]
    assert run(tmp_path, checks) == (1, ["hung TIMED OUT , see logs/hung.log", "next passed ,"])


def test_processes_that_outlive_their_check_are_ended(tmp_path):
    assert run(tmp_path, [check("careless", START_SERVER)]) == (0, ["careless passed ,"])
    assert_ended(started_pids(tmp_path / "logs/careless.log"))


@pytest.mark.parametrize("ending", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP], ids=lambda each: each.name)
def test_an_interruption_leaves_no_process(tmp_path, ending):
    with running(tmp_path, [check("long", HANG), check("next", "pass")]) as runner:
        pids = wait_until(lambda: started_pids(tmp_path / "logs/long.log"))
        runner.send_signal(ending)
        runner.send_signal(ending)
        assert finish(runner) == (1, ["long INTERRUPTED , see logs/long.log", "next NOT RUN ,"])
    assert_ended(pids)


def test_a_check_receives_signals_as_usual(tmp_path):
    program = "import signal; assert not signal.pthread_sigmask(signal.SIG_BLOCK, [])"
    assert run(tmp_path, [check("signals", program)]) == (0, ["signals passed ,"])


def test_the_summary_repeats_a_caveat(tmp_path):
    checks = [check("less", "print('no Java')", caveat="no Java"), check("all", "pass", caveat="no Java")]
    assert run(tmp_path, checks) == (0, ["less passed , no Java", "all passed ,"])


@pytest.mark.parametrize(
    ("source", "verdict"),
    [
        ("def test_a(): pass", "passed"),
        ("def test_a(): pass\ndef test_b(): pytest.skip()", "SKIPPED"),
        ("pytest.skip(allow_module_level=True)", "SKIPPED"),
        ("def test_a(): 1 / 0\ndef test_b(): pytest.skip()", "FAILED"),
        ("", "FAILED"),
    ],
    ids=["passes", "one is skipped", "all are skipped", "fails", "no tests"],
)
def test_skipped_tests_do_not_count_as_passed(tmp_path, monkeypatch, source, verdict):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    (tmp_path / "test_example.py").write_text(f"import pytest\n{source}\n")
    arguments = ["-m", "pytest", "-p", "tests.robustness.verify.report_skips", "test_example.py"]
    status, (line,) = run(tmp_path, [("tests", arguments, WAIT_SECONDS)])
    assert line.split()[1] == verdict
    assert status == (verdict != "passed")
