"""`coord jobs`: lists scheduled jobs and their runs, controls the jobs of a timetable, and removes jobs.

`search` reads the jobs. This module describes them, also for the web console.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from coord import Client, NoAuth, NoNode
from coord.internal.formatting import local_time
from coord.internal.logs import one_line
from coord.recipes import RunRecord, Timetable
from coord.recipes.job_records.run_outcomes import FAILED, RUNNING, SKIPPED, WAITING
from coord.recipes.timetables.layout import STATE
from coord.recipes.timetables.timetable import skip_run_if
from coord.tools.command_io import Output
from coord.tools.formats import printable
from coord.tools.hidden_paths import hidden_warning, topmost
from coord.tools.jobs.apscheduler_removal import remove_apscheduler_job
from coord.tools.jobs.search import (
    ABANDONED,
    APSCHEDULER,
    JOBS,
    TIMETABLE,
    StoredJob,
    StoredRun,
    has_jobs_within,
    job_at,
    jobs_below,
    runs_of,
    timetable_jobs,
)
from coord.tools.recipe_search import RecipeSearch, ZnodeReader
from coord.tools.results import Note
from coord.wire.paths import is_within, join, parent_of

NO_JOBS = 1
"""The exit code if there is no job."""
LATE_MS = 60_000
"""A job is "not served" if a scheduled or requested run could have started this long ago."""
JOB_COMMANDS = ("start", "pause", "resume", "skip", "remove")
"""The methods of `Timetable` that `control_job` may call."""

Phrase = tuple[str | int, ...]
"""Words and Unix times in milliseconds. The console shows the times in the browser's time zone."""


async def jobs(zk: Client, out: Output, path: str) -> int:
    """Print the jobs below `path` or, if it is a job itself, its runs. If it has neither, or is the root,
    search its subtree. Raises `NoAuth`, after printing the other jobs, if the state of a timetable's job
    directly below `path` may not be read."""
    reader = ZnodeReader(zk)
    stored = await jobs_below(reader, path)
    if path in reader.hidden:
        raise NoAuth(path=path, operation="jobs")
    now_ms = round(time.time() * 1000)
    has_timetable = any(job.kind == TIMETABLE for job in stored)
    runs = None if has_timetable else await runs_at(reader, path)
    lines: Sequence[JobLine | RunLine] = runs or [JobLine(job, now_ms) for job in stored]
    for line in lines:
        out(line)
    states = [each for each in reader.hidden if parent_of(each) != path and each.endswith(f"/{STATE}")]
    must_search = path == "/" or (runs is None and not lines and not states)
    deeper = await _search_deeper(reader, out, path, stored) if must_search else 0
    if reader.hidden:
        out(Note(hidden_warning("jobs", topmost(reader.hidden))))
    if states:
        raise NoAuth(path=min(states), operation="jobs")
    if not lines and not deeper and runs is None:
        if await zk.exists(path) is None:
            raise NoNode(path=path, operation="jobs")
        message = "the znode exists, but no job was found at or below it; check the path"
        raise NoNode(message, path=path, operation="jobs")
    return 0 if lines or deeper else NO_JOBS


async def _search_deeper(reader: ZnodeReader, out: Output, path: str, shown: Sequence[StoredJob]) -> int:
    """Print the jobs in the subtree of `path` that were not `shown` yet, and return their number."""

    async def read(reader: ZnodeReader, parent: str) -> list[StoredJob]:
        jobs = await jobs_below(reader, parent)
        for job in jobs:
            JobLine(job, now_ms).text()  # The search reports an impossible time, instead of ending the list.
        return jobs

    now_ms = round(time.time() * 1000)
    finder = replace(JOBS, read=read).restricted(partial(has_jobs_within, path))
    search = RecipeSearch(reader.zk, path, [finder], depth_first=True)
    search.exclude(finder, path, shown)
    jobs = [job for job in await search.complete(out) if not is_within(path, job.path)]
    for job in jobs:
        out(JobLine(job, now_ms, join(parent_of(job.path), "").removeprefix(join(path, ""))))
    for parent, error in search.damaged.items():
        out(Note(printable(f"warning: the jobs below {parent} are not listed, because of a record: {error}")))
    reader.hidden.update(search.hidden)
    return len(jobs)


