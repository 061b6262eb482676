"""The APScheduler plugin: only one of several schedulers runs each scheduled time of a job."""

from __future__ import annotations

import asyncio
import logging
import os
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from importlib.metadata import version
from pathlib import Path
from typing import Any

import pytest
import trio
from apscheduler.triggers.combining import OrTrigger
from apscheduler.triggers.cron import CronTrigger
from apscheduler.triggers.interval import IntervalTrigger

from coord import ConfigError, blocking
from coord.testing import ServerHandle, embedded_server
from tests.support.waiting import WAIT_SECONDS, until, wait_until


def now() -> datetime:
    return datetime.now(UTC)


class Job:
    """A job that is the same for all schedulers, and waits until it may end."""

    def __init__(self) -> None:
        self.runs: list[str] = []
        self.may_end = threading.Event()

    def __call__(self, scheduler: str = "") -> None:
        from coord.contrib.apscheduler import current_grant

        current_grant().ensure()
        self.runs.append(scheduler)
        self.may_end.wait()


@pytest.fixture
def job() -> Iterator[Job]:
    job = Job()
    yield job
    job.may_end.set()


@pytest.fixture
def make_scheduler(coord_server: ServerHandle, job: Job) -> Iterator[Callable[..., Any]]:
    """Starts a scheduler, as each process has one."""
    from apscheduler.schedulers.background import BackgroundScheduler

    from coord.contrib.apscheduler import OnceExecutor

    with ExitStack() as stack:

        def make(kind: type = BackgroundScheduler, **options: Any) -> Any:
            executor = OnceExecutor("/jobs", coord_server.connect_string)
            scheduler = kind(timezone=UTC, executors={"default": executor}, **options)
            scheduler.start()
            stack.callback(lambda: scheduler.running and scheduler.shutdown())
            return scheduler

        yield make
        job.may_end.set()


def is_idle(scheduler: Any) -> bool:
    """Whether it has done with all due times, whoever did the jobs."""
    running = scheduler._lookup_executor("default")._instances
    return not scheduler.get_jobs() and not any(running.values())


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="the server needs pidfds to see an exit")
@pytest.mark.parametrize(("options", "files"), [({}, 0), ({"end_with_process": True}, 1)])
async def test_a_local_session_keeps_its_timeout_for_subprocesses(tmp_path: Path, options, files) -> None:
    from apscheduler.schedulers.background import BackgroundScheduler

    from coord.contrib.apscheduler import OnceExecutor

    ran = threading.Event()
    async with embedded_server(data_dir=tmp_path):
        executor = OnceExecutor("/jobs", f"local:{tmp_path}", **options)
        scheduler = BackgroundScheduler(timezone=UTC, executors={"default": executor})
        scheduler.add_job(ran.set, "date", run_date=now(), id="report", misfire_grace_time=100)
        await trio.to_thread.run_sync(scheduler.start)
        try:
            await until(ran.is_set)
            assert len(os.listdir(tmp_path / "coord" / "processes")) == files
        finally:
            await trio.to_thread.run_sync(scheduler.shutdown)


@pytest.mark.slow
def test_one_scheduler_does_the_job(make_scheduler: Callable[..., Any], job: Job) -> None:
    due = now()
    schedulers = [make_scheduler() for _ in range(3)]
    for number, scheduler in enumerate(schedulers):
        scheduler.add_job(job, "date", [str(number)], run_date=due, id="report", misfire_grace_time=100)
    wait_until(lambda: job.runs)
    job.may_end.set()
    wait_until(lambda: all(map(is_idle, schedulers)))
    assert len(job.runs) == 1


@pytest.mark.slow
def test_a_scheduler_that_is_shut_down_does_not_wait_for_others(
    make_scheduler: Callable[..., Any], job: Job
) -> None:
    due = now()
    first, second = make_scheduler(), make_scheduler()
    first.add_job(job, "date", run_date=due, id="report", misfire_grace_time=100)
    wait_until(lambda: job.runs)
    second.add_job(job, "date", run_date=due, id="report", misfire_grace_time=100)
    wait_until(lambda: not second.get_jobs())
    second.shutdown()  # returns although the job is still running
    job.may_end.set()
    first.shutdown()  # and this only when the job has ended, and is recorded
    third = make_scheduler()
    third.add_job(job, "date", run_date=due, id="report", misfire_grace_time=100)
    wait_until(lambda: is_idle(third))
    assert len(job.runs) == 1


