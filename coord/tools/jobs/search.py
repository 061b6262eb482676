"""Reads scheduled jobs and their runs, for `coord jobs` and the web console.

The recipes `Timetable` (a scheduler) and `Once` (deduplication of runs) and the plugins for Celery and
APScheduler each store jobs in znodes of their own format. This module recognizes the format, as
docs/design/jobs.md ("Listing jobs") describes, and converts each job to a `StoredJob`. It needs neither
Celery nor APScheduler. It skips znodes that are not jobs, and reports those that the client may not read.

A *turn* is one occurrence of a `Once` job. An *entry* is one periodic task of Celery's scheduler, beat.
A run's *claim* is the znode that shows that its worker is alive.
"""

from __future__ import annotations

import re
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Final, NamedTuple
from urllib.parse import unquote

from coord import Client, GetData, NoNode, Stat
from coord.client.compound_operations import owner_names, read_many
from coord.recipes import JobStatus, RunRecord
from coord.recipes.base.contender_names import at_front, parse_contenders
from coord.recipes.base.grant import REVOKE
from coord.recipes.base.json_data import parse_json_object
from coord.recipes.job_records.beat_record import BeatRecord
from coord.recipes.job_records.run_history import HISTORY, History, milliseconds
from coord.recipes.job_records.run_outcomes import DONE, FAILED, RUNNING, WAITING
from coord.recipes.once.layout import LOCK, TURNS, JobSummary, record_path
from coord.recipes.timetables.layout import CLAIM, STATE, Command, JobState
from coord.recipes.timetables.planning import is_run_by_coord_once
from coord.recipes.timetables.timetable import job_status
from coord.tools.recipe_search import SAMPLE_SIZE, Finder, ZnodeReader
from coord.wire.paths import is_valid_name, is_within, join, parent_of
from coord.wire.records import in_hex

TIMETABLE: Final = "Timetable"
"""The kind of a timetable's jobs, and of the jobs of `coord once`, which use the same znodes."""
ONCE: Final = "Once"
CELERY: Final = "Celery"
APSCHEDULER: Final = "APScheduler"

ABANDONED: Final = "abandoned"
"""The outcome that is reported for a running run whose claim is gone. It is never stored."""

ENTRIES: Final = "entries"
_RECORDS: Final = (STATE, TURNS, HISTORY)
"""A znode with one of these children may be a job."""
SKEW_MS: Final = 60_000
"""How far the server's clock may differ from a scheduler's clock, which timestamps the history."""

_TURN_LOCK: Final = re.compile(r"(unnamed|[0-9a-f]{64})-")


class StoredRun(NamedTuple):
    record: RunRecord
    labels: Mapping[str, str] = {}
    """What identifies the run or its worker: ``turn``, ``task_id``, ``job``, ``owner`` or ``session``."""
    claim: str = ""
    """The path of the claim while the run is running, or "" if that path is unknown."""
    time_kind: str = "scheduled"
    """Which time `record.due_s` is. A run without a stored record has a "request", "start" or "completion"
    time instead of its "scheduled" time."""


class StoredJob(NamedTuple):
    kind: str
    path: str
    status: JobStatus
    runs: Sequence[StoredRun] = ()
    """The runs that were read together with the status, newest first. They include those of `status`."""
    is_coord_once: bool = False
    """Whether `coord once` runs the job, which therefore cannot be started by hand."""
    request: Command | None = None
    """The request for a manual run that no worker has taken yet."""

    @property
    def parent(self) -> str:
        """The path at which `jobs_below` finds the job."""
        return (_app_of(self.path) or "/") if self.kind == CELERY else parent_of(self.path)

    @property
    def current(self) -> StoredRun | None:
        return next((run for run in self.runs if run.record is self.status.run), None)

    @property
    def last(self) -> StoredRun | None:
        return next((run for run in self.runs if run.record is self.status.last), None)


async def _lost_claims(zk: Client, claims: Sequence[str]) -> set[str]:
    """Return the `claims` that nobody holds. A claim is an ephemeral znode, or an election that has a
    contender. One that may not be read counts as held, and hides no job."""
    results = await read_many(zk, [GetData(path) for path in claims])
    return {path for path, result in zip(claims, results, strict=True) if _is_lost(result)}


def _is_lost(claim: object) -> bool:
    if not isinstance(claim, tuple):
        return isinstance(claim, NoNode)
    _, stat = claim
    return not stat.ephemeral_owner and not stat.num_children


