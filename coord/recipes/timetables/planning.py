"""The state machine of a `Timetable` job: which scheduled time runs next, and which are skipped. Sans-I/O.

All functions are pure: they take a `JobState` and return the next one, which `timetables.worker` writes.
docs/design/jobs.md ("The at-least-once guarantee") explains the rules.

Scheduled times (`due`) are in Unix seconds. Each schedule has a `Cursor` with the time up to which it
has been evaluated and the backlog of scheduled times that still have to run. During a rolling deployment,
workers may have different schedules for the same job. In a `JobState`, `run` is the unfinished run, `asked`
requests a manual one, and `troubles` counts the records that are not `DONE`.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from math import inf
from typing import Final, NamedTuple

from coord.recipes.job_records.run_outcomes import (
    DONE,
    ERROR_MAX,
    FAILED,
    INTERRUPTED,
    RUNNING,
    SKIPPED,
    WAITING,
)
from coord.recipes.timetables.layout import Command, Cursor, JobState, RunRecord
from coord.recipes.timetables.replacement import (
    end_replacement,
    is_replacement_over,
    record_presence,
    replace_schedules,
    replaced_periods,
)
from coord.recipes.timetables.schedules import NEVER, Schedule, known_schedule, latest_due_times

LATE_SECONDS: Final = 60
"""A scheduled time that starts within this many seconds counts as late, not as missed."""
AHEAD_MS: Final = 60_000
"""If a cursor is further than this in the future, the worker logs a warning."""
BACKLOG_MAX: Final = 100
"""How many scheduled times of a job can wait to run."""
FORGOTTEN_SECONDS: Final = 3600
"""A schedule is forgotten if no worker has used it for this long while others ran the job."""
REFRESH_SECONDS: Final = FORGOTTEN_SECONDS // 2
"""An idle worker moves its cursor past a time that another schedule handled this long ago."""
LONGEST_PAUSE_MS: Final = 600_000
"""The maximum backoff between two attempts."""

_NO_WORKER: Final = "no worker was available"
_OTHER_SCHEDULE: Final = "another schedule was in use"
_OVERRUN: Final = "the previous run was still in progress"


class Job(NamedTuple):
    """One worker's definition of a job. `Timetable.add` describes the options."""

    name: str
    schedule: Schedule
    tries: int = 1
    overrun: int = 1  # how many of the times that pass during a run still run
    missed: int = 1  # likewise for the times that pass without a worker
    late: int = LATE_SECONDS
    """How many seconds after its scheduled time a run counts as missed."""
    since: int | None = None
    """The time from which a new schedule applies. None means now."""
    time_limit: float = inf
    is_coord_once: bool = False
    """Whether the worker is `coord once`, which exits after one scheduled time and serves no manual runs."""
    started_s: int = 0
    """When the worker has started. It is 0 for `coord once`, as is the next field."""
    connected_s: int = 0
    """Since when the worker has been running and connected, without an interruption."""


class Idle(NamedTuple):
    """There is nothing to do before `until_ms`."""

    until_ms: int


class Step(NamedTuple):
    state: JobState
    run: RunRecord | None = None
    """The run to execute after the write."""
    ended: RunRecord | None = None
    """The record to write with the state: the end of an earlier run, or a skipped range."""


# -- the next step --------------------------------------------------------------------------------------


def next_step(state: JobState, job: Job, now_ms: int) -> Idle | Step:
    """Decide what happens next, provided that no worker is running the job.

    Before acting on a `Step`, the worker must hold the job's lock, and `now_ms` must be the server's time.
    """
    if not job.is_coord_once:
        if state.once_run is not None:
            return Step(state._replace(once_run=None))
        return _plan(state, job, now_ms)
    step = _plan(state._replace(asked=None), job, now_ms)  # an older version may have stored a request
    if isinstance(step, Step) and step.run is not None:
        return step._replace(state=step.state._replace(once_run=step.run.number))
    return step


def _plan(state: JobState, job: Job, now_ms: int) -> Idle | Step:
    """First apply what the worker has seen of other schedules. That is written even if the job is idle."""
    now = now_ms // 1000
    updated, backlog = _forget_schedules(state, job, now)
    if backlog:
        return _skip(updated, min(backlog), max(backlog), "the schedule was replaced", now_ms)
    updated = _with_presence(updated, job, now)
    step = _plan_run(updated, job, now_ms)
    return Step(updated) if isinstance(step, Idle) and updated != state and not job.is_coord_once else step


