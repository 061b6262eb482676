"""Every scheduled time of an APScheduler job has one outcome, whatever the program does with the job."""

from __future__ import annotations

import asyncio
import hashlib
import json
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from datetime import UTC, date, datetime, timedelta
from typing import Any
from zoneinfo import ZoneInfo

import pytest
from apscheduler import events
from apscheduler.jobstores.memory import MemoryJobStore
from apscheduler.schedulers.asyncio import AsyncIOScheduler
from apscheduler.schedulers.background import BackgroundScheduler

from coord import Observer, blocking
from coord.contrib import job_runs
from coord.contrib.apscheduler import OnceExecutor, current_grant
from coord.contrib.due_times import JobTimes
from coord.recipes.job_records.run_history import History, Record, skipped_range
from coord.testing import ServerHandle
from recipes import RunRecord
from tests.support.waiting import WAIT_SECONDS, until, wait_until

SECOND = timedelta(seconds=1)
PAST = datetime(2020, 1, 1, tzinfo=UTC)
IN_2020 = {"trigger": "cron", "year": 2020, "second": "*", "id": "report", "next_run_time": None}
"""a paused job, whose scheduled times the test submits itself"""


def now() -> datetime:
    return datetime.now(UTC)


class Cluster:
    """Several schedulers, and what they have done."""

    def __init__(self, server: ServerHandle, stack: ExitStack) -> None:
        self.zk = stack.enter_context(blocking.connect(server.connect_string))
        self.events: list[Any] = []
        self.calls: list[str] = []
        self.may_end = threading.Event()
        self._server = server
        self._stack = stack

    def scheduler(self, kind: type = BackgroundScheduler, *, start: bool = True, **options: Any) -> Any:
        executor = OnceExecutor("/jobs", self._server.connect_string, **options)
        defaults = {"misfire_grace_time": None}
        scheduler = kind(timezone=UTC, executors={"default": executor}, job_defaults=defaults)
        scheduler.executor = executor
        scheduler.add_listener(self.events.append)
        if kind is BackgroundScheduler:
            self._stack.callback(lambda: scheduler.running and scheduler.shutdown())
        if start:
            scheduler.start()
        return scheduler

    def work(self, name: str = "") -> None:
        self.calls.append(name)
        self.may_end.wait(WAIT_SECONDS)

    def heard(self, code: int) -> list[Any]:
        return [event for event in self.events if event.code == code]

    def history(self, job: str = "report") -> list[dict[str, Any]]:
        path = f"/jobs/{job}/history"
        data = self.zk.get(path, linearizable=True)[0] if self.zk.exists(path) else b""
        return json.loads(data)["runs"] if data else []

    def outcomes(self, job: str = "report") -> list[str]:
        return [run["outcome"] for run in self.history(job)]


@pytest.fixture
def cluster(coord_server: ServerHandle) -> Iterator[Cluster]:
    with ExitStack() as stack:
        cluster = Cluster(coord_server, stack)
        yield cluster
        cluster.may_end.set()


def submit(job: Any, *times: datetime) -> None:
    job._scheduler.executor.submit_job(job, list(times))


def settle(*schedulers: Any) -> None:
    wait_until(
        lambda: not any(any(scheduler.executor._instances.values()) for scheduler in schedulers),
        "no run is left",
    )


def poll(state: dict[str, int]) -> None:
    state["calls"] += 1


# -- identity -------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_a_job_that_changes_its_argument_keeps_its_identity(cluster: Cluster) -> None:
    states = [{"calls": 0}, {"calls": 0}]
    jobs = [cluster.scheduler().add_job(poll, args=[state], **IN_2020 | {"id": None}) for state in states]
    for second in range(3):
        for job in jobs:
            submit(job, PAST + second * SECOND)
            settle(job._scheduler)
        jobs[0].modify(name="renamed")
    assert states == [{"calls": 3}, {"calls": 0}]
    assert len(cluster.zk.children("/jobs")) == 1