async def jobs_below(reader: ZnodeReader, path: str) -> list[StoredJob]:
    """Return the jobs whose znodes are children of `path`, or the entries of the Celery app at `path`."""
    prefix = path.rstrip("/")
    names, entries = await reader.children([path, f"{prefix}/{ENTRIES}"])
    entries = [f"{prefix}/{ENTRIES}/{name}" for name in entries]
    if not any(node and _beat_record(node[0]) for node in await reader.data(entries[:SAMPLE_SIZE])):
        entries = []  # not a Celery app: a queue also has a child with this name
    children = [f"{prefix}/{name}" for name in names]
    others = await read_jobs(reader, [*children, *entries])
    return [*await timetable_jobs(reader, children), *others]


async def timetable_jobs(reader: ZnodeReader, paths: Sequence[str]) -> list[StoredJob]:
    """Return the jobs of `Timetable` and `coord once` among `paths`."""
    return await _read_and_check_claims(_stored_timetable_jobs, reader, paths)


async def _stored_timetable_jobs(reader: ZnodeReader, paths: Sequence[str]) -> list[StoredJob]:
    """Like `Timetable.jobs`, but one unreadable job does not conceal the others."""
    nodes = await reader.data([f"{path}/{STATE}" for path in paths])
    now_ms = round(time.time() * 1000)
    found = []
    for path, node in zip(paths, nodes, strict=True):
        with suppress(ValueError):  # The znode belongs to another program.
            if node is not None and (state := JobState.decode(node[0], path)).schedules:
                status = job_status(path.rpartition("/")[2], state, now_ms)
                claim = f"{path}/{STATE}/{CLAIM}"
                runs = [StoredRun(record, claim=claim) for record in (state.run, state.last) if record]
                is_coord_once = is_run_by_coord_once(state)
                request = None if is_coord_once else state.asked  # `coord once` drops a stored request
                found.append(StoredJob(TIMETABLE, path, status, runs, is_coord_once, request))
    return found


async def job_at(reader: ZnodeReader, path: str) -> StoredJob | None:
    """Return the job at `path`, except a timetable's. A Celery entry's path may omit ``entries``."""
    parent, _, name = path.rstrip("/").rpartition("/")
    if not name:
        return None
    own = await read_jobs(reader, [f"{parent}/{name}"])
    entry = await read_jobs(reader, [f"{parent}/{ENTRIES}/{name}"])
    celery = [job for job in entry if job.kind == CELERY]
    # If an app has an entry named "history", the parent of its histories looks like a job of APScheduler.
    return next(iter([*celery, *own] if name == HISTORY else [*own, *celery]), None)


async def read_jobs(reader: ZnodeReader, paths: Sequence[str]) -> list[StoredJob]:
    """Return the jobs of `Once`, Celery and APScheduler among `paths`."""
    return await _read_and_check_claims(_stored_jobs, reader, paths)


async def _stored_jobs(reader: ZnodeReader, paths: Sequence[str]) -> list[StoredJob]:
    nodes = await reader.data(paths)
    histories = await reader.data([_history_path(*pair) for pair in zip(paths, nodes, strict=True)])
    queues = await reader.children([f"{path}/{LOCK}" for path in paths])
    jobs = []
    for path, node, history, queue in zip(paths, nodes, histories, queues, strict=True):
        if node is None:
            continue
        runs, schedules = _history(history[0] if history else b"", path)
        name = path.rpartition("/")[2]
        summary = _summary(node[0])
        if (entry := _beat_record(node[0])) is not None:
            election = f"{_app_of(path)}/leader"
            runs = [run._replace(claim=election) for run in _with_latest(runs, _last_task(entry))]
            jobs.append(_job(CELERY, path, str(entry.name), runs, schedules))
        elif runs:
            runs = _with_latest(runs, _last_turn(summary, node[1]))
            jobs.append(_job(APSCHEDULER, path, unquote(name), runs, schedules))
        # A `Once` job has a summary after its first turn. Before that, only its lock identifies it.
        elif summary is not None or (not node[0] and any(map(_TURN_LOCK.match, queue))):
            runs = [*await _running_turns(reader, path, queue), *_last_turn(summary, node[1])]
            jobs.append(_job(ONCE, path, name, runs, ()))
    return jobs


