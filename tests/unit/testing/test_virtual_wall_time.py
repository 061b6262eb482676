"""Test servers and schedules agree on the time, whichever of them starts first."""

from __future__ import annotations

import pytest
import trio

import coord
from coord.recipes import Timetable
from coord.recipes.timetables.worker import time_of_day
from coord.testing import embedded_server
from coord.testing.clock import WallClock


@pytest.mark.slow
@pytest.mark.parametrize("servers_before", [0, 1])
async def test_a_timetable_that_starts_late_runs_its_job(autojump_clock, servers_before):
    runs = []

    async def report(run):
        runs.append(run.due)

    for _ in range(servers_before):
        async with embedded_server():
            await trio.sleep(120)
    async with embedded_server() as server, coord.connect(server.connect_string) as zk:
        await trio.sleep(120)
        timetable = Timetable(zk, "/jobs")
        timetable.add("report", report, every=60)
        with trio.move_on_after(150):
            await timetable.run()
    assert len(runs) >= 2


async def test_a_server_that_starts_late_has_the_time_of_the_schedules(mock_clock):
    time_of_day()
    mock_clock.jump(120)
    assert WallClock()() == pytest.approx(time_of_day().timestamp(), abs=0.001)


async def test_putting_a_server_clock_forward_moves_no_other_clock(mock_clock):
    before = time_of_day()
    server_clock = WallClock()
    server_clock.put_forward(120)
    assert server_clock() == pytest.approx(before.timestamp() + 120, abs=0.001)
    assert WallClock()() == pytest.approx(before.timestamp(), abs=0.001)
    assert time_of_day() == before