@pytest.mark.parametrize("started", [True, False])
def test_a_job_that_cannot_work_is_reported_when_it_is_added(
    cluster: Cluster, caplog: pytest.LogCaptureFixture, started: bool
) -> None:
    scheduler = cluster.scheduler(start=started)
    future = {"trigger": "cron", "year": 2999}
    bad = [
        scheduler.add_job(cluster.work, **future),
        scheduler.add_job(lambda: None, **future),
        scheduler.add_job(print, args=[date(2020, 1, 1)], **future),
        scheduler.add_job(asyncio.sleep, args=[0], **future),
        scheduler.add_job(print, minute="*", jitter=120, **future),
    ]
    scheduler.add_job(print, args=[date(2020, 1, 1)], id=hashlib.md5(b"report").hexdigest(), **future)
    scheduler.add_job(print, args=["legitimate"], hour=2, jitter=120, **future)
    if not started:
        scheduler.start()
    assert sorted(event.job_id for event in cluster.heard(events.EVENT_JOB_ERROR)) == sorted(
        job.id for job in bad
    )
    assert caplog.text.count("cannot run the job") == len(bad)


CRON = {"trigger": "cron", "year": 2999}
DAILY = {"trigger": "interval", "days": 1}
ONE_TIME = {"trigger": "date", "run_date": datetime(2999, 1, 1, tzinfo=UTC)}


@pytest.mark.parametrize("started", [True, False])
@pytest.mark.parametrize(
    ("jobs", "errors"),
    [
        ([DAILY, DAILY], 1),
        ([DAILY, CRON], 1),
        ([CRON, DAILY], 1),
        ([CRON, CRON], 0),
        ([DAILY, ONE_TIME], 0),
        ([ONE_TIME, DAILY], 0),
        ([DAILY, DAILY | {"id": "second"}], 0),
        ([DAILY, DAILY | {"args": ["second"]}], 0),
    ],
)
def test_a_job_that_could_replace_the_runs_of_another_is_an_error(
    cluster: Cluster, jobs: list[dict[str, Any]], errors: int, started: bool
) -> None:
    scheduler = cluster.scheduler(start=started)
    for options in jobs:
        scheduler.add_job(print, **options)
    if not started:
        scheduler.start()
    messages = [str(event.exception) for event in cluster.heard(events.EVENT_JOB_ERROR)]
    assert len(messages) == errors
    assert all(message.endswith("give each job an id") for message in messages)


def test_a_job_that_another_scheduler_has_removed_leaves_its_name(cluster: Cluster) -> None:
    scheduler = cluster.scheduler()
    store = MemoryJobStore()
    scheduler.add_jobstore(store, "shared")
    first = scheduler.add_job(print, jobstore="shared", **DAILY)
    store.remove_job(first.id)  # this scheduler gets no event
    scheduler.add_job(print, jobstore="shared", **DAILY)
    assert cluster.heard(events.EVENT_JOB_ERROR) == []


@pytest.mark.parametrize("removed", ["job", "job store"])
def test_a_job_with_the_name_of_another_runs_only_after_that_is_removed(
    cluster: Cluster, removed: str
) -> None:
    scheduler = cluster.scheduler()
    scheduler.add_jobstore("memory", "other")
    first = scheduler.add_job(print, jobstore="other", **DAILY)
    second = scheduler.add_job(print, **DAILY)
    for job in (second, first):
        submit(job, job.next_run_time)
        settle(scheduler)
    assert [event.job_id for event in cluster.heard(events.EVENT_JOB_ERROR)] == [second.id] * 2
    assert [event.job_id for event in cluster.heard(events.EVENT_JOB_EXECUTED)] == [first.id]
    if removed == "job":
        first.remove()
    else:
        scheduler.remove_jobstore("other")
    submit(second, now())
    wait_until(lambda: cluster.heard(events.EVENT_JOB_EXECUTED)[-1].job_id == second.id)


# -- changes at run time --------------------------------------------------------------------------------


@pytest.mark.slow
def test_a_manual_run_neither_replaces_nor_is_replaced_by_an_interval_run(cluster: Cluster) -> None:
    cluster.may_end.set()
    first, second = cluster.scheduler(), cluster.scheduler()
    job = first.add_job(cluster.work, "interval", ["manual"], days=1, id="report")
    job.modify(next_run_time=now())
    wait_until(lambda: cluster.outcomes() == ["done"])
    settle(first)
    second.add_job(cluster.work, "interval", ["scheduled"], days=1, id="report", next_run_time=now())
    wait_until(lambda: cluster.outcomes() == ["done"] * 2)
    job.modify(next_run_time=now())
    wait_until(lambda: cluster.outcomes() == ["done"] * 3)
    assert cluster.calls == ["manual", "scheduled", "manual"]
    assert ["by" in run for run in cluster.history()] == [True, False, True]


