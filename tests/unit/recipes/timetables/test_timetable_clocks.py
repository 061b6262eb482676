"""A `Timetable` whose worker has a wrong clock."""

from __future__ import annotations

from datetime import timedelta

import pytest
import trio

from coord.recipes.timetables.worker import time_of_day
from tests.unit.recipes.timetables.test_timetable import timetable
from tests.unit.recipes.timetables.workers import working


async def test_a_clock_that_is_ahead_by_several_intervals_starts_no_run_early(zk):
    delays = []

    async def work(run):
        delays.append(time_of_day() - run.due)

    async with working(timetable(zk, work, every=5, clock=lambda: time_of_day() + timedelta(seconds=20))):
        await trio.sleep(60)
    assert len(delays) >= 10
    assert min(delays) >= timedelta(0)


@pytest.mark.slow
@pytest.mark.usefixtures("autojump_clock")
@pytest.mark.parametrize("minutes_ahead", [10, -10])
async def test_a_job_starts_on_time_after_the_clock_has_been_corrected(zk, minutes_ahead):
    delays = []

    async def work(run):
        delays.append(time_of_day() - run.due)

    await trio.sleep(905 - time_of_day().timestamp() % 900)  # just after a scheduled time
    offset = timedelta()
    async with working(timetable(zk, work, every=900, clock=lambda: time_of_day() + offset)):
        offset = timedelta(minutes=minutes_ahead)
        await trio.sleep(600)
        offset = timedelta()
        await trio.sleep(310)
    assert len(delays) == 1
    assert abs(delays[0]) < timedelta(seconds=1)
