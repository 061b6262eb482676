"""`coord jobs` lists the jobs of `Once`, Celery and APScheduler next to those of `Timetable`."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import suppress
from datetime import UTC, datetime
from itertools import count
from typing import Any

import pytest
import trio

import coord
from coord.internal.formatting import local_time
from coord.recipes.base.znode_names import znode_name
from coord.recipes.job_records.beat_record import BeatRecord
from coord.recipes.job_records.run_history import History, Record, worker_name
from coord.recipes.timetables.layout import Cursor, JobState, RunRecord
from coord.testing import embedded_server
from coord.tools.jobs import listing
from recipes import Lock, Once, Queue
from tests.support.waiting import time_limit

DUE_MS = 1_798_000_000_000
DUE = local_time(DUE_MS)


@pytest.fixture
async def zk() -> AsyncIterator[coord.Client]:
    async with embedded_server() as server, coord.connect(server.connect_string, timeout=40) as zk:
        yield zk


async def listed(zk: coord.Client, path: str) -> list[Any]:
    lines: list[Any] = []
    assert await listing.jobs(zk, lines.append, path) == 0
    return lines


async def text(zk: coord.Client, path: str) -> list[str]:
    return [line.text() for line in await listed(zk, path)]


async def put(zk: coord.Client, path: str, data: bytes) -> None:
    await zk.create(path, data, make_parents=True)


async def put_entry(zk: coord.Client, name: str, runs: int = 1, at_ms: int = DUE_MS, **fields: Any) -> None:
    record = BeatRecord(name, datetime.fromtimestamp(at_ms / 1000, UTC), runs, **fields)
    await put(zk, f"/shop/entries/{znode_name(name)}", record.encode())


def run(outcome: str, **fields: Any) -> Record:
    return Record(DUE_MS, outcome, worker="host7", began_ms=DUE_MS, ended_ms=DUE_MS + 500, **fields)


async def test_once_shows_its_current_and_completed_turns(zk: coord.Client) -> None:
    once = Once(zk, "/jobs/report", data=b"host7")
    async with once.turn("monday"):
        assert await text(zk, "/jobs") == [f"report  Once  running on host7, owner {worker_name()}"]
    async with once.turn("tuesday"), Once(zk, "/jobs/cleanup", within=60).turn():
        pass
    cleanup, report = await text(zk, "/jobs")
    assert cleanup.startswith("cleanup  Once  last: ")
    assert cleanup.endswith(" done")
    assert report.endswith(" done, turn tuesday")
    runs = [line.json() for line in await listed(zk, "/jobs/report")]
    assert [(turn["turn"], turn["outcome"]) for turn in runs] == [("tuesday", "done"), ("monday", "done")]
    assert 0 < runs[1]["began_ms"] <= runs[0]["began_ms"]


async def test_the_first_release_of_once_has_no_times_for_earlier_turns(zk: coord.Client) -> None:
    await put(zk, "/jobs/report", json.dumps({"done": [1, 2], "asked_ms": DUE_MS}).encode())
    assert (await text(zk, "/jobs/report"))[1] == "unknown time  done, turn 1"


async def test_celery_entries_with_and_without_a_history(zk: coord.Client) -> None:
    await put_entry(zk, "new", runs=0)
    await put_entry(zk, "old")
    await put_entry(zk, "report")
    await put(zk, "/shop/history/report", History([run("failed", error="refused", task_id="17")]).encode())
    await put_entry(zk, "sending", sending="18")
    await zk.create("/shop/leader/beat", ephemeral=True, make_parents=True)
    expected = [
        "new  Celery  no runs yet",
        f"old  Celery  last: {DUE} done",
        f"report  Celery  last: failed at {local_time(DUE_MS + 500)} by host7 in 0.5 s, task 17, refused",
        "sending  Celery  running, task 18",
    ]
    assert await text(zk, "/shop") == await text(zk, "/shop/entries") == expected
    runs = [f"{DUE}  failed by host7 in 0.5 s, task 17, refused"]
    assert await text(zk, "/shop/report") == await text(zk, "/shop/entries/report") == runs


async def test_a_run_of_an_earlier_version_is_newer_than_the_history(zk: coord.Client) -> None:
    await put_entry(zk, "report", at_ms=DUE_MS + 3_600_000)
    await put(zk, "/shop/history/report", History([run("failed")]).encode())
    assert await text(zk, "/shop") == [f"report  Celery  last: {local_time(DUE_MS + 3_600_000)} done"]


async def test_apscheduler_shows_its_schedule_and_skipped_times(zk: coord.Client) -> None:
    skipped = Record(DUE_MS + 1000, "skipped", last_due_ms=DUE_MS + 9000, error="too late")
    await put(zk, "/jobs/report/history", History([run("done", schedule="cron[hour='2']"), skipped]).encode())
    assert await text(zk, "/jobs") == [
        f"report  APScheduler cron[hour='2']  last: {DUE} done by host7 in 0.5 s"
    ]
    assert await text(zk, "/jobs/report") == [
        f"{local_time(DUE_MS + 1000)}  skipped through {local_time(DUE_MS + 9000)}, too late",
        f"{DUE}  done by host7 in 0.5 s",
    ]


async def test_control_characters_are_escaped_in_text_and_kept_in_json(zk: coord.Client) -> None:
    name = "a/b\n\x1b[2J"
    await put_entry(zk, name)
    await put(zk, f"/shop/history/{znode_name(name)}", History([run("failed", error="x\ny")]).encode())
    (job,) = await listed(zk, "/shop")
    assert job.text().startswith(r"a/b\n\u001b[2J (/shop/entries/a%2Fb%0A%1B%5B2J)  Celery")
    assert (job.json()["name"], job.json()["last"]["error"]) == (name, "x\ny")
    assert (await text(zk, job.json()["path"]))[0].endswith(r"x\ny")


async def test_a_timetable_keeps_its_output_next_to_other_jobs(zk: coord.Client) -> None:
    await put(zk, "/jobs/report/timetable", JobState(schedules={"every 1": Cursor(10**10)}).encode())
    await zk.ensure_path("/jobs/report/timetable/runs")
    await zk.ensure_path("/jobs/report/timetable/troubles")
    async with Once(zk, "/jobs/report").turn("monday"):
        pass
    timetable, once = await listed(zk, "/jobs")
    assert timetable.text() == f"report  every 1s  next: {local_time(10**13 + 1000)}"
    released = ["name", "schedules", "next_due", "run", "last", "paused_by"]
    assert list(timetable.json()) == list(once.json()) == [*released, "kind", "path", "state", "requested"]
    assert (timetable.json()["kind"], once.json()["kind"]) == ("Timetable", "Once")


async def test_line_breaks_do_not_split_the_lines_of_a_timetable(zk: coord.Client) -> None:
    failed = RunRecord(0, 60, worker="host\r7", outcome="failed", error="duplicate key\nDETAIL: it exists")
    state = JobState(runs=1, schedules={"every 60": Cursor(60)}, last=failed)
    await put(zk, "/jobs/report/timetable", state.encode())
    await put(zk, "/jobs/report/timetable/runs/0", failed.encode())
    await zk.ensure_path("/jobs/report/timetable/troubles")
    for path in ("/jobs", "/jobs/report"):
        (line,) = await text(zk, path)
        assert line.isprintable()
        assert line.endswith("duplicate key\\nDETAIL: it exists")
    assert (await listed(zk, "/jobs"))[0].json()["last"]["error"] == failed.error


async def test_other_znodes_are_not_jobs(zk: coord.Client) -> None:
    await Queue(zk, "/app").put(b"item")
    for name, data in {"binary": b"\xff", "deep": b"[" * 100_000, "todo": b'{"done": ["a"]}'}.items():
        await put(zk, f"/app/{name}", data)
        await put(zk, f"/app/{name}/history", data)
    await zk.create("/app/secret", acl=[coord.ACL(coord.Perms.READ, coord.Id("digest", "ann:x"))])
    async with Lock(zk, "/app/mail/lock"):
        for path in ("/app", "/app/mail", "/missing"):
            with pytest.raises(coord.NoNode):
                await listed(zk, path)


@pytest.mark.parametrize("order", listing.JOB_COMMANDS)
async def test_only_jobs_of_a_timetable_can_be_controlled(zk: coord.Client, order: str) -> None:
    await put_entry(zk, "report")
    with pytest.raises(coord.NoNode, match="but this job belongs to Celery"):
        await listing.control_job(zk, "/shop/entries/report", order)
    assert await text(zk, "/shop") == [f"report  Celery  last: {DUE} done"]


async def put_apscheduler_job(zk: coord.Client, path: str) -> None:
    async with Once(zk, path).turn("monday"):
        await put(zk, f"{path}/history", History([run("done")]).encode())


@pytest.mark.parametrize("name", ["report", "a/b", ""])
async def test_remove_deletes_only_the_given_apscheduler_job(zk: coord.Client, name: str) -> None:
    path = f"/jobs/{znode_name(name)}"
    await put_apscheduler_job(zk, path)
    await put_apscheduler_job(zk, "/jobs/other")
    await listing.control_job(zk, path, "remove")
    assert await zk.children("/jobs") == ["other"]


async def test_remove_keeps_the_jobs_below_an_apscheduler_job(zk: coord.Client) -> None:
    await put_apscheduler_job(zk, "/jobs/shop")
    await put_apscheduler_job(zk, "/jobs/shop/report")
    await listing.control_job(zk, "/jobs/shop", "remove")
    assert await zk.children("/jobs/shop") == ["report"]
    assert (await zk.get("/jobs/shop"))[0] == b""


@pytest.mark.parametrize(
    ("name", "command", "error"), [("#dates", "remove", coord.BadArguments), ("report", "skip", coord.NoNode)]
)
async def test_a_refused_command_keeps_an_apscheduler_job(
    zk: coord.Client, name: str, command: str, error: type[Exception]
) -> None:
    await put_apscheduler_job(zk, f"/jobs/{name}")
    with pytest.raises(error, match="expected a"):
        await listing.control_job(zk, f"/jobs/{name}", command)
    assert await zk.exists(f"/jobs/{name}/turns")


async def test_a_celery_entry_named_history_is_not_taken_for_an_apscheduler_job(zk: coord.Client) -> None:
    await put_entry(zk, "history")
    await put(zk, "/shop/history/history", History([run("done")]).encode())
    with pytest.raises(coord.NoNode, match="belongs to Celery"):
        await listing.control_job(zk, "/shop/history", "remove")
    assert await zk.exists("/shop/history/history")
    await put_apscheduler_job(zk, "/jobs/history")
    await listing.control_job(zk, "/jobs/history", "remove")
    assert await zk.children("/jobs") == []


async def test_remove_refuses_a_history_that_has_children(zk: coord.Client) -> None:
    await put_apscheduler_job(zk, "/jobs/report")
    await zk.create("/jobs/report/history/note")
    with time_limit("the refusal"), pytest.raises(coord.NotEmpty, match="expected a history without"):
        await listing.control_job(zk, "/jobs/report", "remove")
    assert await zk.exists("/jobs/report/turns")


async def test_remove_refuses_a_running_apscheduler_job(zk: coord.Client) -> None:
    await put_apscheduler_job(zk, "/jobs/report")
    async with Once(zk, "/jobs/report").turn("tuesday"):
        znodes = await zk.count_descendants("/jobs")
        with pytest.raises(coord.NotEmpty, match="a run holds or awaits its lock"):
            await listing.control_job(zk, "/jobs/report", "remove")
        assert await zk.count_descendants("/jobs") == znodes


@pytest.mark.slow
@pytest.mark.parametrize("has_lock_znode", [False, True])
async def test_remove_deletes_nothing_after_a_run_has_joined_the_queue(
    zk: coord.Client, has_lock_znode: bool
) -> None:
    """The run begins after each possible number of the removal's round trips, until it comes too late."""

    async def begin_run(path: str, round_trips: int) -> None:
        for _ in range(round_trips):
            await zk.exists("/")
        transaction = zk.transaction()
        if not await zk.exists(f"{path}/lock"):
            transaction.create(f"{path}/lock")
        transaction.create(f"{path}/lock/contender")
        with suppress(coord.NoNode):
            await transaction.commit()

    for round_trips in count():
        path = f"/jobs/{round_trips}"
        await put_apscheduler_job(zk, path)
        await zk.janitor.flush()
        if not has_lock_znode:
            with suppress(coord.NoNode):  # the server also deletes the empty container
                await zk.delete(f"{path}/lock")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(begin_run, path, round_trips)
            with suppress(coord.NotEmpty):
                await listing.control_job(zk, path, "remove")
        if await zk.exists(path) is None:
            break
        if (contender := await zk.exists(f"{path}/lock/contender")) is not None:
            _, job = await zk.get(path)
            assert job.pzxid <= contender.czxid, "a child was deleted after the run had joined the queue"
            await zk.delete(f"{path}/lock/contender")
        await listing.control_job(zk, path, "remove")
        assert await zk.exists(path) is None
    assert round_trips > 5