async def runs_of(reader: ZnodeReader, job: StoredJob) -> Sequence[StoredRun]:
    """Return all recorded runs of a job from `read_jobs`, newest first."""
    if job.kind != ONCE:
        return job.runs
    (node,), (buckets,) = await reader.data([job.path]), await reader.children([f"{job.path}/{TURNS}"])
    summary = _summary(node[0]) if node else None
    earlier = summary.names[-2::-1] if summary else ()  # `job.runs` already has the latest turn
    completed: dict[str, int] = {}
    for bucket in buckets:  # each holds the turn records that expire in the same hour
        records = await reader.data([f"{job.path}/{TURNS}/{bucket}/{record_path(name)}" for name in earlier])
        completed |= {name: turn[1].mtime for name, turn in zip(earlier, records, strict=True) if turn}
    return [*job.runs, *(_run(DONE, "completion", completed.get(name, 0), turn=name) for name in earlier)]


def _job_by_names(path: str, names: Sequence[str]) -> str | None:
    """During its first turn, a `Once` job has only its lock."""
    if path.endswith(f"/{LOCK}") and any(map(_TURN_LOCK.match, names)):
        return parent_of(path)
    return path if any(name in names for name in _RECORDS) else None


def _job_by_data(path: str, data: bytes) -> str | None:
    return path if _beat_record(data) or _summary(data) else None


async def _read_one_job(reader: ZnodeReader, path: str) -> list[StoredJob]:
    return [] if path == "/" else [*await timetable_jobs(reader, [path]), *await read_jobs(reader, [path])]


def _parent_by_names(path: str, names: Sequence[str]) -> str | None:
    job = _job_by_names(path, names)
    return job and parent_of(job)


def _parent_by_data(path: str, data: bytes) -> str | None:
    if _beat_record(data):
        return parent_of(path).removesuffix(f"/{ENTRIES}") or "/"
    return parent_of(path) if _summary(data) else None


SINGLE_JOBS: Final = Finder(_read_one_job, _job_by_names, _job_by_data, records=_RECORDS)
JOBS: Final = Finder(jobs_below, _parent_by_names, _parent_by_data, records=_RECORDS)
"""Its candidates are the parents of jobs, so one job reveals all its siblings, which are read in batches."""


def has_jobs_within(root: str, parent: str) -> bool:
    """Whether a search of `root` needs a candidate of `JOBS`. Above the root, it would read all siblings."""
    return is_within(join(parent, ENTRIES), root)


def _job(kind: str, path: str, name: str, runs: Sequence[StoredRun], schedules: tuple[str, ...]) -> StoredJob:
    current = next((run.record for run in runs if run.record.outcome in (RUNNING, WAITING)), None)
    last = next((run.record for run in runs if run.record.outcome in (DONE, FAILED)), None)
    return StoredJob(kind, path, JobStatus(name, schedules, None, current, last, ""), runs)


