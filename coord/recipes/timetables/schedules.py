"""The schedules of `Timetable` jobs: intervals, times of day and cron expressions. Sans-I/O.

A scheduled time (`due`) is a Unix time in whole seconds, so that all workers agree on it.

- If daylight saving time skips a time of day, it is due at the end of the gap. If the time occurs twice, it
  is due the first time. Debian's cron does the same.
- Intervals, and cron expressions with ``*`` for the minute or the hour, follow elapsed time.
- Each schedule has a `text`, from which `parse_schedule` recreates it.
"""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime, time, timedelta, tzinfo
from functools import lru_cache, partial
from typing import Final
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from coord.errors import how_to_install
from coord.internal.api.values import Duration, seconds_of

NEVER: Final = int(datetime(9999, 1, 1, tzinfo=UTC).timestamp())
"""The scheduled time that a schedule returns when it has no more."""

_FIRST_SPAN: Final = 64
_MINUTE: Final = timedelta(minutes=1)
_MACROS: Final = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}


class Schedule(ABC):
    text: str
    """The complete definition in one line. Equal schedules have the same text."""
    zone: tzinfo = UTC
    """The time zone in which scheduled times are shown."""

    @abstractmethod
    def after(self, moment: int) -> int:
        """The first scheduled time after `moment`."""

    def has(self, moment: int) -> bool:
        return self.after(moment - 1) == moment

    def __repr__(self) -> str:
        return f"<{self.text}>"


