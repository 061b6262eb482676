"""`coord jobs` shows the state of a job and its cause, and a skip applies to the run that was shown."""

from __future__ import annotations

from typing import Any

import pytest
import trio

import coord
from coord.internal.formatting import local_time
from coord.recipes.job_records.run_history import History, Record, now_ms, worker_name
from coord.recipes.timetables.layout import Command, JobState
from coord.tools.jobs import listing
from recipes import Once, Run, Timetable
from tests.support.stored_jobs import RUNNING_RUN, job_state
from tests.support.waiting import time_limit
from tests.unit.cli.test_scheduled_jobs import DUE_MS, listed, put, put_entry, text, zk

__all__ = ["zk"]

JOB = "/jobs/report"
STATE = f"{JOB}/timetable"
CLAIM = f"{STATE}/running"
PRIVATE = [coord.ACL(coord.Perms.READ, coord.Id("digest", "ann:x"))]
PAUSED = Command("ann", 0)
FAILED_RUN = RUNNING_RUN._replace(outcome="failed", ended_ms=75_000)
FAILURE = f"failed at {local_time(75_000)} by host7 in 15.0 s"
REQUEST = Command("bob", 90_000)


async def put_job(zk: coord.Client, *, is_claimed: bool = False, **fields: Any) -> None:
    await put(zk, STATE, job_state(**fields))
    await zk.create(f"{STATE}/runs")
    await zk.create(f"{STATE}/troubles")
    if is_claimed:
        await zk.create(CLAIM, ephemeral=True)


async def states(zk: coord.Client, path: str = "/jobs") -> list[str]:
    return [line.json()["state"] for line in await listed(zk, path)]


async def outcomes(zk: coord.Client, path: str = JOB) -> list[str]:
    return [line.json()["outcome"] for line in await listed(zk, path)]


@pytest.mark.parametrize(
    ("state", "words", "fields"),
    [
        ("abandoned", "abandoned by host7", {"run": RUNNING_RUN, "paused": PAUSED}),
        ("abandoned", "not served since", {"run": RUNNING_RUN, "is_overdue": True}),
        ("not served", "not served since", {"last": FAILED_RUN, "is_overdue": True}),
        ("paused", "paused by ann  running on", {"run": RUNNING_RUN, "is_claimed": True, "paused": PAUSED}),
        ("not served", f"run requested by bob, not served since {local_time(90_000)}", {"asked": REQUEST}),
        ("not served", "paused by ann  run requested by bob", {"asked": REQUEST, "paused": PAUSED}),
        ("running", "run requested by bob at", {"run": RUNNING_RUN, "is_claimed": True, "asked": REQUEST}),
        ("failed", f"last: {FAILURE}", {"last": FAILED_RUN}),
        ("failed", f"{FAILURE}, waiting for a retry", {"run": FAILED_RUN._replace(outcome="waiting")}),
        (
            "failed",
            f"last: the run scheduled for {local_time(60_000)} failed by host7",
            {"last": FAILED_RUN._replace(ended_ms=0)},
        ),
        ("running", "running on host7", {"run": RUNNING_RUN, "is_claimed": True, "last": FAILED_RUN}),
        ("running", "after the current run", {"run": RUNNING_RUN, "is_claimed": True, "is_overdue": True}),
        ("idle", "next: ", {}),
    ],
)
async def test_the_state_of_a_job(zk: coord.Client, state: str, words: str, fields: dict[str, Any]) -> None:
    await put_job(zk, **fields)
    (line,) = await listed(zk, "/jobs")
    assert words in line.text()
    assert line.state == line.json()["state"] == state
    assert line.text().split("  ") == ["report", *line.summary.split("; ")]


@pytest.mark.parametrize(("age_ms", "state"), [(30_000, "idle"), (90_000, "not served")])
@pytest.mark.parametrize("delayed", [{"asked": REQUEST}, {"is_overdue": True}])
async def test_workers_have_a_minute_after_a_long_run(
    zk: coord.Client, delayed: dict[str, Any], age_ms: int, state: str
) -> None:
    await put_job(zk, last=RUNNING_RUN._replace(outcome="done", ended_ms=now_ms() - age_ms), **delayed)
    assert await states(zk) == [state]


@pytest.mark.parametrize(("paused", "state"), [(None, "idle"), (PAUSED, "paused")])
async def test_a_requested_run_is_shown(zk: coord.Client, paused: Command | None, state: str) -> None:
    await put_job(zk, paused=paused)
    (line,) = await listed(zk, "/jobs")
    assert line.json()["requested"] is None
    await Timetable(zk, "/jobs", identifier="bob").start("report")
    at_ms = JobState.decode((await zk.get(STATE))[0], STATE).asked.at_ms
    (line,) = await listed(zk, "/jobs")
    assert line.text().endswith(f"  run requested by bob at {local_time(at_ms)}")
    assert (line.state, line.json()["requested"]) == (state, {"by": "bob", "at_ms": at_ms})