def test_a_manual_run_does_not_take_the_turn_of_a_cron_job_with_jitter() -> None:
    job = BackgroundScheduler(timezone=UTC).add_job(print, "cron", hour=2, jitter=600)
    times = JobTimes(job)
    moments = [PAST + timedelta(minutes=minutes) for minutes in (60, 123, 125)]
    turns = [times.due_time(job, moment) for moment in moments]
    assert [(f"{turn.time:%H:%M}", turn.manual) for turn in turns] == [
        ("01:00", True),
        ("02:00", False),
        ("02:05", True),
    ]


@pytest.mark.parametrize(("jitter", "delay"), [(None, 0), (600, 0), (600, 599), (7200, 7000)])
def test_a_time_that_daylight_saving_time_skips_has_one_turn(jitter: int | None, delay: int) -> None:
    skipped = datetime(2027, 3, 28, 2, 30, tzinfo=ZoneInfo("Europe/Berlin"))
    scheduler = BackgroundScheduler(timezone=skipped.tzinfo)
    job = scheduler.add_job(print, "cron", hour=skipped.hour, minute=skipped.minute, jitter=jitter)
    scheduled = skipped.astimezone(UTC)
    turn = JobTimes(job).due_time(job, scheduled + delay * SECOND)
    assert turn.name == f"{scheduled:%Y-%m-%dT%H:%M:%SZ}"
    assert not turn.manual
    assert JobTimes(job).due_time(job, scheduled - SECOND).manual
    assert JobTimes(job).due_time(job, scheduled + (jitter or 0) * SECOND + SECOND).manual


def test_resuming_an_interval_job_does_not_make_its_run_manual() -> None:
    job = BackgroundScheduler(timezone=UTC).add_job(print, "interval", hours=1, next_run_time=None)
    times = JobTimes(job)
    resumed = job.trigger.get_next_fire_time(None, now() + timedelta(hours=5))
    assert not times.due_time(job, resumed).manual
    assert times.due_time(job, resumed + 90 * SECOND).manual
    assert not times.due_time(job, resumed + 3690 * SECOND).manual  # APScheduler counts from the manual run


@pytest.mark.parametrize("jitter", [None, 60])
@pytest.mark.parametrize("start", ["2027-03-27 09:00", "2027-10-30 09:00"])
def test_daylight_saving_time_does_not_make_an_interval_run_manual(start: str, jitter: int | None) -> None:
    """APScheduler 3.10 adds an interval to the local time, and later versions count elapsed time."""
    zone, day = ZoneInfo("Europe/Berlin"), timedelta(days=1)
    first = datetime.fromisoformat(start).replace(tzinfo=zone)
    scheduler = BackgroundScheduler(timezone=zone)
    job = scheduler.add_job(print, "interval", days=1, start_date=first, jitter=jitter, next_run_time=None)
    for second in (first + day, first.astimezone(UTC) + day):
        times = JobTimes(job)
        assert not times.due_time(job, first).manual
        assert not times.due_time(job, second).manual
        assert times.due_time(job, second + day / 2).manual


@pytest.mark.slow
def test_a_run_of_the_old_schedule_does_not_replace_one_of_the_new(cluster: Cluster) -> None:
    cluster.may_end.set()
    scheduler = cluster.scheduler()
    job = scheduler.add_job(cluster.work, "interval", days=1, id="report", next_run_time=now() - 60 * SECOND)
    wait_until(lambda: cluster.outcomes() == ["done"])
    settle(scheduler)
    start = now()
    job.modify(trigger=type(job.trigger)(days=7, start_date=start, timezone=UTC), next_run_time=start)
    wait_until(lambda: cluster.outcomes() == ["done"] * 2)


# -- outcomes -------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_simultaneous_jobs_do_not_compete_for_their_shared_history(cluster: Cluster) -> None:
    """Each conflict costs a read and a write of the whole history, and conflicts grow quadratically."""
    count, errors = 10, []

    class HistoryWrites(Observer):
        def request_ended(self, operation: str, path: str, seconds: float, error: str) -> None:
            if (operation, path) == ("set", "/jobs/#dates/history"):
                errors.append(error)

    cluster.may_end.set()
    scheduler = cluster.scheduler(start=False, observer=HistoryWrites())
    for number in range(count):
        scheduler.add_job(cluster.work, "date", run_date=PAST, id=f"reminder {number}")
    scheduler.start()
    wait_until(lambda: cluster.outcomes("#dates") == ["done"] * count)
    assert "" in errors
    assert errors.count("BadVersion") == 0


