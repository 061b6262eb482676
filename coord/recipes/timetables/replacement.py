"""The evidence that another schedule was in use, without which a rollback skips no time. Sans-I/O.

A new schedule marks the cursors of the others with a `Replacement`, and its workers record there at which of
those schedules' times they were running. docs/design/jobs.md ("Replaced schedules") explains the rules.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import dropwhile, takewhile
from typing import Final

from coord.recipes.timetables.layout import Cursor, JobState, Replacement
from coord.recipes.timetables.schedules import known_schedule

PERIODS_MAX: Final = 10
RECORD_INTERVAL_SECONDS: Final = 600
"""How often workers extend the evidence about a frequent schedule."""


def replace_schedules(state: JobState, texts: Iterable[str], by: str, now: int) -> JobState:
    """Mark these schedules as replaced `by` another one, unless they are in use at this very moment."""
    for text in texts:
        if (cursor := state.schedules.get(text)) is not None and cursor.evaluated_s < now:
            state = _with_replacement(state, text, Replacement(by, now))
    return state


def record_presence(state: JobState, by: str, connected_s: int, now: int) -> JobState:
    """Record that a worker of the schedule `by` has been running since `connected_s`."""
    for text, cursor in state.schedules.items():
        if cursor.replacement is not None and cursor.replacement.by == by:
            state = _with_replacement(state, text, _extended(cursor.replacement, text, connected_s, now))
    return state


def _extended(replacement: Replacement, text: str, connected_s: int, now: int) -> Replacement:
    schedule = known_schedule(text)
    periods = replacement.periods
    recorded_until = periods[-1][1] if periods else replacement.since_s
    begin = max(recorded_until, connected_s)
    if schedule is None or schedule.after(begin) > now:
        return replacement
    if periods and schedule.after(recorded_until) > begin:  # no time has passed without a worker
        if now < recorded_until + RECORD_INTERVAL_SECONDS:
            return replacement
        begin = periods[-1][0]
        periods = periods[:-1]
    return replacement._replace(periods=(*periods, (begin, now))[:PERIODS_MAX])


def replaced_times(state: JobState, cursor: Cursor, before: int) -> list[int]:
    """Return the first consecutive times in the backlog, up to `before`, at which another schedule was in
    use. A time of both schedules is not among them, because the other one may still have to run it."""
    replacement = cursor.replacement
    last = state.last
    if replacement is None or last is None or (other := known_schedule(replacement.by)) is None:
        return []
    if last.by or last.began_ms // 1000 < replacement.since_s or not other.has(last.due_s):
        return []  # the other schedule may not have run the job

    def is_replaced(due: int) -> bool:
        was_running = any(begin < due <= end for begin, end in replacement.periods)
        return was_running and due < before and not other.has(due)

    return list(takewhile(is_replaced, dropwhile(lambda due: not is_replaced(due), cursor.backlog)))


def end_replacement(state: JobState, text: str, started_s: int, now: int) -> JobState:
    """Record that the schedule is in use. If its worker has started after the replacement, this is a
    rollback, which replaces the other schedule in turn."""
    replacement = state.schedules[text].replacement
    if replacement is not None and replacement.since_s < started_s:
        state = replace_schedules(state, [replacement.by], text, now)
    return _with_replacement(state, text, None)


def _with_replacement(state: JobState, text: str, replacement: Replacement | None) -> JobState:
    cursor = state.schedules[text]._replace(replacement=replacement)
    return state._replace(schedules={**state.schedules, text: cursor})