@pytest.mark.slow
def test_due_times_wait_for_the_server(
    make_scheduler: Callable[..., Any], job: Job, coord_server: ServerHandle
) -> None:
    coord_server.kill()
    scheduler = make_scheduler()
    scheduler.add_job(job, "date", run_date=now(), id="report")
    wait_until(lambda: not scheduler.get_jobs())
    coord_server.start()
    wait_until(lambda: job.runs)


@pytest.mark.slow
def test_a_scheduler_that_loses_its_turn_reports_it(
    make_scheduler: Callable[..., Any], job: Job, coord_server: ServerHandle, caplog: pytest.LogCaptureFixture
) -> None:
    due = now()
    first, second = make_scheduler(), make_scheduler()
    first.add_job(job, "date", ["first"], run_date=due, id="report", misfire_grace_time=100)
    wait_until(lambda: job.runs)
    second.add_job(job, "date", ["second"], run_date=due, id="report", misfire_grace_time=100)
    with blocking.connect(coord_server.connect_string) as zk:
        holder = min(zk.children("/jobs/#dates/lock"), key=lambda name: name[-10:])
        zk.delete(f"/jobs/#dates/lock/{holder}")
    wait_until(lambda: job.runs == ["first", "second"])
    job.may_end.set()
    wait_until(lambda: "Error running job report" in caplog.text)


@pytest.mark.slow
def test_coroutine_functions_run_in_the_scheduler_s_event_loop(make_scheduler: Callable[..., Any]) -> None:
    from apscheduler.schedulers.asyncio import AsyncIOScheduler

    from coord.contrib.apscheduler import current_grant

    runs = []

    async def main() -> None:
        loop, ended, due = asyncio.get_running_loop(), asyncio.Event(), now()

        async def report() -> None:
            assert asyncio.get_running_loop() is loop
            current_grant().ensure()
            runs.append("report")
            ended.set()

        schedulers = [make_scheduler(AsyncIOScheduler) for _ in range(2)]
        for scheduler in schedulers:
            scheduler.add_job(report, "date", run_date=due, id="report", misfire_grace_time=100)
        await until(ended.is_set, "the job runs")
        await until(lambda: all(map(is_idle, schedulers)))
        for scheduler in schedulers:
            scheduler.shutdown()

    asyncio.run(main())
    assert runs == ["report"]


@pytest.mark.smoke
def test_a_process_that_is_killed_or_ends(coord_server: ServerHandle, tmp_path: Path) -> None:
    environment = {
        **os.environ,
        "COORD_SERVER": coord_server.connect_string,
        "PYTHONPATH": str(Path(__file__).parents[3]),
    }
    notes = tmp_path / "notes"
    notes.touch()

    def start(due: datetime, how: str = "stays") -> subprocess.Popen[bytes]:
        command = [
            sys.executable,
            "-m",
            "tests.integration.frameworks.shop_apscheduler",
            due.isoformat(),
            how,
        ]
        process = stack.enter_context(subprocess.Popen(command, cwd=tmp_path, env=environment))
        stack.callback(process.kill)
        return process

    def noted(what: str) -> list[int]:
        return [int(line.split()[1]) for line in notes.read_text().splitlines() if line.startswith(what)]

    with ExitStack() as stack:
        due = now() - timedelta(seconds=5)
        processes = {process.pid: process for process in (start(due), start(due))}
        wait_until(lambda: noted("begun"))
        [first] = noted("begun")
        wait_until(lambda: len(noted("started")) == 2)
        processes.pop(first).kill()
        wait_until(lambda: len(noted("begun")) == 2)
        (tmp_path / "go-on").touch()
        wait_until(lambda: noted("ended"))
        assert noted("ended") == noted("begun")[1:] == list(processes)

        (tmp_path / "go-on").unlink()
        due = now() - timedelta(seconds=5)
        ending = start(due, "ends")
        wait_until(lambda: len(noted("begun")) == 3)
        (tmp_path / "go-on").touch()
        assert ending.wait(WAIT_SECONDS) == 0  # with a job that is done, and recorded
        assert noted("ended")[1:] == [ending.pid]
        with blocking.connect(coord_server.connect_string) as zk:
            assert due.isoformat().replace("+00:00", "Z") in zk.get("/jobs/#dates")[0].decode()


# -- which turn stands for a due time -------------------------------------------------------------------


