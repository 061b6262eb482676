"""A QuerySet that coord reads in an event loop leaves no database connection that Django cannot close."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.waiting import WAIT_SECONDS

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("scenario", ["new_connection", "earlier_connection", "earlier_transaction"])
def test_a_query_set_in_a_constructor(coord_server, tmp_path, scenario):
    program = "tests.integration.frameworks.shop_queries"
    ended = subprocess.run(
        [sys.executable, "-m", program, scenario, coord_server.connect_string],
        cwd=tmp_path,
        env={**os.environ, "PYTHONPATH": str(Path(__file__).parents[3])},
        capture_output=True,
        text=True,
        timeout=WAIT_SECONDS,
    )
    assert ended.returncode == 0, ended.stderr
