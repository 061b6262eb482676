"""A leader and a partitioner's worker repeat no work if SIGTERM stops their processes at random moments."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from coord.blocking import Queue, connect
from coord.bridge.portal import Portal, as_default
from coord.bridge.thread_side import wrap_context_manager
from coord.testing import embedded_server
from tests.support.waiting import WAIT_SECONDS

pytestmark = pytest.mark.slow

SERVICE = Path(__file__).with_name("deployed_service.py")
RESTARTS = 20
JOBS = 1000


@pytest.fixture
def hosts():
    with Portal() as portal, as_default(portal), wrap_context_manager(portal, embedded_server) as server:
        yield server.connect_string


def deploy(*arguments):
    """Run the service through all its restarts, and return its exit status and error output."""
    command = [sys.executable, SERVICE, *map(str, arguments)]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True, start_new_session=True) as process:
        try:
            errors = process.communicate(timeout=WAIT_SECONDS)[1]
        except BaseException:
            os.killpg(process.pid, signal.SIGKILL)  # the group includes the current instance
            raise
    return process.returncode, errors


@pytest.mark.parametrize("role", ["leader", "worker"])
@pytest.mark.parametrize("flavor", ["threads", "asyncio"])
def test_sigterm_repeats_no_work(hosts, tmp_path, flavor, role):
    effects = tmp_path / "effects"
    with connect(hosts, timeout=60) as zk:
        zk.create("/next", "0")
        queue = Queue(zk, "/jobs")
        if role == "worker":
            queue.put_all([str(number) for number in range(JOBS)])
        status, errors = deploy(flavor, role, hosts, effects, RESTARTS)
        recorded = int(zk.get("/next")[0]) if role == "leader" else JOBS - queue.size()
    assert status == 0, errors
    numbers = [int(line) for line in effects.read_text(encoding="utf-8").split()]
    assert len(numbers) == len(set(numbers)), "a piece of work was repeated"
    assert len(numbers) == recorded >= RESTARTS
    assert errors == ""