async def runs_at(reader: ZnodeReader, path: str) -> list[RunLine] | None:
    """Return the runs of the job at `path`, or None if there is no job."""
    parent, _, name = path.rstrip("/").rpartition("/")
    if not name:
        return None
    try:
        history = await Timetable(reader.zk, parent or "/").history(name)
    except NoNode:
        job = await job_at(reader, path)
        return None if job is None else [RunLine(run) for run in await runs_of(reader, job)]
    # A timetable records an abandoned run only when a worker repeats it.
    stored = await timetable_jobs(reader, [f"{parent}/{name}"])
    abandoned = [run for job in stored for run in job.runs if run.record.outcome == ABANDONED]
    return [RunLine(run) for run in [*abandoned, *map(StoredRun, history)]]


async def control_job(zk: Client, path: str, command: str) -> None:
    """Apply one of the `JOB_COMMANDS` to a job. Raises `NoNode` unless a timetable has a job at `path`, or
    the command removes a job of APScheduler."""
    parent, _, name = path.rstrip("/").rpartition("/")
    try:
        await getattr(Timetable(zk, parent or "/"), command)(name)
    except NoNode:
        if (job := await job_at(ZnodeReader(zk), path)) is None:
            raise
        if command == "remove" and job.kind == APSCHEDULER:
            await remove_apscheduler_job(zk, job.path)
            return
        explanation = f"expected a job of Timetable or `coord once`, but this job belongs to {job.kind}"
        raise NoNode(f"{explanation}; control it in its program", path=path, operation=command) from None


def run_id(run: RunRecord) -> str:
    """Return what identifies a timetable's run in all of its attempts, which have consecutive numbers."""
    return f"{run.due_s}/{run.number - run.attempt}"


async def skip_shown_run(zk: Client, path: str, shown_id: str) -> bool:
    """Skip the run with this `run_id`. Returns False, and skips nothing, if that run has ended."""
    parent, _, name = path.rstrip("/").rpartition("/")
    return await skip_run_if(Timetable(zk, parent or "/"), name, lambda run: run_id(run) == shown_id)


@dataclass(frozen=True)
class JobLine:
    job: StoredJob
    now_ms: int
    prefix: str = ""
    """The part of the job's path between the listed znode and the job's name."""

    @property
    def state(self) -> str:
        """The first that applies of "abandoned", "not served", "paused", "failed", "running" and "idle"."""
        status = self.job.status
        if self._outcome == ABANDONED:
            return "abandoned"
        if self._is_unserved(self._due_ms) or self._is_unserved(self._requested_ms):
            return "not served"
        if status.paused_by:
            return "paused"
        if self._outcome == RUNNING:
            return "running"
        has_failed = self._outcome == WAITING or (status.last is not None and status.last.outcome == FAILED)
        return "failed" if has_failed else "idle"

    @property
    def summary(self) -> str:
        """The job's description in ``coord status``."""
        return one_line("; ".join(self._columns))

    @property
    def _columns(self) -> list[str]:
        is_timetable = self.job.kind == TIMETABLE
        parts = [
            self.schedule if is_timetable else f"{self.job.kind} {self.schedule}".rstrip(),
            _as_text(self.next_run),
            _as_text(self.current_run),
            _as_text(self.requested_run),
        ]
        if self.job.last is not None:
            parts.append(f"last: {_as_text(self.last_run)}")
        elif not is_timetable and self.job.current is None:
            parts.append("no runs yet")
        return list(filter(None, parts))

    def text(self) -> str:
        name = self.job.status.name
        is_in_path = self.job.path.endswith(f"/{name}") and "/" not in name
        title = self.prefix + name if is_in_path else f"{name} ({self.job.path})"
        return one_line("  ".join([title, *self._columns]))

    @property
    def schedule(self) -> str:
        return "; ".join(map(_readable_schedule, self.job.status.schedules))

    @property
    def next_run(self) -> Phrase:
        """When the job is due next, or why it is not. Only a timetable stores that."""
        if self.job.kind != TIMETABLE:
            return ()
        if paused_by := self.job.status.paused_by:
            return (f"paused by {paused_by}",)
        if self._due_ms is None:
            return ("next: unknown",)
        if self._is_unserved(self._due_ms):
            return ("not served since", self._due_ms)
        if self._outcome == RUNNING and self._due_ms < self.now_ms - LATE_MS:
            return ("next: after the current run",)
        return ("next:", self._due_ms)

    @property
    def requested_run(self) -> Phrase:
        request = self.job.request
        if request is None:
            return ()
        if self._is_unserved(request.at_ms):
            return (f"run requested by {request.by}, not served since", request.at_ms)
        return (f"run requested by {request.by} at", request.at_ms)

    @property
    def current_run(self) -> Phrase:
        current = self.job.current
        if current is None:
            return ()
        return _describe_failure(current) if self._outcome == WAITING else (_describe_run(current),)

    @property
    def last_run(self) -> Phrase:
        """The last run that has ended. It has a time if it failed, or if no next run is stored."""
        last = self.job.last
        if last is None:
            return ()
        if last.record.outcome == FAILED:
            return _describe_failure(last)
        time = () if self.job.kind == TIMETABLE else RunLine(last).scheduled_time
        return (*time, _describe_run(last))

    @property
    def _outcome(self) -> str | None:
        run = self.job.status.run
        return None if run is None else run.outcome

    @property
    def _due_ms(self) -> int | None:
        due = self.job.status.next_due
        return None if due is None else round(due.timestamp() * 1000)

    @property
    def _requested_ms(self) -> int | None:
        return None if self.job.request is None else self.job.request.at_ms

    def _is_unserved(self, due_ms: int | None) -> bool:
        """Whether a run that is due at `due_ms` is late. It cannot start until the previous run has ended."""
        if due_ms is None or self._outcome == RUNNING:
            return False
        possible_ms = max([due_ms, *(run.record.ended_ms for run in self.job.runs)])
        return possible_ms < self.now_ms - LATE_MS

    def json(self) -> dict[str, Any]:
        job = self.job.status
        return {
            "name": job.name,
            "schedules": list(job.schedules),
            "next_due": job.next_due and job.next_due.isoformat(),
            "run": self.job.current and RunLine(self.job.current).json(),
            "last": job.last and job.last._asdict(),
            "paused_by": job.paused_by,
            "kind": self.job.kind,
            "path": self.job.path,
            "state": self.state,
            "requested": self.job.request and self.job.request._asdict(),
        }