@pytest.mark.slow
async def test_remove_deletes_more_records_than_fit_into_one_request(zk: coord.Client) -> None:
    await put_apscheduler_job(zk, "/jobs/report")
    for shard in range(12):
        async with zk.transaction() as transaction:
            for number in range(100):
                transaction.create(f"/jobs/report/turns/{shard}-{number:01000}")
    await listing.control_job(zk, "/jobs/report", "remove")
    assert await zk.children("/jobs") == []


@pytest.mark.parametrize(("seconds", "shown"), [(90, "90s"), (300, "5m"), (7200, "2h")])
async def test_an_interval_is_shown_with_its_unit(zk: coord.Client, seconds: int, shown: str) -> None:
    stored = f"every {seconds}"
    await put(zk, "/jobs/report/timetable", JobState(schedules={stored: Cursor(10**10)}).encode())
    await zk.ensure_path("/jobs/report/timetable/runs")
    await zk.ensure_path("/jobs/report/timetable/troubles")
    (job,) = await listed(zk, "/jobs")
    assert job.text().startswith(f"report  every {shown}  ")
    assert job.json()["schedules"] == [stored]


async def test_an_existing_znode_without_jobs_is_not_called_missing(zk: coord.Client) -> None:
    with pytest.raises(coord.NoNode, match="no such znode"):
        await listed(zk, "/app")
    await zk.create("/app")
    with pytest.raises(coord.NoNode, match="the znode exists, but no job"):
        await listed(zk, "/app")


async def test_unreadable_jobs_are_named_after_the_others(zk: coord.Client) -> None:
    private = [coord.ACL(coord.Perms.READ, coord.Id("digest", "ann:x"))]
    await put_entry(zk, "report")
    await zk.create("/shop/entries/secret", acl=private)
    job, warning = await text(zk, "/shop")
    assert job.startswith("report")
    assert "ACLs hide any jobs at or below /shop/entries/secret;" in warning
    with pytest.raises(coord.NoAuth):
        await listed(zk, "/shop/entries/secret")