class Interval(Schedule):
    """A fixed interval, counted from the Unix epoch."""

    def __init__(self, seconds: int) -> None:
        self._seconds = seconds
        self.text = f"every {seconds}"

    def after(self, moment: int) -> int:
        return (moment // self._seconds + 1) * self._seconds


class TimesOfDay(Schedule):
    def __init__(self, times: Sequence[time], zone: ZoneInfo) -> None:
        self._times = sorted(set(times))
        self.zone = zone
        shown = (
            time_of_day.isoformat("seconds" if time_of_day.second else "minutes")
            for time_of_day in self._times
        )
        self.text = f"at {','.join(shown)} {zone}"

    def after(self, moment: int) -> int:
        day = datetime.fromtimestamp(moment, self.zone).date() - timedelta(days=1)
        while True:
            moments = (_timestamp(datetime.combine(day, at), self.zone) for at in self._times)
            if later := [due for due in moments if due > moment]:
                return min(later)
            day += timedelta(days=1)


def _timestamp(local: datetime, zone: tzinfo) -> int:
    """Convert a local time: to the end of the gap if it does not exist, and to its first occurrence if it
    is ambiguous."""
    while local.replace(tzinfo=zone).astimezone(UTC).astimezone(zone).replace(tzinfo=None) != local:
        local = local.replace(second=0) + _MINUTE
    return int(local.replace(tzinfo=zone, fold=0).timestamp())


class CronExpression(Schedule):
    def __init__(self, line: str, zone: ZoneInfo) -> None:
        """Raises ValueError for an invalid expression, and ModuleNotFoundError without `cronsim`."""
        try:
            import cronsim
        except ModuleNotFoundError as error:
            why = f"cron expressions require cronsim: {how_to_install('cron')}"
            raise ModuleNotFoundError(why, name=error.name) from None
        fields = cron_fields(line)
        self._matches = partial(cronsim.CronSim, " ".join(fields))
        self._is_fixed_time = not any(field.startswith("*") for field in fields[-5:-3])
        self.zone = zone
        self.text = f"cron {' '.join(fields)} {zone}"
        try:
            is_due = self.after(0) != NEVER
        except cronsim.CronSimError as error:
            raise ValueError(f"invalid cron expression {line!r}: {error}{_zone_hint(fields)}") from None
        if not is_due:
            raise ValueError(f"the cron expression {line!r} never matches")

    def after(self, moment: int) -> int:
        # cronsim applies Debian's daylight saving rules to five fields only, so they are applied here.
        start = datetime.fromtimestamp(moment, self.zone)
        for due in self._matches(start.replace(tzinfo=None) if self._is_fixed_time else start):
            if (seconds := int(due.timestamp()) if due.tzinfo else _timestamp(due, self.zone)) > moment:
                return seconds
        return NEVER


def _zone_hint(fields: Sequence[str]) -> str:
    """Return advice if one of the fields of an invalid cron expression names a time zone, or else ""."""
    for field in fields:
        if match := re.fullmatch(r"(?:(?:CRON_)?TZ=)?([A-Za-z][\w+/-]{1,63})", field):
            with suppress(ValueError):
                zone = _zone(match[1])
                return f". Remove the time zone, and pass it as zone={zone.key!r} (in a command, as --zone)"
    return ""


def cron_fields(line: str) -> list[str]:
    """Split a cron expression into fields that cronsim, and therefore every released version, can parse."""
    line = line.strip()
    if line.lower() == "@reboot":
        raise ValueError("@reboot is not supported: machines boot at different times, so no run is shared")
    if line.startswith("@") and line.lower() not in _MACROS:
        raise ValueError(f"invalid cron expression {line!r}: expected fields, or one of {', '.join(_MACROS)}")
    fields = _MACROS.get(line.lower(), line).split()
    if len(fields) >= 5:
        fields[-3], fields[-1] = ("*" if day == "?" else day for day in (fields[-3], fields[-1]))
        fields[-1] = re.sub(r"(?i)\b(MON|TUE|WED|THU|FRI|SAT|[1-6])-(SUN|0)\b", r"\1-7", fields[-1])
    return fields


# -- parsing --------------------------------------------------------------------------------------------


def schedule_from(
    *,
    every: Duration | None = None,
    at: str | time | Sequence[str | time] | None = None,
    cron: str | None = None,
    zone: str | tzinfo = "UTC",
) -> Schedule:
    """The schedule with exactly one of `every` (seconds), `at` and `cron`. Raises ValueError."""
    given = [name for name, value in (("every", every), ("at", at), ("cron", cron)) if value is not None]
    if len(given) != 1:
        raise ValueError(
            f"a job needs exactly one of every=, at= and cron=, got {' and '.join(given) or 'none'}"
        )
    if every is not None:
        seconds = seconds_of(every)
        if not isinstance(seconds, (int, float)) or not (1 <= seconds < NEVER and seconds == int(seconds)):
            raise ValueError(f"every= must be a positive whole number of seconds, got {every!r}")
        return Interval(int(seconds))
    if cron is not None:
        return CronExpression(cron, _zone(zone))
    times = [at] if isinstance(at, (str, time)) else at or ()
    if not times:
        raise ValueError("at= must contain at least one time of day")
    return TimesOfDay([_time(time_of_day) for time_of_day in times], _zone(zone))


def _zone(zone: str | tzinfo) -> ZoneInfo:
    name = str(zone)  # other workers know the zone only by its name
    try:
        return ZoneInfo(name)
    except (ZoneInfoNotFoundError, ValueError, OSError):
        hint = "(if the system has no time zone database, run pip install tzdata)"
        raise ValueError(f"unknown time zone {name!r} {hint}") from None


def _time(at: str | time) -> time:
    if isinstance(at, str) and re.fullmatch(r"\d?\d:\d\d(:\d\d)?", at):
        try:
            return time.fromisoformat(at if at[2] == ":" else f"0{at}")
        except ValueError:
            pass
    elif isinstance(at, time) and at.tzinfo is None and not at.microsecond:
        return at.replace(fold=0)
    raise ValueError(f"at= must be a time of day such as '02:30', got {at!r}; pass the time zone as zone=")


def parse_schedule(text: str) -> Schedule | None:
    """Recreate a schedule from its `text`. Returns None if this version or installation cannot parse it."""
    kind, _, rest = text.partition(" ")
    what, _, zone = rest.rpartition(" ")
    try:
        match kind:
            case "every":
                return schedule_from(every=int(rest))
            case "at":
                return schedule_from(at=what.split(","), zone=zone)
            case "cron":
                return schedule_from(cron=what, zone=zone)
    except (ValueError, ModuleNotFoundError):
        pass
    return None


# -- past scheduled times -------------------------------------------------------------------------------


def latest_due_times(schedule: Schedule, after: int, until: int, count: int) -> list[int]:
    """Return the latest `count` scheduled times in the interval (`after`, `until`], in order.

    The search goes backward in growing spans, so a long time without runs does not slow it down.
    """
    span = _FIRST_SPAN
    while count > 0 and after < until:
        begin = max(after, until - span)
        due_times: list[int] = []
        due = schedule.after(begin)
        while due <= until:
            due_times.append(due)
            due = schedule.after(due)
        if len(due_times) >= count or begin == after:
            return due_times[-count:]
        span *= 4
    return []


known_schedule: Final = lru_cache(maxsize=100)(parse_schedule)
"""Like `parse_schedule`, for the few texts that a worker sees again and again."""
