"""A `Timetable` whose worker has a clock that is wrong, but within the tolerance."""

from __future__ import annotations

from datetime import timedelta

import trio

from coord.recipes import Timetable
from coord.recipes.timetables.worker import time_of_day
from tests.unit.recipes.test_timetable import working


async def test_a_clock_that_is_ahead_by_several_intervals_starts_no_run_early(zk):
    delays = []

    async def work(run):
        delays.append(time_of_day() - run.due)

    timetable = Timetable(zk, "/jobs", clock=lambda: time_of_day() + timedelta(seconds=20))
    timetable.add("report", work, every=5)
    async with working(timetable):
        await trio.sleep(60)
    assert len(delays) >= 10
    assert min(delays) >= timedelta(0)
