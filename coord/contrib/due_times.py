"""Which turn stands for a due time of a job in APScheduler, so that all schedulers mean the same one.

Sans-I/O. docs/design/recipes.md ("APScheduler") has the table.
"""

from __future__ import annotations

import json
import re
from copy import copy
from datetime import UTC, datetime, timedelta
from hashlib import sha256
from inspect import isclass, ismethod
from typing import Any, Final, NamedTuple

from apscheduler.triggers.calendarinterval import CalendarIntervalTrigger
from apscheduler.triggers.combining import BaseCombiningTrigger
from apscheduler.triggers.cron import CronTrigger
from apscheduler.triggers.date import DateTrigger
from apscheduler.triggers.interval import IntervalTrigger

from coord.contrib.znode_names import znode_name

DATES: Final = "#dates"
"""the znode for all jobs that are due only once (no job has this name: its "#" would be quoted)"""
SAME_TURN: Final = 0.95
"""Within this part of an interval, whoever asks means the same turn. Their delays differ a little."""


class DueTime(NamedTuple):
    """A turn of `Once`: the znode below that of all jobs, and the arguments."""

    znode: str
    name: str | None
    within: float | None = None


def due_time(job: Any, due: datetime) -> DueTime:
    """The turn for the time at which the job's trigger has fired. Raises ValueError if other schedulers would
    know it by another name."""
    name, trigger = _name_of(job), job.trigger
    if (length := _interval(trigger)) is not None:
        return DueTime(znode_name(name), None, length * SAME_TURN)
    time = _without_jitter(trigger, due).astimezone(UTC).isoformat().replace("+00:00", "Z")
    if isinstance(trigger, DateTrigger):
        return DueTime(DATES, f"{name} {time}")
    return DueTime(znode_name(name), time)


def _name_of(job: Any) -> str:
    """Its id. If APScheduler has drawn that, which differs in each process: its function, and a hash of the
    arguments."""
    if not re.fullmatch(r"[0-9a-f]{32}", job.id):
        return str(job.id)
    needs_id = (
        f"the job {job.name!r} has no name that is the same in every scheduler: pass an id when you add it"
    )
    if job.func_ref is None or (ismethod(job.func) and not isclass(job.func.__self__)):
        raise ValueError(needs_id)
    if not job.args and not job.kwargs:
        return str(job.func_ref)
    try:
        arguments = json.dumps([job.args, job.kwargs], sort_keys=True).encode()
    except TypeError:
        raise ValueError(needs_id) from None
    return f"{job.func_ref} {sha256(arguments).hexdigest()[:16]}"


def _interval(trigger: Any) -> float | None:
    """The shortest time between two due times, in seconds, if each scheduler counts from a start of its
    own."""
    if isinstance(trigger, IntervalTrigger):
        return float(trigger.interval_length)
    if isinstance(trigger, CalendarIntervalTrigger):
        days: int = 365 * trigger.years + 28 * trigger.months + 7 * trigger.weeks + trigger.days
        return days * 86400.0 - 3600  # a day can have 23 hours
    return None


def _without_jitter(trigger: Any, due: datetime) -> datetime:
    parts = trigger.triggers if isinstance(trigger, BaseCombiningTrigger) else []
    if any(isinstance(part, IntervalTrigger) for part in parts):
        raise ValueError(
            f"each scheduler would compute different run times for {trigger}: remove its interval triggers"
        )
    jitter = timedelta(seconds=getattr(trigger, "jitter", None) or 0)
    if not jitter:
        return due
    if isinstance(trigger, CronTrigger):
        exact = copy(trigger)
        exact.jitter = None
        time: datetime | None = exact.get_next_fire_time(None, due - jitter)
        following = time and exact.get_next_fire_time(time, time + jitter)
        if time is not None and (following is None or following > time + jitter):
            return time
    raise ValueError(
        f"each scheduler would compute different run times for {trigger}: remove or reduce its jitter"
    )
