"""When a job is due: at intervals, at times of day, or by a cron line.

Only computes. A due time is a whole number of seconds since 1970, so all workers mean the same moment.
Sans-I/O.

- A time of day that daylight saving leaves out is due when the gap ends. One that comes twice is due the
  first time. That is what Debian's cron does, and `cronsim` does it for cron lines.
- Cron lines with a ``*`` for the minute or the hour, and intervals, follow the time that passes.
- Each schedule has a `text`, from which `schedule_of` makes it again.

Synopsis::

    schedule = schedule_from(at="02:30", zone="Europe/Berlin")
    schedule.after(now)  # the first due time after `now`
    newest(schedule, yesterday, now, 3)  # the last three in between
"""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from collections.abc import Sequence
from datetime import UTC, date, datetime, time, timedelta, tzinfo
from functools import cached_property
from types import ModuleType
from typing import Final
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from coord.errors import how_to_install

NEVER: Final = int(datetime(9999, 1, 1, tzinfo=UTC).timestamp())
"""the due time of a schedule that has no more"""

_FIRST_SPAN: Final = 64
_MINUTE: Final = timedelta(minutes=1)


class Schedule(ABC):
    text: str
    """all that there is to know about it, in one line; equal schedules have the same"""
    zone: tzinfo = UTC
    """in which people read its due times"""

    @abstractmethod
    def after(self, moment: int) -> int:
        """The first due time after `moment`."""

    def has(self, moment: int) -> bool:
        """Whether `moment` is a due time."""
        return self.after(moment - 1) == moment

    def __repr__(self) -> str:
        return f"<{self.text}>"


class Interval(Schedule):
    """Every so many seconds, counted from the midnight (UTC) at which 1970 began."""

    def __init__(self, seconds: int) -> None:
        self._seconds = seconds
        self.text = f"every {seconds}"

    def after(self, moment: int) -> int:
        return (moment // self._seconds + 1) * self._seconds


class TimesOfDay(Schedule):
    def __init__(self, times: Sequence[time], zone: ZoneInfo) -> None:
        self._times = sorted(set(times))
        self.zone = zone
        shown = (one.isoformat("seconds" if one.second else "minutes") for one in self._times)
        self.text = f"at {','.join(shown)} {zone}"

    def after(self, moment: int) -> int:
        day = datetime.fromtimestamp(moment, self.zone).date() - timedelta(days=1)
        while True:
            found = [due for one in self._times if (due := self._moment(day, one)) > moment]
            if found:
                return min(found)
            day += timedelta(days=1)

    def _moment(self, day: date, at: time) -> int:
        local = datetime.combine(day, at)
        while not _exists(local, self.zone):
            local = local.replace(second=0) + _MINUTE
        return int(local.replace(tzinfo=self.zone).timestamp())


def _exists(local: datetime, zone: tzinfo) -> bool:
    """Whether clocks in this zone ever show this time."""
    aware = local.replace(tzinfo=zone)
    return aware.astimezone(UTC).astimezone(zone).replace(tzinfo=None) == local


class CronLine(Schedule):
    def __init__(self, line: str, zone: ZoneInfo) -> None:
        """Raises ValueError for a line that cron would refuse, and ModuleNotFoundError without `cronsim`."""
        self._line = " ".join(line.split())
        self.zone = zone
        self.text = f"cron {self._line} {zone}"
        try:
            is_due = self.after(0) != NEVER
        except self._cronsim.CronSimError as error:
            raise ValueError(f"invalid cron expression {line!r}: {error}") from None
        if not is_due:
            raise ValueError(f"the cron expression {line!r} never matches")

    @cached_property
    def _cronsim(self) -> ModuleType:
        try:
            import cronsim
        except ModuleNotFoundError as error:
            why = f"cron expressions require cronsim: {how_to_install('cron')}"
            raise ModuleNotFoundError(why, name=error.name) from None
        return cronsim

    def after(self, moment: int) -> int:
        # In the hour that comes twice, it also names times of the first pass.
        for due in self._cronsim.CronSim(self._line, datetime.fromtimestamp(moment, self.zone)):
            if (seconds := int(due.timestamp())) > moment:
                return seconds
        return NEVER


# -- what people write ----------------------------------------------------------------------------------


def schedule_from(
    *,
    every: float | None = None,
    at: str | time | Sequence[str | time] | None = None,
    cron: str | None = None,
    zone: str = "UTC",
) -> Schedule:
    """The schedule with exactly one of `every` (seconds), `at` and `cron`. Raises ValueError."""
    given = [name for name, value in (("every", every), ("at", at), ("cron", cron)) if value is not None]
    if len(given) != 1:
        raise ValueError(
            f"a job needs exactly one of every=, at= and cron=, got {' and '.join(given) or 'none'}"
        )
    if every is not None:
        if not isinstance(every, (int, float)) or not (1 <= every < NEVER and every == int(every)):
            raise ValueError(f"every= must be a positive whole number of seconds, got {every!r}")
        return Interval(int(every))
    if cron is not None:
        return CronLine(cron, _zone(zone))
    times = [at] if isinstance(at, (str, time)) else at or ()
    if not times:
        raise ValueError("at= must contain at least one time of day")
    return TimesOfDay([_time(one) for one in times], _zone(zone))


def _zone(name: str) -> ZoneInfo:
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


def schedule_of(text: str) -> Schedule | None:
    """The schedule with this `text`; None if this version does not know such a one, or lacks what it
    needs."""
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


# -- looking back ---------------------------------------------------------------------------------------


def newest(schedule: Schedule, after: int, until: int, count: int) -> list[int]:
    """The newest due times after `after` and up to `until`, `count` at most, in order.

    Takes about as long whether the job was last done a minute or a year ago.
    """
    span = _FIRST_SPAN
    while count > 0 and after < until:
        begin = max(after, until - span)
        found: list[int] = []
        due = schedule.after(begin)
        while due <= until:
            found.append(due)
            due = schedule.after(due)
        if len(found) >= count or begin == after:
            return found[-count:]
        span *= 4
    return []
