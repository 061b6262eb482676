"""A `Timetable` job whose schedule is changed, is rolled back, or differs between its workers."""

from __future__ import annotations

from collections.abc import AsyncIterator
from datetime import datetime, timedelta
from functools import partial

import pytest
import trio

import coord
from coord import Client
from coord.recipes import Timetable
from coord.recipes.timetables.worker import time_of_day
from coord.testing import embedded_server
from tests.support.proxy import open_proxy
from tests.unit.recipes.timetables.test_timetable import PATH, timetable
from tests.unit.recipes.timetables.workers import Log, working


class Deployment:
    """Creates the workers of a daily job. All times are in minutes since the start of the test."""

    def __init__(self, zk: Client) -> None:
        self.zk = zk
        self._log = Log()
        self._start = time_of_day().replace(microsecond=0)

    def worker(self, *times: float, run_minutes: int = 0) -> Timetable:
        times_of_day = [(self._start + timedelta(minutes=minute)).time() for minute in times]
        return timetable(self.zk, self._log.work("me", 60 * run_minutes), every=None, at=times_of_day)

    async def serve(self, *workers: Timetable, until: int) -> None:
        async with working(*workers):
            await self.sleep_until(until)

    async def sleep_until(self, minute: int) -> None:
        await trio.sleep(60 * (minute - self._minute_of(time_of_day())))

    async def next_due(self) -> float:
        (status,) = await Timetable(self.zk, PATH).jobs()
        assert status.next_due is not None
        return self._minute_of(status.next_due)

    @property
    def runs(self) -> list[float]:
        return [self._minute_of(due) for due in self._log.due]

    def _minute_of(self, moment: datetime) -> float:
        return (moment - self._start) / timedelta(minutes=1)


@pytest.fixture
async def job(autojump_clock: trio.abc.Clock) -> AsyncIterator[Deployment]:
    """The session timeout is long, so that hours pass with few pings."""
    async with (
        embedded_server(tick_time=30) as server,
        coord.connect(server.connect_string, timeout=600) as zk,
    ):
        yield Deployment(zk)


@pytest.mark.slow
async def test_the_next_run_is_that_of_the_new_schedule(job: Deployment) -> None:
    await job.serve(job.worker(5, 10), until=6)
    await job.serve(job.worker(30), until=7)  # like `coord once`, this worker does not stay
    await job.sleep_until(12)
    assert await job.next_due() == 30


@pytest.mark.slow
async def test_the_next_run_after_a_rolling_deployment(job: Deployment) -> None:
    """The old schedule has the last run, although the new schedule was introduced before it."""
    async with working(job.worker(30)):
        await job.serve(job.worker(5, 10), until=6)
        assert await job.next_due() == 10
        await job.sleep_until(12)
        assert await job.next_due() == 30
    await job.sleep_until(32)
    assert await job.next_due() == 30, "the job has no worker, so it is overdue"


@pytest.mark.slow
async def test_an_old_schedule_does_not_hide_that_the_job_has_no_worker(job: Deployment) -> None:
    await job.serve(job.worker(600), until=1)
    await job.serve(job.worker(5, 10), until=6)
    await job.sleep_until(12)
    assert await job.next_due() == 10


async def test_a_job_without_a_worker_is_overdue_after_a_rollback(job: Deployment) -> None:
    await job.serve(job.worker(10), until=1)
    await job.serve(job.worker(600), until=2)
    await job.serve(job.worker(10), until=3)
    await job.sleep_until(12)
    assert await job.next_due() == 10


@pytest.mark.slow
@pytest.mark.parametrize("rollback", [15, 75])
async def test_a_rollback_does_not_run_a_daily_job_twice_on_one_day(job: Deployment, rollback: int) -> None:
    await job.serve(job.worker(10, 90), until=1)
    await job.serve(job.worker(5), until=rollback)
    await job.serve(job.worker(10, 90), until=91)
    assert job.runs == [5, 90]
    history = await Timetable(job.zk, PATH).history("report")
    assert [run.error for run in history if run.outcome == "skipped"] == ["another schedule was in use"]


@pytest.mark.slow
async def test_a_rollback_catches_up_if_the_other_schedule_has_not_run_the_job(job: Deployment) -> None:
    await job.serve(job.worker(10), until=1)
    await job.serve(job.worker(600), until=90)
    await job.serve(job.worker(10), until=91)
    assert job.runs == [10]


@pytest.mark.slow
async def test_a_rollback_catches_up_on_the_times_after_the_other_worker_has_gone(job: Deployment) -> None:
    await job.serve(job.worker(10, 30), until=1)
    await job.serve(job.worker(5), until=20)
    await job.sleep_until(50)
    await job.serve(job.worker(10, 30), until=51)
    assert job.runs == [5, 30]


@pytest.mark.slow
async def test_a_second_deployment_does_not_run_a_daily_job_twice(job: Deployment) -> None:
    await job.serve(job.worker(10), until=1)
    await job.serve(job.worker(20), until=2)
    await job.serve(job.worker(10), until=40)
    await job.serve(job.worker(20), until=41)
    assert job.runs == [10]


@pytest.mark.slow
async def test_a_schedule_has_an_hour_to_return_from_an_outage(job: Deployment) -> None:
    await job.serve(job.worker(5, 40), job.worker(5, 30), until=6)
    await job.sleep_until(120)
    async with working(job.worker(5, 40)):
        await job.sleep_until(170)
        await job.serve(job.worker(5, 30), until=171)
    assert job.runs == [5, 40, 30]


