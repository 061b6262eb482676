"""A worker process of a `Timetable` is replaced when it is killed."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator

import pytest

from coord import blocking
from tests.support.threaded_server import ThreadedServer

WORKER = """
import sys, time
from coord.blocking import Timetable, connect

def work(run):
    print(int(run.due.timestamp()), flush=True)
    if sys.argv[2] == "doomed":
        time.sleep(600)

with connect(sys.argv[1], timeout=2) as zk:
    timetable = Timetable(zk, "/jobs", identifier=sys.argv[2])
    timetable.add("report", work, every=1, overrun=100)
    timetable.run()
"""


@pytest.fixture
def server() -> Iterator[str]:
    with ThreadedServer() as running:
        yield running.address


@pytest.mark.slow
def test_a_worker_that_is_killed_is_replaced(server: str) -> None:
    def begin(name: str) -> subprocess.Popen[str]:
        command = [sys.executable, "-c", WORKER, server, name]
        return subprocess.Popen(command, stdout=subprocess.PIPE, text=True)

    with begin("doomed") as doomed:
        assert doomed.stdout is not None
        begun = int(doomed.stdout.readline())
        with begin("heir") as heir:
            doomed.kill()
            assert heir.stdout is not None
            due = [int(heir.stdout.readline()) for _ in range(5)]
            heir.kill()
    assert due == list(range(begun, begun + 5))
    with blocking.connect(server) as zk:
        history = blocking.Timetable(zk, "/jobs").history("report")
    (lost,) = [record for record in history if record.worker == "doomed"]
    assert (lost.due_s, lost.outcome) == (begun, "interrupted")
