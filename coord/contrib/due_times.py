"""Maps the run times of an APScheduler job to turns of `Once`, identically in every scheduler. Sans-I/O.

A *turn* is one occurrence of a job, which `Once` grants to one scheduler. Cron and date triggers name the
turn after its time. Interval triggers count from each scheduler's own start, so they use unnamed turns, which
`Once` matches by the time of the request. docs/design/plugins.md ("APScheduler") has all the rules.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from copy import copy
from datetime import UTC, datetime, timedelta, tzinfo
from hashlib import sha256
from inspect import isclass, ismethod
from itertools import islice, pairwise
from typing import Any, Final, NamedTuple

from apscheduler.triggers.combining import BaseCombiningTrigger
from apscheduler.triggers.cron import CronTrigger
from apscheduler.triggers.date import DateTrigger
from apscheduler.triggers.interval import IntervalTrigger

from coord.recipes.base.znode_names import znode_name
from coord.recipes.job_records.run_history import DATES

try:
    from apscheduler.triggers.calendarinterval import CalendarIntervalTrigger
except ImportError:  # APScheduler 3.10 has no such trigger, and nothing is an instance of an empty tuple
    CalendarIntervalTrigger = ()

SAME_TURN: Final = 0.95
"""Requests within this fraction of an interval mean the same turn. It is below 1 because delays vary."""
TIMES_MAX: Final = 100
"""How many run times of a trigger are computed to validate it, or to find the end of a gap."""

_TICK: Final = timedelta(milliseconds=1)
_UUID4: Final = re.compile(r"[0-9a-f]{12}4[0-9a-f]{3}[89ab][0-9a-f]{15}")


class DueTime(NamedTuple):
    """One turn: the job's `znode` below the executor's path, and the arguments for `Once`."""

    znode: str
    name: str | None
    within: float | None  # for an unnamed turn: requests less than this far apart (seconds) share it
    time: datetime
    """The scheduled time, without the jitter of a cron trigger."""
    trigger: Any
    manual: bool = False
    """Whether the program chose this time, as opposed to the trigger."""


class JobTimes:
    """Maps one job's run times to turns. It keeps the job's fixed name and its previous run time."""

    def __init__(self, job: Any) -> None:
        """Raises ValueError if other schedulers would know the job by another name."""
        self.name: Final = _name_of(job)
        self._trigger = repr(job.trigger)
        self._first: datetime | None = getattr(job, "next_run_time", None)  # the first run time
        self._previous: datetime | None = None
        self._rescheduled_at: datetime | None = None

    def note_modified(self, job: Any, now: datetime) -> None:
        """Note that the job was modified, and may have a new trigger."""
        if repr(job.trigger) != self._trigger:
            self._trigger = repr(job.trigger)
            self._previous = None
            self._rescheduled_at = now
            self._first = job.next_run_time

    def due_time(self, job: Any, run_time: datetime) -> DueTime:
        """The turn for the job's next run."""
        trigger = job.trigger
        time = run_time.astimezone(UTC)
        znode = znode_name(self.name)
        previous, self._previous = self._previous, time
        if isinstance(trigger, DateTrigger):
            return DueTime(DATES, f"{self.name} {_format_time(time)}", None, time, trigger)
        if (length := interval_of(trigger)) is None:
            exact = _without_jitter(trigger, time)
            if exact is None or (previous is not None and exact <= previous < time):
                return DueTime(znode, _format_time(time), None, time, trigger, manual=True)
            return DueTime(znode, _format_time(exact), None, exact, trigger)
        # If APScheduler has coalesced several times, the job still has the first one.
        coalesced = job.next_run_time is not None and job.next_run_time < time
        if not (coalesced or time == self._first or _is_on_interval(trigger, time, previous)):
            return DueTime(znode, _format_time(time), None, time, trigger, manual=True)
        within = length * SAME_TURN
        if self._rescheduled_at is not None:  # runs of the old schedule do not count
            within = min(within, max(0.0, (time - self._rescheduled_at).total_seconds()))
        return DueTime(znode, None, within, time, trigger)


def check_trigger(trigger: Any, now: datetime) -> None:
    """Raise ValueError if schedulers would not agree on the trigger's run times."""
    parts = trigger.triggers if isinstance(trigger, BaseCombiningTrigger) else []
    if any(isinstance(part, IntervalTrigger) for part in parts):
        raise ValueError(
            f"each scheduler would compute different run times for {trigger}: remove its interval triggers"
        )
    for part in parts:
        check_trigger(part, now)
    if isinstance(trigger, CronTrigger) and trigger.jitter:
        times = islice(_cron_times(trigger, now), TIMES_MAX)
        agree = all(later - earlier > _jitter(trigger) for earlier, later in pairwise(times))
    else:
        agree = interval_of(trigger) is not None or not any(map(_jitter, [trigger, *parts]))
    if not agree:
        raise ValueError(
            f"each scheduler would compute different run times for {trigger}: remove or reduce its jitter"
        )