def _with_presence(state: JobState, job: Job, now: int) -> JobState:
    if job.is_coord_once or state.paused is not None:
        return state
    return record_presence(state, job.schedule.text, job.connected_s, now)


def _plan_run(state: JobState, job: Job, now_ms: int) -> Idle | Step:
    now = now_ms // 1000
    if state.run is not None:
        if state.run.written:
            return _finish(state, state.run._replace(outcome=DONE))
        if state.asked is None:
            if state.paused is not None and not state.run.by:  # `by` is set for a manual run
                return Idle(job.schedule.after(now) * 1000)
            if now_ms < _not_before(state.run, now_ms):
                return Idle(_not_before(state.run, now_ms))
        return _retry(state, state.run)
    if state.asked is not None:
        manual_run = RunRecord(state.runs, now, by=state.asked.by)
        return _begin(state._replace(asked=None), manual_run)
    cursor = state.schedules.get(job.schedule.text)
    if cursor is None:
        if not job.is_coord_once:
            state = replace_schedules(state, state.schedules, job.schedule.text, now)
        since = _since(job, now)
        return Step(_with_cursor(state, job, Cursor(since, since_s=since)))
    if state.paused is not None:
        return Idle(job.schedule.after(now) * 1000)
    return _plan_scheduled_run(state, job, cursor, now_ms)


def _plan_scheduled_run(state: JobState, job: Job, cursor: Cursor, now_ms: int) -> Idle | Step:
    """Evaluate the times up to now, record those that are skipped, and then begin the first of the others."""
    now = now_ms // 1000
    for until, keep, reason in _periods(state, job, cursor.evaluated_s, now):
        first = job.schedule.after(cursor.evaluated_s)
        # If there is one time more than the period keeps, that oldest one ends the skipped range.
        due_times = latest_due_times(job.schedule, cursor.evaluated_s, until, keep + 1)
        has_skipped_times = len(due_times) > keep
        kept = due_times[1:] if has_skipped_times else due_times
        cursor = cursor._replace(evaluated_s=until, backlog=(*cursor.backlog, *kept))
        while has_skipped_times and first <= due_times[0]:
            if not _is_done_elsewhere(state, first):
                return _skip(_with_cursor(state, job, cursor), first, due_times[0], reason, now_ms)
            first = job.schedule.after(first)
    if excess := cursor.backlog[:-BACKLOG_MAX]:
        gaps = (n for n in range(1, len(excess)) if job.schedule.after(excess[n - 1]) != excess[n])
        count = next(gaps, len(excess))  # a record covers only consecutive times
        state = _with_cursor(state, job, cursor._replace(backlog=cursor.backlog[count:]))
        reason = f"more than {BACKLOG_MAX} runs were waiting"
        return _skip(state, excess[0], excess[count - 1], reason, now_ms)
    for number, due in enumerate(cursor.backlog, 1):
        if not _is_done_elsewhere(state, due):
            state = _with_cursor(state, job, cursor._replace(backlog=cursor.backlog[number:]))
            state = end_replacement(state, job.schedule.text, job.started_s, now)
            return _begin(state, RunRecord(state.runs, due))
    if is_replacement_over(state, job.schedule.text, job.started_s, now):
        return Step(end_replacement(state, job.schedule.text, job.started_s, now))
    return Idle(job.schedule.after(cursor.evaluated_s) * 1000)


def _since(job: Job, now: int) -> int:
    return now if job.since is None else min(job.since, now)


class _Period(NamedTuple):
    """A span of time that begins where the previous one ends."""

    until: int
    keep: int
    """How many of its latest scheduled times run."""
    reason: str
    """Why the others are skipped."""


def _periods(state: JobState, job: Job, begin: int, now: int) -> Iterator[_Period]:
    """Divide the time from `begin` to `now` into periods: those around the use of another schedule, and then
    those before, during and after the last run. The examples describe a job that is due every hour.

    The result must not depend on how often workers have checked the job since the last run.
    """
    last = state.last
    # Right after a run, this worker may have been waiting only for that run, and was not replaced.
    has_run_just_ended = last is not None and last.ended_ms // 1000 >= now - job.late
    started = job.started_s - job.late
    replaced = [] if has_run_just_ended else replaced_periods(state, job.schedule.text, started)
    for since, until in replaced:
        if begin < since:
            # No worker ran from 8:30 until another schedule was deployed at 11:30. The times from 9:00 to
            # 11:00 are missed, but all later times of this schedule count toward `job.missed` first.
            later = latest_due_times(job.schedule, since, now, job.missed)
            yield _Period(since, keep=job.missed - len(later), reason=_NO_WORKER)
            begin = since
        if begin < until:
            # The other schedule ran the job from 11:30 until a rollback at 13:30, so 12:00 and 13:00 are
            # not repeated.
            yield _Period(until, keep=0, reason=_OTHER_SCHEDULE)
            begin = until
    if last is not None and 0 < last.ended_ms // 1000 <= now:
        for period in _periods_of_last_run(job, last, begin):
            yield period
            begin = period.until
    if begin < now:  # the clock may have been set back
        yield _period_until_now(job, begin, now)


