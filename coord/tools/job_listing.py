"""`coord jobs`: lists scheduled jobs and their runs, controls the jobs of a timetable, and removes jobs.

`scheduled_jobs` reads the jobs. This module describes them, also for the web console.
"""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from coord import Client, NoAuth, NoNode
from coord.internal.formatting import local_time
from coord.internal.logs import one_line
from coord.recipes import RunRecord, Timetable
from coord.recipes.timetables.layout import STATE
from coord.tools.apscheduler_removal import remove_apscheduler_job
from coord.tools.command_io import Output
from coord.tools.hidden_paths import hidden_warning, topmost
from coord.tools.results import Note
from coord.tools.scheduled_jobs import (
    APSCHEDULER,
    TIMETABLE,
    JobReader,
    StoredJob,
    StoredRun,
    job_at,
    jobs_below,
    runs_of,
)
from coord.wire.paths import parent_of

NO_JOBS = 1
"""The exit code if there is no job."""
LATE_MS = 60_000
"""A job that is overdue by more than this is reported as not served by any worker."""
JOB_COMMANDS = ("start", "pause", "resume", "skip", "remove")
"""The methods of `Timetable` that `control_job` may call."""


async def jobs(zk: Client, out: Output, path: str) -> int:
    """Print the jobs below `path` or, if it is a job itself, its runs. Raises `NoAuth`, after printing the
    other jobs, if the state of a timetable's job may not be read."""
    reader = JobReader(zk)
    stored = await jobs_below(reader, path)
    if path in reader.hidden:
        raise NoAuth(path=path, operation="jobs")
    now_ms = round(time.time() * 1000)
    has_timetable = any(job.kind == TIMETABLE for job in stored)
    runs = None if has_timetable else await _runs_at(reader, path)
    lines: Sequence[JobLine | RunLine] = runs or [JobLine(job, now_ms) for job in stored]
    for line in lines:
        out(line)
    if reader.hidden:
        out(Note(hidden_warning("jobs", topmost(reader.hidden))))
    if states := [
        hidden for hidden in reader.hidden if parent_of(hidden) != path and hidden.endswith(f"/{STATE}")
    ]:
        raise NoAuth(path=min(states), operation="jobs")
    if not lines and runs is None:
        if await zk.exists(path) is None:
            raise NoNode(path=path, operation="jobs")
        message = "the znode exists, but no job was found there; pass the path of a job or of its parent"
        raise NoNode(message, path=path, operation="jobs")
    return 0 if lines else NO_JOBS


async def _runs_at(reader: JobReader, path: str) -> list[RunLine] | None:
    """Return the runs of the job at `path`, or None if there is no job."""
    parent, _, name = path.rstrip("/").rpartition("/")
    try:
        history = await Timetable(reader.zk, parent or "/").history(name) if name else []
    except NoNode:
        job = await job_at(reader, path)
        return None if job is None else [RunLine(run) for run in await runs_of(reader, job)]
    return [RunLine(StoredRun(run)) for run in history]


async def control_job(zk: Client, path: str, command: str) -> None:
    """Apply one of the `JOB_COMMANDS` to a job. Raises `NoNode` unless a timetable has a job at `path`, or
    the command removes a job of APScheduler."""
    parent, _, name = path.rstrip("/").rpartition("/")
    try:
        await getattr(Timetable(zk, parent or "/"), command)(name)
    except NoNode:
        if (job := await job_at(JobReader(zk), path)) is None:
            raise
        if command == "remove" and job.kind == APSCHEDULER:
            await remove_apscheduler_job(zk, job.path)
            return
        explanation = f"expected a job of Timetable or `coord once`, but this job belongs to {job.kind}"
        raise NoNode(f"{explanation}; control it in its program", path=path, operation=command) from None


@dataclass(frozen=True)
class JobLine:
    job: StoredJob
    now_ms: int

    def text(self) -> str:
        if self.job.kind != TIMETABLE:
            return one_line(self._text_with_kind())
        job = self.job.status
        parts = [job.name, "; ".join(map(_readable_schedule, job.schedules)), self._next()]
        if job.run is not None:
            parts.append(_describe_run(job.run))
        if job.last is not None:
            parts.append(f"last: {_describe_run(job.last)}")
        return one_line("  ".join(parts))

    def _text_with_kind(self) -> str:
        """Only a timetable stores when a job is due next, so this line shows the time of the last run."""
        kind, path, job, runs = self.job
        name = job.name if path.endswith(f"/{job.name}") and "/" not in job.name else f"{job.name} ({path})"
        parts = [name, " ".join([kind, *job.schedules])]
        if job.run is not None:
            parts.append(_describe_run(job.run))
        if (last := next((run for run in runs if run.record is job.last), None)) is not None:
            parts.append(f"last: {_scheduled_time(last.record)} {_describe_run(*last)}")
        elif job.run is None:
            parts.append("no runs yet")
        return "  ".join(parts)

    def _next(self) -> str:
        job = self.job.status
        if job.paused_by:
            return f"paused by {job.paused_by}"
        if job.next_due is None:
            return "next: unknown"
        due_ms = round(job.next_due.timestamp() * 1000)
        overdue = due_ms < self.now_ms - LATE_MS
        return f"{'not served since' if overdue else 'next:'} {local_time(due_ms)}"

    def json(self) -> dict[str, Any]:
        job = self.job.status
        return {
            "name": job.name,
            "schedules": list(job.schedules),
            "next_due": job.next_due and job.next_due.isoformat(),
            "run": job.run and job.run._asdict(),
            "last": job.last and job.last._asdict(),
            "paused_by": job.paused_by,
            "kind": self.job.kind,
            "path": self.job.path,
        }


@dataclass(frozen=True)
class RunLine:
    run: StoredRun

    def text(self) -> str:
        return one_line(f"{_scheduled_time(self.run.record)}  {_describe_run(*self.run)}")

    def json(self) -> dict[str, Any]:
        return {**self.run.record._asdict(), **self.run.labels}


def _readable_schedule(schedule: str) -> str:
    """Add a unit to an interval, which is stored in seconds: ``every 3600`` becomes ``every 1h``."""
    number = schedule.removeprefix("every ")
    if not number.isdecimal():
        return schedule
    seconds = int(number)
    for unit, length in (("h", 3600), ("m", 60)):
        if seconds % length == 0:
            return f"every {seconds // length}{unit}"
    return f"every {seconds}s"


def _scheduled_time(run: RunRecord) -> str:
    return local_time(run.due_s * 1000) if run.due_s else "unknown time"


def _describe_run(run: RunRecord, labels: Mapping[str, str] | None = None) -> str:
    """Return a description such as ``done by host7:4711 in 0.8 s, try 2``."""
    named = [f"{name.removesuffix('_id')} {text}" for name, text in (labels or {}).items()]
    if run.last_due_s:  # a range of skipped times
        through = f" through {local_time(run.last_due_s * 1000)}" if run.last_due_s > run.due_s else ""
        return ", ".join([f"skipped{through}", *named, run.error])
    preposition = "on" if run.outcome == "running" else "by"
    worker = f" {preposition} {run.worker}" if run.worker else ""
    parts = [run.outcome + worker, *named]
    if run.seconds is not None:
        parts[0] += f" in {run.seconds:.1f} s"
    if run.attempt > 1:
        parts.append(f"try {run.attempt}")
    if run.by:
        parts.append(f"started by {run.by}")
    return ", ".join([*parts, *([run.error] if run.error else [])])
