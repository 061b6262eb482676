"""A scheduler that shuts down reports each one-time job that it has not started, and can start again."""

from __future__ import annotations

import asyncio
import threading
from datetime import UTC, datetime
from typing import Any

import pytest
from apscheduler import events
from apscheduler.schedulers.background import BackgroundScheduler

from coord.contrib.apscheduler import OnceExecutor
from coord.testing import ServerHandle
from tests.support.waiting import WAIT_SECONDS, wait_until


class Process:
    """A started scheduler, and the ids of the jobs for which its listeners were called."""

    def __init__(self, server: ServerHandle) -> None:
        self.executor = OnceExecutor("/jobs", server.connect_string)
        self.scheduler = BackgroundScheduler(
            timezone=UTC, executors={"default": self.executor}, job_defaults={"misfire_grace_time": None}
        )
        self.submitted = self.listen(events.EVENT_JOB_SUBMITTED)
        self.executed = self.listen(events.EVENT_JOB_EXECUTED)
        self.missed = self.listen(events.EVENT_JOB_MISSED)
        self.scheduler.start()

    def listen(self, code: int) -> list[str]:
        ids: list[str] = []
        self.scheduler.add_listener(lambda event: ids.append(event.job_id), code)
        return ids

    def submit(self, job_id: str, *trigger: str, **options: Any) -> None:
        self.scheduler.add_job(int, *trigger, id=job_id, **options)
        wait_until(lambda: job_id in self.submitted)


@pytest.mark.slow
def test_each_one_time_job_runs_or_is_missed(coord_server: ServerHandle) -> None:
    process = Process(coord_server)
    ids = [f"mail {number:02}" for number in range(50)]
    process.scheduler.pause()
    for job_id in ids:
        process.scheduler.add_job(int, id=job_id)
    process.scheduler.resume()
    wait_until(lambda: process.executed and len(process.submitted) == len(ids))
    process.scheduler.shutdown()
    wait_until(lambda: len(process.executed + process.missed) >= len(ids))
    assert sorted(process.executed + process.missed) == ids


@pytest.mark.slow
@pytest.mark.parametrize("wait", [True, False])
def test_only_one_time_jobs_are_missed_during_an_outage(coord_server: ServerHandle, wait: bool) -> None:
    coord_server.kill()
    process = Process(coord_server)
    process.submit("report", "interval", hours=1, next_run_time=datetime.now(UTC))
    process.submit("mail")
    process.scheduler.shutdown(wait)
    assert wait_until(lambda: process.missed) == ["mail"]


@pytest.mark.slow
def test_a_listener_can_call_the_scheduler_during_the_shutdown(coord_server: ServerHandle) -> None:
    coord_server.kill()
    process = Process(coord_server)
    process.scheduler.add_listener(lambda _: process.scheduler.get_jobs(), events.EVENT_JOB_MISSED)
    process.submit("mail")
    shutdown = threading.Thread(target=process.scheduler.shutdown, daemon=True)
    shutdown.start()
    shutdown.join(WAIT_SECONDS)
    assert not shutdown.is_alive()
    assert wait_until(lambda: process.missed) == ["mail"]


def test_a_one_time_job_after_a_drain_is_missed(coord_server: ServerHandle) -> None:
    process = Process(coord_server)
    asyncio.run(process.executor.drain())
    process.submit("mail")
    process.scheduler.shutdown()
    assert wait_until(lambda: process.missed) == ["mail"]


@pytest.mark.slow
def test_a_listener_that_adds_a_missed_job_again_does_not_spin(coord_server: ServerHandle) -> None:
    process = Process(coord_server)
    process.scheduler.add_listener(lambda _: process.scheduler.add_job(int), events.EVENT_JOB_MISSED)
    asyncio.run(process.executor.drain())
    process.submit("first")
    process.submit("second")
    process.scheduler.shutdown()
    wait_until(lambda: len(process.missed) >= 2)
    assert process.missed == ["first", "second"]


@pytest.mark.slow
def test_a_slow_listener_does_not_hold_up_the_executor(coord_server: ServerHandle) -> None:
    coord_server.kill()
    process = Process(coord_server)
    was_running = []
    process.scheduler.add_listener(
        lambda _: was_running.append(process.executor._turns.thread.is_alive()), events.EVENT_JOB_MISSED
    )
    process.submit("mail")
    process.scheduler.shutdown(wait=False)
    assert wait_until(lambda: was_running) == [False]


@pytest.mark.slow
def test_a_blocked_listener_does_not_block_the_shutdown(coord_server: ServerHandle) -> None:
    coord_server.kill()
    process = Process(coord_server)
    has_shut_down = threading.Event()
    waits = []
    process.scheduler.add_listener(
        lambda _: waits.append(has_shut_down.wait(WAIT_SECONDS)), events.EVENT_JOB_MISSED
    )
    process.submit("mail")
    process.scheduler.shutdown()
    has_shut_down.set()
    assert wait_until(lambda: waits) == [True]


@pytest.mark.slow
def test_a_scheduler_can_restart_while_a_job_still_runs(coord_server: ServerHandle) -> None:
    process = Process(coord_server)
    has_started = threading.Event()
    may_end = threading.Event()

    def work() -> None:
        has_started.set()
        may_end.wait(WAIT_SECONDS)

    process.scheduler.add_job(work, id="report")
    wait_until(lambda: process.submitted and has_started.is_set())
    process.scheduler.shutdown(wait=False)
    process.scheduler.start()
    may_end.set()
    wait_until(lambda: process.executed)
    process.submit("mail")
    wait_until(lambda: "mail" in process.executed)
    process.scheduler.shutdown()
    assert process.executed == ["report", "mail"]