@pytest.mark.slow
def test_a_burst_of_date_jobs_keeps_their_shared_queue_short(cluster: Cluster) -> None:
    """Each turn lists the queue, so the sum of the queue's lengths is the work that could be quadratic."""
    count = 100
    lengths = [0]

    class QueueLength(Observer):
        def wait_began(self, recipe: str, path: str) -> None:
            lengths.append(lengths[-1] + 1)

        def released(self, recipe: str, path: str, held: float) -> None:
            lengths.append(lengths[-1] - 1)

    cluster.may_end.set()
    scheduler = cluster.scheduler(start=False, observer=QueueLength())
    for number in range(count):
        scheduler.add_job(cluster.work, "date", run_date=PAST, id=f"reminder {number}")
    scheduler.start()
    wait_until(lambda: len(cluster.calls) == count)
    settle(scheduler)
    assert lengths[-1] == 0
    assert 0 < max(lengths) < count / 2


@pytest.mark.slow
def test_long_date_jobs_do_not_delay_other_date_jobs(cluster: Cluster) -> None:
    """One scheduler runs the long jobs, and the other waits for their turns."""
    count = 12
    first = cluster.scheduler(max_workers=count + 1)
    second = cluster.scheduler()
    for scheduler in (first, second):
        for number in range(count):
            scheduler.add_job(cluster.work, "date", [str(number)], run_date=PAST, id=f"long {number}")
        wait_until(lambda: len(cluster.calls) == count)
    for scheduler in (first, second):
        has_run = threading.Event()
        scheduler.add_job(has_run.set, id=f"short {id(scheduler)}")
        assert has_run.wait(WAIT_SECONDS / 2)
    cluster.may_end.set()
    settle(first, second)
    assert len(cluster.calls) == count


@pytest.mark.slow
def test_failures_and_gaps_are_recorded(cluster: Cluster) -> None:
    job = cluster.scheduler().add_job(lambda: 1 / 0, **IN_2020)
    submit(job, PAST, PAST + 5 * SECOND)
    settle(job._scheduler)
    runs = [RunRecord.of(run) for run in cluster.history()]
    assert [(run.due - PAST, run.outcome, run.error) for run in runs] == [
        (0 * SECOND, "failed", "ZeroDivisionError: division by zero"),
        (1 * SECOND, "skipped", "no scheduler was running the job"),
        (5 * SECOND, "failed", "ZeroDivisionError: division by zero"),
    ]
    assert runs[1].last_due_s == (PAST + 4 * SECOND).timestamp()


@pytest.mark.slow
def test_a_misfire_is_recorded_unless_another_scheduler_is_on_time(cluster: Cluster) -> None:
    cluster.may_end.set()
    late = cluster.scheduler().add_job(cluster.work, misfire_grace_time=1, **IN_2020)
    submit(late, PAST)
    wait_until(lambda: cluster.outcomes() == ["skipped"] and cluster.heard(events.EVENT_JOB_MISSED))
    submit(cluster.scheduler().add_job(cluster.work, **IN_2020), PAST)
    wait_until(lambda: cluster.outcomes() == ["done"])


@pytest.mark.slow
@pytest.mark.parametrize("holder_dies", [True, False])
def test_only_a_live_run_makes_the_next_time_an_overrun(cluster: Cluster, holder_dies: bool) -> None:
    def work_while_granted() -> None:
        cluster.work("holder")
        current_grant().ensure()

    every_second = IN_2020 | {"year": "*"}
    holder = cluster.scheduler().add_job(work_while_granted, **every_second)
    standby = cluster.scheduler().add_job(lambda: cluster.calls.append("standby"), **every_second)
    first = now().replace(microsecond=0)
    submit(holder, first)
    wait_until(lambda: cluster.calls)
    [lock] = cluster.zk.children("/jobs/report/lock")
    second = now().replace(microsecond=0) + SECOND
    submit(standby, first)
    wait_until(lambda: now() > second + SECOND / 100)
    submit(standby, second)
    if holder_dies:
        cluster.zk.delete(f"/jobs/report/lock/{lock}")
        settle(standby._scheduler)
    cluster.may_end.set()
    settle(holder._scheduler, standby._scheduler)
    runs = [run for run in cluster.history() if run["due_s"] in (first.timestamp(), second.timestamp())]
    expected = ["interrupted", "done", "done"] if holder_dies else ["done", "skipped"]
    assert [run["outcome"] for run in runs] == expected
    assert cluster.calls.count("standby") == (2 if holder_dies else 0)
    assert len(cluster.heard(events.EVENT_JOB_MAX_INSTANCES)) == (0 if holder_dies else 1)