def _run(outcome: str, time_kind: str, at_ms: int, worker: str = "", **labels: str) -> StoredRun:
    """Build a run for which no `RunRecord` is stored. `at_ms` is 0 if its time is unknown."""
    record = RunRecord(0, at_ms // 1000, worker=worker, began_ms=at_ms, outcome=outcome)
    return StoredRun(record, {name: text for name, text in labels.items() if text}, time_kind=time_kind)


# -- abandoned runs -------------------------------------------------------------------------------------


async def _read_and_check_claims(
    read: Callable[[ZnodeReader, Sequence[str]], Awaitable[list[StoredJob]]],
    reader: ZnodeReader,
    paths: Sequence[str],
) -> list[StoredJob]:
    """Return the jobs that `read` finds, with the outcome `ABANDONED` for each run whose claim is gone.

    A run that has ended since it was read has no claim either. Its job is therefore read again, and only a
    run whose record has not changed is abandoned.
    """
    jobs = await read(reader, paths)
    running = [
        (job.path, run) for job in jobs for run in job.runs if run.claim and run.record.outcome == RUNNING
    ]
    lost = await _lost_claims(reader.zk, [run.claim for _, run in running])
    unclaimed: dict[str, list[StoredRun]] = {}
    for path, run in running:
        if run.claim in lost:
            unclaimed.setdefault(path, []).append(run)
    if not unclaimed:
        return jobs
    reread = {job.path: _with_abandoned(job, unclaimed[job.path]) for job in await read(reader, [*unclaimed])}
    checked = [reread.get(job.path) if job.path in unclaimed else job for job in jobs]
    return [job for job in checked if job is not None]


def _with_abandoned(job: StoredJob, unclaimed: Sequence[StoredRun]) -> StoredJob:
    """Mark the job's runs that are among `unclaimed`. The newest of them becomes the current run."""
    runs = [
        run._replace(record=run.record._replace(outcome=ABANDONED)) if run in unclaimed else run
        for run in job.runs
    ]
    current = next((run.record for run in runs if run.record.outcome == ABANDONED), job.status.run)
    return job._replace(status=job.status._replace(run=current), runs=runs)


# -- Celery and APScheduler -----------------------------------------------------------------------------


def _history_path(path: str, node: tuple[bytes, Stat] | None) -> str:
    """Return ``APP/history/NAME`` for the Celery entry ``APP/entries/NAME``, or else ``PATH/history``."""
    if node is not None and _beat_record(node[0]):
        return f"{_app_of(path)}/{HISTORY}/{path.rpartition('/')[2]}"
    return f"{path}/{HISTORY}"


def _app_of(entry: str) -> str:
    """Return ``APP`` for the Celery entry ``APP/entries/NAME``."""
    return entry.rsplit("/", 2)[0]


def _history(data: bytes, path: str) -> tuple[list[StoredRun], tuple[str, ...]]:
    """Return the runs in the history of the job at `path`, newest first, and the latest schedule."""
    records = History.decode(data).records[::-1] if parse_json_object(data) else []
    runs = []
    for record in records:
        fields = record.fields()
        if (run := RunRecord.of(fields)) is not None:
            labels: dict[str, str] = {
                name: unquote(fields[name]) for name in ("job", "task_id") if name in fields
            }
            claim = f"{path}/{LOCK}/{record.lock}" if is_valid_name(record.lock) else ""
            runs.append(StoredRun(run, labels, claim))
    return runs, tuple(record.schedule for record in records if record.schedule)[:1]


def _with_latest(runs: list[StoredRun], latest: list[StoredRun]) -> list[StoredRun]:
    """Prepend the latest run if the history lacks it, as after a run by an older coord that kept none."""
    times = (max(run.record.began_ms, run.record.ended_ms, run.record.last_due_s * 1000) for run in runs)
    known_ms = max(times, default=0)
    return [*(run for run in latest if run.record.began_ms > known_ms + SKEW_MS), *runs]


def _beat_record(data: bytes) -> BeatRecord | None:
    with suppress(ValueError):
        return BeatRecord.decode(data, "") if parse_json_object(data) else None
    return None


def _last_task(entry: BeatRecord) -> list[StoredRun]:
    if not entry.runs:
        return []  # before the first run, `last_run_at` is the time at which beat first saw the entry
    outcome = RUNNING if entry.sending else DONE  # `sending` is the id of an unconfirmed message
    return [_run(outcome, "start", milliseconds(entry.last_run_at), task_id=str(entry.sending or ""))]


# -- Once -----------------------------------------------------------------------------------------------


def _summary(data: bytes) -> JobSummary | None:
    """Decode the data of a `Once` job's znode, which names its recent turns. Return None for other data."""
    with suppress(ValueError):
        summary = JobSummary.decode(data, "")
        return summary if summary.requested is not None else None
    return None


def _last_turn(summary: JobSummary | None, stat: Stat) -> list[StoredRun]:
    return [] if summary is None else [_run(DONE, "completion", stat.mtime, turn="".join(summary.names[-1:]))]


async def _running_turns(reader: ZnodeReader, path: str, queue: Sequence[str]) -> list[StoredRun]:
    """Return a run for each current holder of the job's lock, whose children are `queue`."""
    holders = [f"{path}/{LOCK}/{contender.name}" for contender in at_front(parse_contenders(queue))]
    owners = await owner_names(reader.zk, holders)
    nodes = await reader.data(holders)
    return [_running_turn(*node, owner) for node, owner in zip(nodes, owners, strict=True) if node]


def _running_turn(data: bytes, stat: Stat, owner: str) -> StoredRun:
    """Describe a holder as `coord locks` does. Its znode has only a hash of the turn's name."""
    worker = data.removesuffix(REVOKE).decode(errors="replace") or owner
    if not owner:  # Apache ZooKeeper does not know the process
        return _run(RUNNING, "request", stat.ctime, worker, session=in_hex(stat.ephemeral_owner))
    return _run(RUNNING, "request", stat.ctime, worker, owner="" if owner == worker else owner)