def _periods_of_last_run(job: Job, last: RunRecord, begin: int) -> Iterator[_Period]:
    """Yield the periods before and during the `last` run, as far as they lie after `begin`."""
    began = last.began_ms // 1000
    ended = last.ended_ms // 1000
    earlier_failures = last.failures - 1 if last.outcome == FAILED else last.failures
    was_retried = earlier_failures > 0  # the failed attempts count as part of the run
    if begin < began and not was_retried:
        # The run for 9:00 could begin only at 11:00:20, usually because its first worker had died. The time
        # 11:00 was merely late then, so it runs. So does 10:00, if `job.overrun` or `job.missed` is 2.
        recent = latest_due_times(job.schedule, max(begin, began - job.late), began, BACKLOG_MAX)
        yield _Period(began, keep=max(len(recent), job.overrun, job.missed), reason=_NO_WORKER)
        begin = began
    if begin < ended:
        # The run for 9:00 lasted until 11:30. With `job.overrun` of 1, 11:00 runs and 10:00 is skipped.
        yield _Period(ended, keep=job.overrun, reason=_OVERRUN)


def _period_until_now(job: Job, begin: int, now: int) -> _Period:
    """Return the period in which the job has been idle."""
    is_short = job.schedule.after(begin) >= now - job.late
    if is_short:
        # At 9:00:20, the first time that has not been evaluated is 9:00. It is late, but not missed.
        return _Period(now, keep=BACKLOG_MAX, reason=_NO_WORKER)
    # No worker ran from 8:30 until 11:00:20. The latest `job.missed` times run, and 11:00 runs even if
    # that option is 0, because it is only late.
    is_due = job.schedule.after(now - job.late) <= now
    return _Period(now, keep=max(job.missed, 1) if is_due else job.missed, reason=_NO_WORKER)


def _skip(state: JobState, first: int, last: int, reason: str, now_ms: int) -> Step:
    """Record that the scheduled times from `first` to `last` do not run. `state.last` remains a real run."""
    record = RunRecord(state.runs, first, began_ms=now_ms, outcome=SKIPPED, error=reason, last_due_s=last)
    return Step(state._replace(runs=state.runs + 1, troubles=state.troubles + 1), ended=record)


def _is_done_elsewhere(state: JobState, due: int) -> bool:
    """Whether the workers of any schedule have already handled this scheduled time."""
    if state.last is not None and state.last.due_s == due and not state.last.by:
        return True  # this works even if we cannot parse the other schedule
    for text, cursor in state.schedules.items():
        if cursor.since_s < due <= cursor.evaluated_s and due not in cursor.backlog:
            other = known_schedule(text)
            if other is not None and other.has(due):
                return True
    return False


def _forget_schedules(state: JobState, job: Job, now: int) -> tuple[JobState, list[int]]:
    """Return the state without the schedules that are no longer in use, and the times in their backlogs."""
    forgotten = state.schedules.keys() - _active_schedules(state.schedules, now).keys()
    if (own := state.schedules.get(job.schedule.text)) is not None and own.evaluated_s >= _since(job, now):
        forgotten.discard(job.schedule.text)  # a new cursor would be no later, and be forgotten again
    if not forgotten:
        return state._replace(unused_s=None), []
    unused_s = job.connected_s
    if state.unused_s is not None and job.schedule.text not in forgotten:
        unused_s = min(unused_s, state.unused_s)
    if now <= unused_s + FORGOTTEN_SECONDS:  # their workers may be about to return from an outage
        return state._replace(unused_s=unused_s if state.unused_s is None else state.unused_s), []
    schedules = {
        # Nothing will show any more which times a forgotten schedule has handled.
        text: cursor._replace(
            backlog=tuple(due for due in cursor.backlog if not _is_done_elsewhere(state, due))
        )
        for text, cursor in state.schedules.items()
        if text not in forgotten
    }
    dropped = [due for text in forgotten for due in state.schedules[text].backlog]
    return state._replace(schedules=schedules, unused_s=None), dropped


