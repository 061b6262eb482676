"""Keeps ``make test`` quick: samples large tables of cases, and reports the tests that have outgrown it.

A test that needs a tenth of a second or more should have the marker ``slow``, unless it is the only test of a
safety rule. The report, which only a run with ``--durations`` prints, begins well above that and never fails
a run, because machines differ. It uses CPU time, which other load hardly changes. The time of a forked server
is not included, because that is not a child of the test's process.
"""

from __future__ import annotations

import os
import random
from collections import Counter, defaultdict
from collections.abc import Generator
from typing import Final

import pytest

REPORTED_SECONDS: Final = 0.5
OTHER_TIERS: Final = ("slow", "smoke", "browser", "java", "kerberos", "nightly", "site")
SAMPLE_STRIDE: Final = 5


@pytest.hookimpl(tryfirst=True)  # before ``-m`` deselects anything
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Give the marker ``slow`` to all but a fifth of the cases of each test with the marker ``sampled``."""
    cases = defaultdict(list)
    for item in items:
        if item.get_closest_marker("sampled") and not any(map(item.get_closest_marker, OTHER_TIERS)):
            cases[item.nodeid.partition("[")[0]].append(item)
    for name, table in cases.items():
        random.Random(name).shuffle(table)  # a plain stride could always pick the same value of a parameter
        for number, item in enumerate(table):
            if number % SAMPLE_STRIDE:
                item.add_marker(pytest.mark.slow)


def cpu_seconds() -> float:
    """Return the CPU time of this process and of its children that have ended."""
    times = os.times()
    return times.user + times.system + times.children_user + times.children_system


class TierReport:
    """A pytest plugin. With xdist, the workers measure, and the controller adds up their reports."""

    def __init__(self, reported_seconds: float = REPORTED_SECONDS) -> None:
        self._reported_seconds = reported_seconds
        self._phase_began = 0.0
        self._seconds: Counter[str] = Counter()

    def pytest_runtest_logstart(self) -> None:
        self._phase_began = cpu_seconds()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item: pytest.Item) -> Generator[None, pytest.TestReport, object]:
        report = yield
        now = cpu_seconds()
        report.cpu_seconds = now - self._phase_began
        report.has_other_tier = any(map(item.get_closest_marker, OTHER_TIERS))
        self._phase_began = now
        return report

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if not getattr(report, "has_other_tier", True):  # the report of a crashed worker has no measurement
            self._seconds[report.nodeid] += report.cpu_seconds

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        if terminalreporter.config.getoption("durations") is None:
            return
        costly = {name: cost for name, cost in self._seconds.most_common() if cost >= self._reported_seconds}
        if costly:
            terminalreporter.section("tests that may need the marker `slow`")
        for name, seconds in costly.items():
            terminalreporter.line(f"{seconds:5.1f} s of CPU time: {name}")
