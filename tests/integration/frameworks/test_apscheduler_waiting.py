"""A job that waits for a thread, or for the scheduler's event loop, after it has got its turn."""

from __future__ import annotations

import asyncio

import pytest
from apscheduler import events
from apscheduler.schedulers.asyncio import AsyncIOScheduler

from coord.contrib import job_runs
from coord.contrib.apscheduler import current_grant
from coord.testing import ServerHandle
from tests.integration.frameworks.test_apscheduler_history import (
    IN_2020,
    PAST,
    Cluster,
    cluster,  # noqa: F401 (a fixture)
    settle,
    submit,
)
from tests.support.waiting import WAIT_SECONDS, wait_until

# ruff: noqa: F811

pytestmark = pytest.mark.slow


def attempts(scheduler) -> list:
    return [run.attempt for run in list(scheduler.executor._runs) if run.attempt is not None]


def lose_turn(cluster: Cluster, job: str) -> None:
    (record,) = cluster.history(job)
    (holder,) = [path for path in descendants(cluster, f"/jobs/{job}") if path.endswith(record["lock"])]
    cluster.zk.delete(holder)


def descendants(cluster: Cluster, path: str) -> list[str]:
    children = [f"{path}/{name}" for name in cluster.zk.children(path)]
    return [*children, *(deeper for child in children for deeper in descendants(cluster, child))]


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


def test_an_outage_does_not_delay_the_queued_jobs(
    cluster: Cluster, coord_server: ServerHandle, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(job_runs, "RECORD_SECONDS", 2 * WAIT_SECONDS)
    scheduler = cluster.scheduler(max_workers=1, timeout=WAIT_SECONDS)
    names = [f"job{number}" for number in range(3)]
    for name in names:
        submit(scheduler.add_job(cluster.work, **IN_2020 | {"id": name}), PAST)
    wait_until(lambda: len(attempts(scheduler)) == len(names))
    with coord_server.partition():
        cluster.may_end.set()
        wait_until(lambda: len(cluster.calls) == len(names), "all jobs have run during the outage")
    settle(scheduler)
    assert [cluster.outcomes(name) for name in names] == [["done"]] * len(names)