@pytest.mark.slow
def test_a_job_that_completes_after_losing_its_turn_is_not_repeated(cluster: Cluster) -> None:
    grants = []
    job = cluster.scheduler().add_job(lambda: (grants.append(current_grant()), cluster.work()), **IN_2020)
    submit(job, PAST)
    [grant] = wait_until(lambda: grants)
    cluster.zk.delete(grant.path)
    wait_until(lambda: grant.lost)
    cluster.may_end.set()
    settle(job._scheduler)
    assert (cluster.calls, cluster.outcomes()) == ([""], ["done"])
    assert len(cluster.heard(events.EVENT_JOB_EXECUTED)) == 1


@pytest.mark.slow
def test_a_short_outage_loses_no_run(cluster: Cluster, coord_server: ServerHandle) -> None:
    cluster.may_end.set()
    coord_server.kill()
    job = cluster.scheduler().add_job(cluster.work, misfire_grace_time=3600, **IN_2020 | {"year": "*"})
    last = now().replace(microsecond=0) - 2 * SECOND
    submit(job, last - SECOND)
    submit(job, last)
    job.modify(misfire_grace_time=1)  # both were submitted in time, and are now later than this
    coord_server.start()
    wait_until(lambda: len(cluster.calls) == 2)


def test_a_late_interval_run_does_not_replace_the_next(cluster: Cluster) -> None:
    cluster.may_end.set()
    hour = timedelta(hours=1)
    start = now() - hour
    job = cluster.scheduler().add_job(
        cluster.work, "interval", hours=1, start_date=start, id="report", next_run_time=None
    )
    submit(job, start, start + hour)
    settle(job._scheduler)
    assert cluster.outcomes() == ["done", "done"]


# -- coroutines -----------------------------------------------------------------------------------------


def run_coroutine(
    cluster: Cluster, job: Callable[[], Any], then: Callable[[Any], Any], **options: Any
) -> None:
    """Start the job, await `then(scheduler)`, shut down, and wait until the executor has ended."""

    async def main() -> None:
        scheduler = cluster.scheduler(AsyncIOScheduler, **options)
        submit(scheduler.add_job(job, **IN_2020), PAST)
        await until(lambda: cluster.calls, "the job starts")
        await then(scheduler)
        scheduler.shutdown()
        await until(lambda: not scheduler.executor._turns.thread.is_alive(), "the executor ends")

    asyncio.run(main())


@pytest.mark.slow
@pytest.mark.parametrize(("completes", "outcome"), [(True, "done"), (False, "interrupted")])
def test_a_coroutine_that_is_cancelled_by_a_shutdown(cluster: Cluster, completes: bool, outcome: str) -> None:
    async def job() -> None:
        cluster.calls.append("")
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            if not completes:
                raise

    run_coroutine(cluster, job, lambda _: asyncio.sleep(0))
    assert cluster.outcomes() == [outcome]
    with blocking.Once(cluster.zk, "/jobs/report").turn("2020-01-01T00:00:00Z") as grant:
        assert (grant is None) == completes


@pytest.mark.slow
def test_drain_lets_a_coroutine_finish(cluster: Cluster) -> None:
    async def job() -> None:
        cluster.calls.append("")
        await until(cluster.may_end.is_set, "the test lets the job end")

    async def drain(scheduler: Any) -> None:
        asyncio.get_running_loop().call_soon(cluster.may_end.set)
        await scheduler.executor.drain()

    run_coroutine(cluster, job, drain)
    assert cluster.outcomes() == ["done"]


@pytest.mark.slow
@pytest.mark.parametrize(("time_limit", "outcome"), [(0.05, "failed"), (3600, "done")])
def test_a_time_limit_stops_a_coroutine(cluster: Cluster, time_limit: float, outcome: str) -> None:
    async def job() -> None:
        cluster.calls.append("")
        await asyncio.sleep(3600 if outcome == "failed" else 0)

    run_coroutine(cluster, job, lambda scheduler: scheduler.executor.drain(), time_limit=time_limit)
    assert cluster.outcomes() == [outcome]
    errors = [str(event.exception) for event in cluster.heard(events.EVENT_JOB_ERROR)]
    assert errors == ["the job exceeded its time limit of 0.05 seconds"] * (outcome == "failed")


def test_a_time_limit_is_refused_for_a_thread(cluster: Cluster) -> None:
    cluster.scheduler(time_limit=5).add_job(print, **IN_2020)
    [event] = cluster.heard(events.EVENT_JOB_ERROR)
    assert "which a time limit cannot stop" in str(event.exception)