def _active_schedules(schedules: Mapping[str, Cursor], now: int = NEVER) -> Mapping[str, Cursor]:
    if len(schedules) < 2:
        return schedules
    latest = max(cursor.evaluated_s for cursor in schedules.values())
    evaluated = min(latest, now)  # a cursor in the future must not outdate the schedules that are in use
    return {text: cursor for text, cursor in schedules.items() if not _is_forgotten(text, cursor, evaluated)}


def _is_forgotten(text: str, cursor: Cursor, evaluated: int) -> bool:
    schedule = known_schedule(text)
    due = cursor.evaluated_s if schedule is None else schedule.after(cursor.evaluated_s)
    return due + FORGOTTEN_SECONDS < evaluated


def _with_cursor(state: JobState, job: Job, cursor: Cursor) -> JobState:
    return state._replace(schedules={**state.schedules, job.schedule.text: cursor})


# -- idle workers ---------------------------------------------------------------------------------------


def advance_idle_cursor(state: JobState, job: Job, now_ms: int, *, is_starting: bool) -> Step | None:
    """Return the step that shows that an idle worker's schedule is in use, or None if none is needed."""
    if state.run is not None or state.paused is not None:
        return None  # the workers of all schedules have to wait
    now = now_ms // 1000
    return _pass_other_cursors(state, job, now, is_starting) or _pass_shared_times(state, job, now)


def _pass_other_cursors(state: JobState, job: Job, now: int, is_starting: bool) -> Step | None:
    """Make the worker's cursor the latest, so that `due_next` follows its schedule. A worker does so when it
    starts, and when another schedule has a time that no worker has handled."""
    to_pass = [
        cursor.evaluated_s
        for text, cursor in _other_cursors(state, job).items()
        if is_starting or _is_overdue(state, text, now)
    ]
    if not to_pass:
        return None
    # A later time could make the others count as forgotten before their workers return from an outage.
    evaluated = min(max(to_pass) + 1, now)
    own = state.schedules[job.schedule.text]
    if own.evaluated_s >= evaluated:
        return None
    return Step(_with_cursor(state, job, Cursor(evaluated, since_s=own.since_s)))


def _pass_shared_times(state: JobState, job: Job, now: int) -> Step | None:
    """Move the worker's cursor past the times that other schedules have handled. Otherwise its schedule would
    seem unused, and would be forgotten."""
    own = state.schedules[job.schedule.text]
    if job.schedule.after(own.evaluated_s) + REFRESH_SECONDS > now:
        return None
    (latest,) = latest_due_times(job.schedule, own.evaluated_s, now, 1)
    return Step(_with_cursor(state, job, Cursor(latest, since_s=own.since_s)))


def _other_cursors(state: JobState, job: Job) -> dict[str, Cursor]:
    return {text: cursor for text, cursor in state.schedules.items() if text != job.schedule.text}


def _is_overdue(state: JobState, text: str, now: int) -> bool:
    """Whether no worker has handled the latest time of the schedule `text`."""
    schedule = known_schedule(text)
    if schedule is None:
        return False
    latest = latest_due_times(schedule, state.schedules[text].evaluated_s, now - 1, 1)
    return bool(latest) and not _is_done_elsewhere(state, latest[0])


# -- the steps of a run ---------------------------------------------------------------------------------


def _begin(state: JobState, run: RunRecord) -> Step:
    return Step(state._replace(runs=run.number + 1, run=run), run)


def _retry(state: JobState, before: RunRecord) -> Step:
    """Begin the next attempt of a run that failed or was interrupted."""
    ended = None
    if before.outcome != WAITING:
        ended = before._replace(outcome=INTERRUPTED)
        state = state._replace(troubles=state.troubles + 1)
    run = before._replace(number=state.runs, attempt=before.attempt + 1, outcome=RUNNING, error="")
    return _begin(state._replace(asked=None), run)._replace(ended=ended)


def _not_before(run: RunRecord, now_ms: int) -> int:
    """Return the earliest time for the next attempt of a run that failed or was interrupted."""
    since = run.ended_ms if run.outcome == WAITING else run.began_ms
    if since > now_ms:
        return now_ms  # the server's clock was set back
    return since + min(1000 * 2 ** min(run.attempt - 1, 20), LONGEST_PAUSE_MS)