@pytest.fixture
def turn() -> Callable[..., Any]:
    """The turn of a job that fires at this time of 19 December."""
    from apscheduler.schedulers.background import BackgroundScheduler

    from coord.contrib.due_times import JobTimes, check_trigger

    def turn_of(time: str, trigger: Any, function: Any = print, **options: Any) -> Any:
        due = datetime.fromisoformat(f"2026-12-19T{time}")
        job = BackgroundScheduler(timezone=UTC).add_job(function, trigger, next_run_time=due, **options)
        check_trigger(job.trigger, due)
        return JobTimes(job).due_time(job, due)

    return turn_of


def test_a_due_time_has_one_name(turn: Callable[..., Any]) -> None:
    report = {"id": "shop/report", "hour": 2}
    assert turn("02:00Z", "cron", **report)[:3] == ("shop%2Freport", "2026-12-19T02:00:00Z", None)
    assert turn("02:00+05:30", "cron", **report, timezone="Asia/Kolkata")[1] == "2026-12-18T20:30:00Z"
    assert turn("02:00:59.5Z", "cron", **report, jitter=60)[1] == "2026-12-19T02:00:00Z"


def test_jobs_at_intervals_are_told_apart_by_the_server_s_clock(turn: Callable[..., Any]) -> None:
    assert turn("02:00Z", "interval", id="digest", minutes=5)[:3] == ("digest", None, 285)


@pytest.mark.skipif(version("apscheduler").startswith("3.10."), reason="APScheduler 3.11 added this trigger")
def test_calendar_intervals_are_intervals(turn: Callable[..., Any]) -> None:
    assert turn("02:00Z", "calendarinterval", id="bill", weeks=1).within == pytest.approx(6.6 * 86400, 0.01)


def test_jobs_that_run_once_share_a_znode(turn: Callable[..., Any]) -> None:
    assert turn("02:00Z", "date", id="remind-7")[:3] == ("#dates", "remind-7 2026-12-19T02:00:00Z", None)


def test_jobs_without_an_id_are_named_after_their_function(turn: Callable[..., Any]) -> None:
    assert turn("02:00Z", "cron").znode == "builtins:print"
    mail = [turn("02:00Z", "cron", args=[address]).znode for address in ("ann", "ben", "ann")]
    assert mail[0] == mail[2] != mail[1]
    assert "ann" not in mail[0]


@pytest.mark.parametrize(
    ("trigger", "options", "advice"),
    [
        ("cron", {"function": lambda: None}, "pass an id when you add it"),
        ("cron", {"function": Job().__call__}, "pass an id when you add it"),
        ("cron", {"args": [{"a", "b"}]}, "pass an id when you add it"),
        ("cron", {"minute": "*", "jitter": 120}, "remove or reduce its jitter"),
        (OrTrigger([IntervalTrigger(hours=1), CronTrigger(hour=2)]), {}, "remove its interval triggers"),
        (OrTrigger([CronTrigger(hour=2)], jitter=5), {}, "remove or reduce its jitter"),
        (OrTrigger([CronTrigger(hour=2, jitter=5)]), {}, "remove or reduce its jitter"),
        ("cron", {"hour": "5,6", "jitter": 7200}, "remove or reduce its jitter"),
    ],
)
def test_a_job_that_other_schedulers_cannot_match_is_rejected(
    turn: Callable[..., Any], trigger: Any, options: dict[str, Any], advice: str
) -> None:
    with pytest.raises(ValueError, match=advice):
        turn("02:00Z", trigger, **options)


def test_the_server_is_needed_when_the_scheduler_starts(monkeypatch: pytest.MonkeyPatch) -> None:
    from apscheduler.schedulers.background import BackgroundScheduler

    from coord.contrib.apscheduler import OnceExecutor

    monkeypatch.delenv("COORD_SERVER", raising=False)
    scheduler = BackgroundScheduler(executors={"default": OnceExecutor("/jobs")})
    with pytest.raises(ConfigError, match="COORD_SERVER"):
        scheduler.start()


@pytest.mark.slow
def test_a_failing_log_filter_does_not_hide_a_missed_run(make_scheduler, job, monkeypatch, capsys) -> None:
    from apscheduler.events import EVENT_JOB_MISSED

    def fail(record: logging.LogRecord) -> bool:
        raise LookupError("there is no request")

    monkeypatch.setattr(logging.getLogger("apscheduler.executors.default"), "filters", [fail])
    missed = []
    scheduler = make_scheduler()
    scheduler.add_listener(missed.append, EVENT_JOB_MISSED)
    scheduler.add_job(job, "date", run_date=now() - timedelta(hours=1), id="late", misfire_grace_time=1)
    wait_until(lambda: missed)
    assert "skipped the run of" in capsys.readouterr().err