@pytest.mark.slow
async def test_a_worker_without_a_connection_does_not_count_as_running(autojump_clock) -> None:
    async with (
        embedded_server(tick_time=30) as server,
        open_proxy(server.connect_string) as proxy,
        coord.connect(proxy.hosts, timeout=600) as zk,
    ):
        job = Deployment(zk)
        await job.serve(job.worker(10), until=1)
        async with working(job.worker(5)):
            await job.sleep_until(8)
            proxy.close()
            await job.sleep_until(11)
            proxy.reopen()
            await job.sleep_until(40)
        await job.serve(job.worker(10), until=41)
        assert job.runs == [5, 10]


@pytest.mark.slow
async def test_a_further_worker_does_not_replace_a_lasting_schedule(job: Deployment) -> None:
    async with working(job.worker(30)):
        await job.sleep_until(10)
        async with working(job.worker(45)):
            await job.sleep_until(20)
            await job.serve(job.worker(30), until=43)
        await job.sleep_until(55)
        await job.serve(job.worker(45), until=56)
    assert job.runs == [30, 45]


@pytest.mark.slow
async def test_workers_that_stay_less_than_an_hour_forget_a_schedule(job: Deployment) -> None:
    await job.serve(job.worker(2, 5), job.worker(80), until=3)
    for until in (45, 90, 135):
        await job.serve(job.worker(80), until=until)
    await job.serve(job.worker(2, 5), until=136)
    assert job.runs == [2, 80]


@pytest.mark.slow
async def test_a_worker_that_stops_after_its_run_leaves_its_evidence(job: Deployment) -> None:
    await job.serve(job.worker(10), until=1)
    worker = job.worker(5, run_minutes=10)
    async with working(worker):
        await job.sleep_until(12)
        worker.stop()
        await job.sleep_until(20)
    await job.serve(job.worker(10), until=21)
    assert job.runs == [5]


@pytest.mark.slow
async def test_a_rollback_of_a_frequent_schedule_has_one_record(job: Deployment) -> None:
    await job.serve(job.worker(*range(10, 20)), until=1)
    await job.serve(job.worker(5), until=30)
    await job.serve(job.worker(*range(10, 20)), until=31)
    history = await Timetable(job.zk, PATH).history("report")
    assert [run.error for run in history if run.outcome == "skipped"] == ["another schedule was in use"]


@pytest.mark.slow
async def test_a_new_worker_that_has_waited_for_a_run_is_no_rollback(job: Deployment) -> None:
    async with trio.open_nursery() as nursery:
        nursery.start_soon(partial(job.serve, job.worker(10), until=21))
        await job.sleep_until(1)
        async with working(job.worker(5, run_minutes=30)):
            await job.sleep_until(20)
            await job.serve(job.worker(10), until=37)
    assert job.runs == [5, 10]


@pytest.mark.slow
async def test_a_worker_of_two_lasting_schedules_catches_up(job: Deployment) -> None:
    async with working(job.worker(5)):
        await job.serve(job.worker(3, 10), until=4)
        await job.sleep_until(90)
        await job.serve(job.worker(3, 10), until=91)
    assert job.runs == [3, 5, 10]


@pytest.mark.slow
async def test_the_old_workers_keep_their_times_during_a_deployment(job: Deployment) -> None:
    async with working(job.worker(10)):
        await job.sleep_until(1)
        await job.serve(job.worker(5, run_minutes=10), until=17)
    assert job.runs == [5, 10]


@pytest.mark.slow
async def test_both_schedules_catch_up_after_an_outage_of_all_workers(job: Deployment) -> None:
    await job.serve(job.worker(5), job.worker(10), until=6)
    await job.sleep_until(90)
    async with working(job.worker(5)):
        await job.sleep_until(95)
        await job.serve(job.worker(10), until=96)
    assert job.runs == [5, 10]


@pytest.mark.slow
async def test_a_long_run_does_not_replace_the_other_schedule(job: Deployment) -> None:
    async with working(job.worker(5, run_minutes=80)):
        await job.serve(job.worker(10), until=84)
        await job.sleep_until(87)
        await job.serve(job.worker(10), until=88)
    assert job.runs == [5, 10]


@pytest.mark.slow
async def test_a_shared_time_does_not_replace_the_schedule_that_did_not_run_it(job: Deployment) -> None:
    async with working(job.worker(5)):
        await job.serve(job.worker(5, 70), until=1)
        await job.sleep_until(72)
        await job.serve(job.worker(5, 70), until=73)
    assert job.runs == [5, 70]


@pytest.mark.slow
async def test_a_schedule_with_a_worker_is_not_forgotten_after_a_shared_time(job: Deployment) -> None:
    """The last three runs fall between two polls, so a worker could not reintroduce its schedule in time."""
    await job.serve(job.worker(5, 66.5), job.worker(5, 66.75), job.worker(66.25), until=68)
    assert job.runs == [5, 66.25, 66.5, 66.75]


@pytest.mark.slow
async def test_a_shared_time_costs_one_more_write_and_none_during_a_deployment(job: Deployment) -> None:
    async def writes_until(minute: int) -> int:
        _, before = await job.zk.get(f"{PATH}/report/timetable")
        await job.sleep_until(minute)
        _, after = await job.zk.get(f"{PATH}/report/timetable")
        return after.version - before.version

    async with working(*(job.worker(5, later) for later in [600, 700] * 3)):
        await job.sleep_until(7)
        assert await writes_until(30) == 0
        assert await writes_until(180) == 1
    assert job.runs == [5]


@pytest.mark.slow
@pytest.mark.parametrize("schedules", [[5], [5, 10]])
async def test_idle_workers_write_nothing(job: Deployment, schedules: list[int]) -> None:
    async with working(*map(job.worker, schedules)):
        await job.sleep_until(11)
        before = await job.zk.exists(f"{PATH}/report/timetable")
        await job.sleep_until(90)
        assert await job.zk.exists(f"{PATH}/report/timetable") == before
    assert job.runs == schedules