@dataclass(frozen=True)
class RunLine:
    run: StoredRun

    @property
    def scheduled_time(self) -> Phrase:
        return (self.run.record.due_s * 1000 or "unknown time",)

    @property
    def description(self) -> str:
        return _describe_run(self.run)

    def text(self) -> str:
        return one_line(f"{_as_text(self.scheduled_time)}  {self.description}")

    def json(self) -> dict[str, Any]:
        return {**self.run.record._asdict(), **self.run.labels}


def _as_text(phrase: Phrase) -> str:
    return " ".join(part if isinstance(part, str) else local_time(part) for part in phrase)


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


def _describe_run(stored: StoredRun) -> str:
    """Return a description such as ``done by host7:4711 in 0.8 s, try 2``."""
    run = stored.record
    if run.last_due_s:  # a range of skipped times
        through = f" through {local_time(run.last_due_s * 1000)}" if run.last_due_s > run.due_s else ""
        return _joined(f"skipped{through}", *_remarks(stored), run.error)
    if run.outcome == SKIPPED and run.error.startswith("skipped by "):
        return _joined(run.error, run.worker and f"had begun on {run.worker}", *_remarks(stored))
    return _joined(run.outcome + _worker_and_duration(run), *_remarks(stored), run.error)


def _describe_failure(stored: StoredRun) -> Phrase:
    """Describe a failed attempt with the time of its end or, if that is unknown, its scheduled time."""
    run = stored.record
    retry = "waiting for a retry" if run.outcome == WAITING else ""
    remarks = [retry, *_remarks(stored), run.error]
    if run.ended_ms:
        return ("failed at", run.ended_ms, _joined(_worker_and_duration(run).lstrip(), *remarks))
    return ("the run scheduled for", run.due_s * 1000, _joined(FAILED + _worker_and_duration(run), *remarks))


def _remarks(stored: StoredRun) -> list[str]:
    run = stored.record
    remarks = [f"{name.removesuffix('_id')} {text}" for name, text in stored.labels.items()]
    if run.attempt > 1:
        remarks.append(f"try {run.attempt}")
    if run.by:
        remarks.append(f"started by {run.by}")
    if run.outcome == ABANDONED:
        remarks.append("its lock is gone")
    return remarks


def _joined(*parts: str) -> str:
    return ", ".join(filter(None, parts))


def _worker_and_duration(run: RunRecord) -> str:
    preposition = "on" if run.outcome == RUNNING else "by"
    worker = f" {preposition} {run.worker}" if run.worker else ""
    duration = "" if run.seconds is None else f" in {run.seconds:.1f} s"
    return worker + duration
