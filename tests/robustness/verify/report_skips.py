"""A pytest plugin that gives a run with skipped tests its own exit status, so that it cannot pass."""

from __future__ import annotations

import pytest

from tests.robustness.verify.runner import SKIPPED_STATUS


def pytest_sessionfinish(session: pytest.Session) -> None:
    reporter = session.config.pluginmanager.get_plugin("terminalreporter")
    has_no_failure = session.exitstatus in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED)
    if has_no_failure and reporter.stats.get("skipped"):
        session.exitstatus = SKIPPED_STATUS