# -- the stored format ----------------------------------------------------------------------------------


def test_a_history_is_bounded_and_keeps_failures_and_unknown_fields() -> None:
    history = History.decode(b'{"later":1,"runs":[{"due_ms":1,"outcome":"failed","later":2}]}')
    for second in range(1, 200):
        history.add(Record(second * 1000, "done"))
    for second in (300, 301, 302):
        history.skip(skipped_range(second * 1000, second * 1000, "a reason"))
    fields = json.loads(history.encode())
    assert (fields["later"], fields["runs"][0]["later"], len(fields["runs"])) == (1, 2, 51)
    assert (fields["runs"][-1]["due_s"], fields["runs"][-1]["last_due_s"]) == (300, 302)
    assert History.decode(b"nonsense") == History()


# -- jobs that have their turn, and wait for a thread or for the event loop -------------------------------


def attempts(scheduler) -> list:
    return [run.attempt for run in scheduler.executor._turns.runs if run.attempt is not None]


def lose_turn(cluster: Cluster, job: str) -> None:
    (record,) = cluster.history(job)
    (holder,) = [path for path in descendants(cluster, f"/jobs/{job}") if path.endswith(record["lock"])]
    cluster.zk.delete(holder)


def descendants(cluster: Cluster, path: str) -> list[str]:
    children = [f"{path}/{name}" for name in cluster.zk.children(path)]
    return [*children, *(deeper for child in children for deeper in descendants(cluster, child))]


@pytest.mark.slow
def test_a_queued_job_whose_turn_is_lost_requests_it_again(cluster: Cluster, caplog) -> None:
    scheduler = cluster.scheduler(max_workers=1)
    starts = []
    submit(scheduler.add_job(cluster.work, **IN_2020 | {"id": "slow"}), PAST)
    wait_until(lambda: cluster.calls)
    submit(scheduler.add_job(lambda: starts.append(current_grant().lost), **IN_2020), PAST)
    wait_until(lambda: len(attempts(scheduler)) == 2)
    lose_turn(cluster, "report")
    wait_until(lambda: "lost: its znode is gone" in caplog.text)
    cluster.may_end.set()
    settle(scheduler)
    assert starts == [False]
    assert cluster.outcomes() == ["interrupted", "done"]
    assert len(cluster.heard(events.EVENT_JOB_EXECUTED)) == 2


@pytest.mark.slow
def test_a_coroutine_does_not_start_after_a_loss_while_its_loop_was_blocked(cluster: Cluster, caplog) -> None:
    starts = []

    async def report() -> None:
        starts.append(current_grant().lost)

    def block_until_lost() -> None:
        lose_turn(cluster, "report")
        wait_until(lambda: "lost: its znode is gone" in caplog.text)

    async def main() -> None:
        scheduler = cluster.scheduler(AsyncIOScheduler)
        submit(scheduler.add_job(report, **IN_2020), PAST)
        wait_until(lambda: attempts(scheduler))
        asyncio.get_running_loop().call_soon(block_until_lost)  # between the task's creation and its start
        await asyncio.to_thread(settle, scheduler)
        scheduler.shutdown()

    asyncio.run(main())
    assert starts == [False]


@pytest.mark.slow
@pytest.mark.parametrize("shuts_down", [False, True])
def test_a_scheduler_that_is_cut_off_does_not_accumulate_unrecorded_jobs(
    cluster: Cluster, coord_server: ServerHandle, monkeypatch: pytest.MonkeyPatch, shuts_down: bool
) -> None:
    """Another scheduler would repeat all of them."""
    monkeypatch.setattr(job_runs, "RECORD_SECONDS", 2 * WAIT_SECONDS)
    scheduler = cluster.scheduler(max_workers=1, timeout=WAIT_SECONDS)
    names = [f"job{number}" for number in range(3)]
    for name in names:
        submit(scheduler.add_job(cluster.work, **IN_2020 | {"id": name}), PAST)
    wait_until(lambda: len(attempts(scheduler)) == len(names))
    with coord_server.partition():
        if shuts_down:
            scheduler.shutdown(wait=False)
        cluster.may_end.set()
        wait_until(lambda: any(attempt.result.done() for attempt in attempts(scheduler)))
        time.sleep(0.5)  # the next job would start in this time
        assert len(cluster.calls) == 1
    wait_until(lambda: all(cluster.outcomes(name) == ["done"] for name in names))