async def test_a_request_that_coord_once_ignores_is_not_shown(zk: coord.Client) -> None:
    await put_job(zk, last=RUNNING_RUN._replace(outcome="done"), once_run=0, asked=REQUEST)
    assert await states(zk) == ["idle"]
    assert "requested" not in (await text(zk, "/jobs"))[0]


async def test_an_abandoned_run_is_among_the_runs(zk: coord.Client) -> None:
    await put_job(zk, run=RUNNING_RUN)
    assert await outcomes(zk) == ["abandoned"]
    assert (await text(zk, JOB))[0].endswith("  abandoned by host7, its lock is gone")
    assert (await listed(zk, "/jobs"))[0].json()["run"]["outcome"] == "abandoned"


async def test_an_unreadable_claim_proves_nothing(zk: coord.Client) -> None:
    await put_job(zk, run=RUNNING_RUN)
    await zk.create(CLAIM, ephemeral=True, acl=PRIVATE)
    assert await states(zk) == ["running"]


@pytest.mark.parametrize("round_trips", range(16))
async def test_a_run_that_is_finishing_is_not_abandoned(zk: coord.Client, round_trips: int) -> None:
    """The run ends after each possible number of the listing's round trips."""

    async def finish() -> None:
        for _ in range(round_trips):
            await zk.exists("/")
        async with zk.transaction() as transaction:
            transaction.set(STATE, job_state(last=RUNNING_RUN._replace(outcome="done")))
            transaction.delete(CLAIM)

    await put_job(zk, run=RUNNING_RUN, is_claimed=True)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(finish)
        assert await states(zk) in (["running"], ["idle"])


async def test_each_run_of_apscheduler_has_its_own_lock(zk: coord.Client) -> None:
    records = [Record(DUE_MS, worker=name, lock=name) for name in ("first", "second")]
    await put(zk, f"{JOB}/history", History(records).encode())
    for record in records:
        await zk.create(f"{JOB}/lock/{record.lock}", ephemeral=True, make_parents=True)
    assert await states(zk) == ["running"]
    await zk.delete(f"{JOB}/lock/first")
    assert await text(zk, "/jobs") == ["report  APScheduler  abandoned by first, its lock is gone"]
    assert await outcomes(zk) == ["running", "abandoned"]


async def test_a_celery_message_is_abandoned_when_no_beat_is_left(zk: coord.Client) -> None:
    await put_entry(zk, "report", sending="18")
    await zk.create("/shop/leader/beat", ephemeral=True, make_parents=True)
    assert await states(zk, "/shop") == ["running"]
    await zk.delete("/shop/leader/beat")
    assert await states(zk, "/shop") == ["abandoned"]
    assert await outcomes(zk, "/shop/report") == ["abandoned"]


async def test_a_turn_without_data_names_its_process(zk: coord.Client) -> None:
    async with Once(zk, JOB).turn("monday"):
        assert await text(zk, "/jobs") == [f"report  Once  running on {worker_name()}"]


async def test_a_skipped_run_says_once_who_skipped_it(zk: coord.Client) -> None:
    await put_job(zk, run=RUNNING_RUN)
    await Timetable(zk, "/jobs", identifier="ann").skip("report")
    for path in ("/jobs", JOB):
        assert (await text(zk, path))[0].endswith(" skipped by ann, had begun on host7")


@pytest.mark.parametrize(
    ("current", "is_skipped"),
    [
        (RUNNING_RUN, True),
        (RUNNING_RUN._replace(number=1, attempt=2), True),
        (RUNNING_RUN._replace(number=1, due_s=120), False),
        (RUNNING_RUN._replace(number=1, by="ann"), False),
        (None, False),
    ],
)
async def test_a_skip_applies_only_to_the_shown_run(zk: coord.Client, current: Any, is_skipped: bool) -> None:
    await put_job(zk, run=current, is_claimed=True)
    assert await listing.skip_shown_run(zk, JOB, listing.run_id(RUNNING_RUN)) == is_skipped
    (job,) = await Timetable(zk, "/jobs").jobs()
    assert job.run == (None if is_skipped else current)
    assert (await zk.exists(CLAIM) is None) == is_skipped


async def test_the_run_of_a_cancelled_worker_is_abandoned(zk: coord.Client) -> None:
    started = trio.Event()

    async def work(run: Run) -> None:
        started.set()
        await trio.sleep_forever()

    timetable = Timetable(zk, "/jobs")
    timetable.add("report", work, every=1)
    with time_limit("the run"):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(timetable.run)
            await started.wait()
            assert await states(zk) == ["running"]
            nursery.cancel_scope.cancel()
        await zk.janitor.flush()
    assert await states(zk) == ["abandoned"]
