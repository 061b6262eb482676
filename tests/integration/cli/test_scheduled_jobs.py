"""`coord jobs` imports neither Celery nor APScheduler."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.support.waiting import WAIT_SECONDS


@pytest.mark.slow
def test_listing_jobs_needs_no_framework() -> None:
    code = "import sys, coord.tools.jobs.listing; assert not {'celery', 'apscheduler'} & {*sys.modules}"
    subprocess.run([sys.executable, "-c", code], check=True, timeout=WAIT_SECONDS)