def times_before(due: DueTime, since: datetime) -> tuple[datetime, datetime] | None:
    """The first and the last scheduled time after `since` and before `due`, if there are any. The last one is
    an upper bound if there are many."""
    if isinstance(due.trigger, IntervalTrigger):
        step = due.trigger.interval + _jitter(due.trigger)
        count = int((due.time - since) / step + 1 - SAME_TURN) - 1
        return (since + step, since + step * count) if count > 0 else None
    if not isinstance(due.trigger, CronTrigger):
        return None
    times: list[datetime] = []
    for time in islice(_cron_times(due.trigger, since + _TICK), TIMES_MAX):
        if time >= due.time:
            break
        times.append(time)
    if not times:
        return None
    return times[0], times[-1] if len(times) < TIMES_MAX else due.time - _TICK


def interval_of(trigger: Any) -> float | None:
    """The shortest time between two runs, in seconds, if each scheduler counts from a start of its own."""
    if isinstance(trigger, IntervalTrigger):
        return float(trigger.interval_length)
    if isinstance(trigger, CalendarIntervalTrigger):
        days: int = 365 * trigger.years + 28 * trigger.months + 7 * trigger.weeks + trigger.days
        return days * 86400.0 - 3600  # a day can have 23 hours
    return None


def _name_of(job: Any) -> str:
    """The job's id, unless it looks like one that APScheduler has generated, which differs in each process.
    Such a job is named after its function and a hash of its arguments."""
    if not re.fullmatch(r"[0-9a-f]{32}", job.id):
        return str(job.id)
    # The derived name comes first even for an id that is not a UUID, because earlier versions use it.
    if (name := _derived_name(job)) is not None:
        return name
    if not _UUID4.fullmatch(job.id):
        return str(job.id)
    raise ValueError(
        f"the job {job.name!r} has no name that is the same in every scheduler: pass an id when you add it, "
        "other than 32 hexadecimal digits"
    )


def _derived_name(job: Any) -> str | None:
    if job.func_ref is None or (ismethod(job.func) and not isclass(job.func.__self__)):
        return None
    if not job.args and not job.kwargs:
        return str(job.func_ref)
    try:
        arguments = json.dumps([job.args, job.kwargs], sort_keys=True).encode()
    except (TypeError, ValueError):
        return None
    return f"{job.func_ref} {sha256(arguments).hexdigest()[:16]}"


def _is_on_interval(trigger: Any, time: datetime, previous: datetime | None) -> bool:
    """Whether an interval trigger can have produced this time, from its start or from the previous run."""
    jitter = _jitter(trigger)
    if not isinstance(trigger, IntervalTrigger):
        local = time.astimezone(trigger.timezone).replace(tzinfo=None)
        return (local - datetime.combine(local, trigger._time)) % timedelta(days=1) <= jitter

    def since(start: datetime) -> tuple[timedelta, timedelta]:
        """The elapsed time, and the difference in local time, by which APScheduler 3.10 counts."""
        return time - start, time.astimezone(trigger.timezone) - start.astimezone(trigger.timezone)

    if jitter and previous is not None and max(since(previous)) < trigger.interval - _TICK:
        return False
    starts = [trigger.start_date] if previous is None else [trigger.start_date, previous]
    return any(
        passed >= -_TICK and (passed + _TICK) % trigger.interval <= jitter + 2 * _TICK
        for start in starts
        for passed in since(start)
    )


def _without_jitter(trigger: Any, time: datetime) -> datetime | None:
    """The scheduled time for which the trigger fires at `time`. None if a cron trigger does not fire then."""
    if not isinstance(trigger, CronTrigger):
        return time
    earliest = time - _jitter(trigger)
    # APScheduler fires for a local time that daylight saving time skips, but only if it searches from before
    # the gap. So the second search starts earlier by the length of a recent gap.
    for start in (earliest, earliest - _gap_before(earliest, time, trigger.timezone)):
        exact = next((exact for exact in _cron_times(trigger, start) if exact >= earliest), None)
        if exact is not None and exact <= time:
            return exact
    return None


def _gap_before(earliest: datetime, latest: datetime, zone: tzinfo) -> timedelta:
    """How far the clocks of `zone` were set forward between the day before `earliest` and `latest`."""
    day_before = earliest - timedelta(days=1)
    offset_before = day_before.astimezone(zone).utcoffset() or timedelta()
    offset_after = latest.astimezone(zone).utcoffset() or timedelta()
    return max(timedelta(), offset_after - offset_before)


def _cron_times(trigger: Any, start: datetime) -> Iterator[datetime]:
    """The trigger's times from `start` on, in UTC and without jitter."""
    exact = copy(trigger)
    exact.jitter = None
    while (time := exact.get_next_fire_time(None, start)) is not None:
        if time >= start:  # around a change of daylight saving time, some versions return an earlier time
            yield time.astimezone(UTC)
        start = max(start + timedelta(seconds=1), time.astimezone(UTC) + _TICK)


def _jitter(trigger: Any) -> timedelta:
    return timedelta(seconds=getattr(trigger, "jitter", None) or 0)


def _format_time(time: datetime) -> str:
    return time.isoformat().replace("+00:00", "Z")
