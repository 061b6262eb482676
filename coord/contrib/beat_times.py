"""The times at which an entry of Celery's beat schedule has been due, also across a change of its crontab.

Celery's own classes compute each time, so the results agree with the installed version.
docs/design/plugins.md ("Changed crontabs") has the rules.
"""

from __future__ import annotations

import copy
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from itertools import chain, islice
from typing import Any, Final
from zoneinfo import ZoneInfo

from celery.schedules import crontab
from celery.utils.time import maybe_make_aware

from coord.contrib.beat_term import TIMES_MAX
from coord.recipes.job_records.beat_record import Crontab

_FIELD_SIZES: Final = {"minute": 60, "hour": 24, "day_of_week": 7, "day_of_month": 31, "month_of_year": 12}
"""The number of values of each field, in the order of `crontab`'s arguments."""


def now_of(entry: Any) -> datetime:
    """Return the time of the entry's clock, in the zone in which Celery keeps the entry's last run."""
    now = entry.default_now()
    aware: datetime = maybe_make_aware(now, entry.app.timezone)
    return aware


def due_times(entry: Any) -> list[datetime]:
    """The entry's scheduled times since its last run, in UTC. If there are more than `TIMES_MAX`, or the
    schedule does not say, the last one is the current time."""
    local_now = now_of(entry)
    # With a fixed offset, sums and differences are exact even if daylight saving time begins or ends.
    now = local_now.astimezone(timezone(local_now.utcoffset() or timedelta()))
    schedule = copy.copy(entry.schedule)
    schedule.app = entry.app  # Celery's copies lose it, and with it the time zone
    frozen = now if entry.default_now().tzinfo else now.astimezone(UTC).replace(tzinfo=None)
    schedule.nowfun = lambda: frozen
    previous = entry.last_run_at
    times: list[datetime] = []
    with suppress(Exception):  # a program's own schedule may only say whether it is due now
        while len(times) < TIMES_MAX:
            due = (now + schedule.remaining_estimate(previous)).astimezone(UTC)
            if times and not times[-1] < due <= now:
                return times
            times.append(due)
            previous = due.astimezone(local_now.tzinfo)
    return [*times, now.astimezone(UTC)]


def crontab_of(entry: Any) -> Crontab | None:
    """Return the entry's crontab, or None for any other schedule. A subclass may have times of its own."""
    if type(entry.schedule) is not crontab:
        return None
    fields = []
    for name, size in _FIELD_SIZES.items():
        values = sorted(getattr(entry.schedule, name))
        fields.append("*" if len(values) == size else ",".join(map(str, values)))
    return Crontab(tuple(fields), _zone_name(_zone_of(entry)))


def due_times_after_change(
    entry: Any, previous: Crontab, current: Crontab, changed_at: datetime, now: datetime
) -> list[datetime]:
    """Like `due_times`, but without the times up to `changed_at` that the previous crontab lacks. If no
    time remains although both crontabs are overdue, all times count, so that a run is not lost."""
    last_run_at = maybe_make_aware(entry.last_run_at).astimezone(UTC)
    zone = _zone_of(entry)
    times: list[datetime] = []
    with suppress(ValueError, RuntimeError):  # Celery finds no time for a crontab such as February 30
        old = _schedule(previous, _named_zone(previous.zone) or zone, entry.app)
        new = _schedule(current, zone, entry.app)
        before = _shared_times(old, new, last_run_at, min(changed_at, now))
        after = _shared_times(new, new, max(changed_at, last_run_at), now)
        times = list(islice(chain(before, after), TIMES_MAX + 1))
        if not times and _are_both_overdue(old, new, last_run_at, now):
            times = list(islice(_shared_times(new, new, last_run_at, now), TIMES_MAX + 1))
    if len(times) > TIMES_MAX:
        times[-1] = now
    return times


def _are_both_overdue(old: Any, new: Any, last_run_at: datetime, now: datetime) -> bool:
    """The new crontab counts as overdue only if its time that is nearest to the missed one has passed."""
    missed = next(_shared_times(old, old, last_run_at, now), None)
    if missed is None:
        return False
    distance = _next_time(new, now) - missed
    return any(_shared_times(new, new, max(last_run_at, missed - distance), now))


def skip_repeated_hour(entry: Any) -> None:
    """Move a crontab's last run from within the repeated hour to its end. Celery would look for the next time
    in the first occurrence of that hour, and find the entry due again after every run."""
    if type(entry.schedule) is not crontab:
        return
    zone = _zone_of(entry)
    time = maybe_make_aware(entry.last_run_at).astimezone(UTC)
    while time.astimezone(zone).fold:
        entry.last_run_at = time.astimezone(zone)
        time += timedelta(minutes=1)


def _shared_times(one: Any, other: Any, start: datetime, end: datetime) -> Iterator[datetime]:
    """Yield the times after `start` and up to `end` that both crontabs have. All times are in UTC."""
    while start < end:
        earlier, later = sorted([_next_time(one, start), _next_time(other, start)])
        if later > end:
            return
        if start < earlier == later:
            yield later
            start = later
        else:  # in a repeated hour, Celery's next time may lie in the past
            start = max(later - timedelta(seconds=1), start + timedelta(minutes=1))


def _next_time(schedule: Any, after: datetime) -> datetime:
    local = after.astimezone(schedule.tz)
    schedule.nowfun = lambda: local
    start, delta, _now = schedule.remaining_delta(local)
    time: datetime = start + delta
    return time.astimezone(UTC)


def _schedule(stored: Crontab, zone: tzinfo, app: Any) -> Any:
    schedule = crontab(*stored.fields, app=app)
    schedule.tz = zone
    return schedule


def _zone_of(entry: Any) -> tzinfo:
    """Ask Celery in which zone it evaluates the entry's crontab. The answer depends on its version."""
    every_minute = crontab(app=entry.app)
    every_minute.tz = entry.schedule.tz
    zone: tzinfo = every_minute.remaining_delta(now_of(entry))[0].tzinfo
    return zone


def _zone_name(zone: tzinfo) -> str | None:
    """A fixed offset has no name, because it may come from the local zone and change with the season."""
    if zone is UTC:
        return "UTC"
    return getattr(zone, "key", None) or getattr(zone, "zone", None)  # zoneinfo or pytz


def _named_zone(name: str | None) -> tzinfo | None:
    if name is None:
        return None
    with suppress(ValueError, KeyError):  # this host may lack the zone
        return ZoneInfo(name)
    return None
