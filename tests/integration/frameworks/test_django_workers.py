"""The threads of a worker close Django's connections, and an item inherits no cache backend."""

import os
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from coord.bridge.django_state import close_database_connections, close_redis_connections
from tests.support.waiting import WAIT_SECONDS


@pytest.mark.slow
@pytest.mark.parametrize(
    "scenario",
    [
        "database_connections",
        "cache_backends",
        "redis_connections",
        "hung_thread",
        "failure_while_closing",
        "shared_connection",
        "scheduled_job",
        "returned_cursor",
    ],
)
def test_a_worker_in_threads(coord_server, tmp_path, scenario):
    program = "tests.integration.frameworks.shop_workers"
    ended = subprocess.run(
        [sys.executable, "-m", program, scenario, coord_server.connect_string],
        cwd=tmp_path,
        env={**os.environ, "PYTHONPATH": str(Path(__file__).parents[3])},
        capture_output=True,
        text=True,
        timeout=2 * WAIT_SECONDS,
    )
    assert ended.returncode == 0, ended.stderr


def test_django_is_not_used_until_it_is_configured(monkeypatch):
    uses = []

    class Handler:
        def __iter__(self):
            uses.append("caches")
            return iter(())

    monkeypatch.setitem(
        sys.modules, "django.conf", SimpleNamespace(settings=SimpleNamespace(configured=False))
    )
    monkeypatch.setitem(sys.modules, "django.db", SimpleNamespace(connections=Handler()))
    monkeypatch.setitem(sys.modules, "django.core.cache", SimpleNamespace(caches=Handler()))
    close_database_connections()
    close_redis_connections()
    assert uses == []