def begin_run(state: JobState, worker: str, now_ms: int) -> JobState:
    assert state.run is not None
    return state._replace(run=state.run._replace(worker=worker, began_ms=now_ms, ended_ms=0))


def mark_written(state: JobState) -> JobState:
    """Return the state to write in the run's own transaction, which prevents the run from being repeated."""
    assert state.run is not None
    return state._replace(run=state.run._replace(written=True))


def end_run(state: JobState, job: Job, now_ms: int, error: str | None) -> Step:
    """End the current run, which succeeded if `error` is None. A failed run with tries left stays pending."""
    state = _with_presence(state, job, now_ms // 1000)
    assert state.run is not None
    run = state.run._replace(ended_ms=now_ms, outcome=DONE)
    if error is None:
        return _finish(state, run)
    run = run._replace(outcome=FAILED, error=error[:ERROR_MAX], failures=run.failures + 1)
    step = _finish(state, run)
    if run.failures < job.tries and not run.written:
        waiting = step.state._replace(run=run._replace(outcome=WAITING), last=state.last)
        return step._replace(state=waiting)
    return step


def _finish(state: JobState, run: RunRecord) -> Step:
    troubles = state.troubles + (run.outcome != DONE)
    return Step(state._replace(run=None, last=run, troubles=troubles), ended=run)


# -- operator commands ----------------------------------------------------------------------------------


def request_run(state: JobState, command: Command) -> Step:
    """Request a manual run. A request that is already pending absorbs this one."""
    return Step(state if state.asked is not None else state._replace(asked=command))


def pause_job(state: JobState, command: Command) -> Step:
    return Step(state if state.paused is not None else state._replace(paused=command))


def resume_job(state: JobState, command: Command) -> Step:
    """Resume the job from the time of the command. The scheduled times that are still pending are skipped."""
    now = command.at_ms // 1000
    pending = list[int]()
    for text, cursor in _active_schedules(state.schedules, now).items():
        pending += cursor.backlog
        if (schedule := known_schedule(text)) is None:  # only the period is known
            pending += [cursor.evaluated_s + 1, now] if cursor.evaluated_s < now else []
        elif latest := latest_due_times(schedule, cursor.evaluated_s, now, 1):
            pending += [schedule.after(cursor.evaluated_s), *latest]
    reason = f"paused by {state.paused.by}" if state.paused else f"resumed by {command.by}"
    state = state._replace(paused=None, schedules=dict.fromkeys(state.schedules, Cursor(now)))
    return _skip(state, min(pending), max(pending), reason, command.at_ms) if pending else Step(state)


def skip_run(state: JobState, command: Command) -> Step:
    """Skip the run that is in progress or waiting to be repeated."""
    if state.run is None:
        return Step(state)
    return _finish(state, state.run._replace(outcome=SKIPPED, error=f"skipped by {command.by}"))


# -- queries --------------------------------------------------------------------------------------------


def is_settled(state: JobState, job: Job, due: int) -> bool:
    """Whether this scheduled time has been run or skipped, so that no worker needs to act on it."""
    if state.run is not None and state.run.due_s == due:
        return False
    cursor = state.schedules.get(job.schedule.text)
    is_decided = cursor is not None and due <= cursor.evaluated_s and due not in cursor.backlog
    return is_decided or _is_done_elsewhere(state, due)


def is_run_by_coord_once(state: JobState) -> bool:
    """Whether `coord once` began the latest run, and no worker of a `Timetable` has seen the job since."""
    latest = state.run or state.last
    return latest is not None and latest.number == state.once_run


def waits_for_clock(state: JobState, job: Job, now_ms: int) -> bool:
    """Whether the cursor is in the future, because a clock was ahead and has been set back."""
    cursor = state.schedules.get(job.schedule.text)
    return cursor is not None and cursor.evaluated_s * 1000 > now_ms + AHEAD_MS


def due_next(state: JobState, now_ms: int) -> int | None:
    """Return the first scheduled time that has not been evaluated. It is in the past if no worker runs the
    job any more. Returns None if the job is paused, or if this version cannot parse its schedule.

    Only the schedule with the latest cursor can be overdue, because the others may have been replaced.
    """
    next_times = [
        (cursor.evaluated_s, schedule.after(cursor.evaluated_s))
        for text, cursor in _active_schedules(state.schedules).items()
        if (schedule := known_schedule(text))
    ]
    if not next_times or state.paused is not None:
        return None
    latest = max(evaluated for evaluated, _ in next_times)
    return min(due for evaluated, due in next_times if evaluated == latest or due >= now_ms // 1000)
