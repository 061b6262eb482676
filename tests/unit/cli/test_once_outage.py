"""`coord once` on a machine that waits for another machine's run, in virtual time."""

from __future__ import annotations

import os
import socket

import pytest
import trio
import trio.testing

import coord
from coord.cli.job import ExitWith
from coord.cli.locks.run_locked import LockOptions
from coord.cli.timetables.run_once import once
from coord.recipes.timetables.schedules import schedule_from
from coord.recipes.timetables.worker import time_of_day
from coord.testing import embedded_server
from recipes import Run, Timetable


async def wait_during_an_outage() -> float:
    """Return how long the machine waited."""
    began = trio.Event()

    async def work(run: Run) -> None:
        began.set()
        await trio.sleep(30)
        await server.stop()
        await trio.sleep_forever()

    async with (
        embedded_server() as server,
        coord.connect(server.connect_string) as zk,
        coord.connect(server.connect_string) as other,
        trio.open_nursery() as nursery,
    ):
        timetable = Timetable(other, "/jobs")
        timetable.add("report", work, every=60)
        nursery.start_soon(timetable.run)
        await began.wait()
        await trio.sleep(20)
        start = time_of_day()
        with trio.fail_after(600), pytest.raises(ExitWith, match="no connection to") as caught:
            await once(
                zk, None, "/jobs/report", ["true"], schedule_from(every=60), LockOptions(b"me"), quiet=True
            )
        assert caught.value.code == 125
        nursery.cancel_scope.cancel()
        waited = time_of_day() - start
    return waited.total_seconds()


def test_it_gives_up_at_the_next_scheduled_time() -> None:
    waited = trio.run(wait_during_an_outage, clock=trio.testing.MockClock(autojump_threshold=0))
    assert 10 < waited < 60


@pytest.mark.slow
async def test_it_names_the_client_that_is_still_running_the_job(capsys: pytest.CaptureFixture[str]) -> None:
    began = trio.Event()

    async def work(run: Run) -> None:
        began.set()
        await trio.sleep_forever()

    async with (
        embedded_server() as server,
        coord.connect(server.connect_string) as zk,
        coord.connect(server.connect_string) as other,
        trio.open_nursery() as nursery,
    ):
        timetable = Timetable(other, "/jobs", identifier="ann\x1b[2J")
        timetable.add("report", work, every=60)
        nursery.start_soon(timetable.run)
        await began.wait()
        await once(zk, None, "/jobs/report", ["true"], schedule_from(every=60), LockOptions(b"me"))
        nursery.cancel_scope.cancel()
    assert f"running on ann·[2J ({socket.gethostname()}:{os.getpid()}) since " in capsys.readouterr().err
