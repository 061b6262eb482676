"""The evidence that another schedule was in use, without which a rollback skips no time. Sans-I/O.

A new schedule marks the cursors of the others with a `Replacement`, and its workers record there at which of
those schedules' times they were running. docs/design/jobs.md ("Replaced schedules") explains the rules.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from coord.recipes.timetables.layout import JobState, Replacement
from coord.recipes.timetables.schedules import known_schedule

PERIODS_MAX: Final = 10
PERIOD_GROWTH: Final = 0.05
"""A period is extended only by at least this fraction, so a frequent schedule costs few writes."""
LASTING_SECONDS: Final = 3600
"""If a worker is still there this long after a new schedule has replaced its own, both last side by side."""
LASTING_AFTER_ROLLBACK_SECONDS: Final = 180
"""The same after a rollback, which may have been a mere restart of the other schedule's worker."""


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
        begin = periods[-1][0]
        if now - recorded_until < PERIOD_GROWTH * (recorded_until - begin):
            return replacement
        periods = periods[:-1]
    return replacement._replace(periods=(*periods, (begin, now))[:PERIODS_MAX])


def replaced_periods(state: JobState, text: str, until: int) -> list[tuple[int, int]]:
    """Return the periods, up to `until`, in which another schedule was in use instead of this one."""
    replacement = state.schedules[text].replacement
    last = state.last
    if replacement is None or last is None:
        return []
    other = known_schedule(replacement.by)
    cursor = state.schedules.get(replacement.by)
    if other is None or cursor is None:
        return []
    if last.by or last.began_ms // 1000 < replacement.since_s or not other.has(last.due_s):
        return []  # the other schedule may not have run the job
    # A time that the other schedule still has to run may be one of ours, too.
    pending = min([*cursor.backlog, other.after(cursor.evaluated_s)])
    until = min(until, pending - 1)
    return [(begin, min(end, until)) for begin, end in replacement.periods if begin < until]


def is_replacement_over(state: JobState, text: str, started_s: int, now: int) -> bool:
    """Whether an idle worker of this schedule shows that it is back, or that it lasts beside the other."""
    replacement = state.schedules[text].replacement
    if replacement is None:
        return False
    other = state.schedules.get(replacement.by)
    was_new = other is not None and other.since_s == replacement.since_s
    seconds = LASTING_SECONDS if was_new else LASTING_AFTER_ROLLBACK_SECONDS
    return replacement.since_s < started_s or replacement.since_s + seconds < now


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
