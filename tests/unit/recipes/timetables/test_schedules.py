"""The due times of each kind of schedule, across time zones and daylight saving changes."""

from __future__ import annotations

import sys
from datetime import UTC, datetime, time, timedelta
from zoneinfo import ZoneInfo

import cronsim
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from coord.recipes.timetables.schedules import Schedule, latest_due_times, parse_schedule, schedule_from
from tests.support.extent import extent

ZONES = [
    *("UTC", "Europe/Berlin", "America/New_York", "Asia/Kathmandu", "Pacific/Chatham"),
    "Australia/Lord_Howe",  # where the gap is half an hour long
    "America/Havana",  # where it begins at midnight
    "Africa/Casablanca",  # where clocks go back before Ramadan
]
DAY = 86400
A_LEAP_YEAR = 1704067200  # 2024
SPRING, AUTUMN = (datetime(2026, 3, 29), datetime(2026, 10, 25))  # in Berlin

moments = st.integers(A_LEAP_YEAR, A_LEAP_YEAR + 6 * 366 * DAY)
minutes = st.builds(time, st.integers(0, 23), st.integers(0, 59))
zones = st.sampled_from(ZONES)
crons = st.sampled_from(
    [
        "*/5 * * * *",
        "7 */5 * * *",
        "30 2 * * *",
        "0,30 1-3 * * *",
        "15 2 * * 0",
        "0 0 29 2 *",
        "1 * * * *",
        "10,40 30 2 * * *",
    ]
)
schedules = st.one_of(
    st.integers(1, 100 * DAY).map(lambda seconds: schedule_from(every=seconds)),
    st.builds(lambda at, zone: schedule_from(at=at, zone=zone), st.lists(minutes, min_size=1), zones),
    st.builds(lambda line, zone: schedule_from(cron=line, zone=zone), crons, zones),
)


def local(moment: int, zone: str = "Europe/Berlin") -> str:
    return datetime.fromtimestamp(moment, ZoneInfo(zone)).strftime("%m-%d %H:%M%z")


def days_around(schedule: Schedule, day: datetime) -> list[str]:
    """The due times of the day before, this day, and the day after, in Berlin."""
    begin = int(day.replace(tzinfo=ZoneInfo("Europe/Berlin")).timestamp()) - DAY
    found, due = [], schedule.after(begin)
    while due < begin + 3 * DAY:
        found.append(local(due))
        due = schedule.after(due)
    return found


@pytest.mark.slow
@settings(max_examples=extent(1000), deadline=None)
@given(schedules, moments, st.integers(0, 3 * DAY))
def test_due_times_do_not_depend_on_the_query_time(schedule: Schedule, moment: int, later: int) -> None:
    due = schedule.after(moment)
    assert moment < due
    assert schedule.has(due)
    assert schedule.after(min(moment + later, due - 1)) == due


@pytest.mark.slow
@settings(max_examples=extent(500), deadline=None)
@given(minutes, zones, moments)
def test_a_time_of_day_is_when_cron_does_it(at: time, zone: str, moment: int) -> None:
    """`cronsim` compares itself with Debian's cron."""
    line = f"{at.minute} {at.hour} * * *"
    debian = cronsim.CronSim(line, datetime.fromtimestamp(moment, ZoneInfo(zone)))
    expected = next(due.timestamp() for due in debian if due.timestamp() > moment)
    assert schedule_from(cron=line, zone=zone).after(moment) == expected
    mine = schedule_from(at=at, zone=zone)
    other = schedule_from(cron=f"0 {line}", zone=zone)
    for _ in range(3):
        assert mine.after(moment) == other.after(moment)
        moment = mine.after(moment)


@pytest.mark.sampled
@pytest.mark.parametrize("zone", ZONES)
@pytest.mark.parametrize("at", ["00:00", "00:30", "02:15", "02:59", "23:59"])
def test_each_day_has_it_once(zone: str, at: str) -> None:
    schedule, due, days = schedule_from(at=at, zone=zone), A_LEAP_YEAR, []
    while due < A_LEAP_YEAR + 3 * 366 * DAY:
        due = schedule.after(due)
        days.append(datetime.fromtimestamp(due, ZoneInfo(zone)).date().toordinal())
    assert days == list(range(days[0], days[0] + len(days)))


def test_daylight_saving_begins_and_ends() -> None:
    for schedule in (
        schedule_from(at="02:30", zone="Europe/Berlin"),
        schedule_from(cron="30 2 * * *", zone="Europe/Berlin"),
        schedule_from(cron="0 30 2 * * *", zone="Europe/Berlin"),
        schedule_from(cron="15 30 2 ? * MON-SUN", zone=ZoneInfo("Europe/Berlin")),
    ):
        assert days_around(schedule, SPRING) == ["03-28 02:30+0100", "03-29 03:00+0200", "03-30 02:30+0200"]
        assert days_around(schedule, AUTUMN) == ["10-24 02:30+0200", "10-25 02:30+0200", "10-26 02:30+0100"]


def test_hourly_schedules_follow_elapsed_time() -> None:
    for schedule in (schedule_from(cron="0 * * * *", zone="Europe/Berlin"), schedule_from(every=3600)):
        assert len(days_around(schedule, SPRING)) == len(days_around(schedule, AUTUMN)) == 71


def test_a_day_that_a_zone_has_left_out() -> None:
    """Samoa went from the 29th to the 31st of December 2011."""
    schedule = schedule_from(at="12:00", zone="Pacific/Apia")
    due, seen = int(datetime(2011, 12, 29, tzinfo=UTC).timestamp()), []
    for _ in range(4):
        due = schedule.after(due)
        seen.append(local(due, "Pacific/Apia"))
    assert seen == ["12-29 12:00-1000", "12-31 00:00+1400", "12-31 12:00+1400", "01-01 12:00+1400"]


def test_intervals_that_do_not_divide_a_day_are_as_long_at_midnight() -> None:
    schedule = schedule_from(every=7 * 3600)
    assert schedule.after(0) == 7 * 3600
    assert schedule.after(A_LEAP_YEAR) - A_LEAP_YEAR == 7 * 3600 - A_LEAP_YEAR % (7 * 3600)


@pytest.mark.slow
@settings(max_examples=extent(500), deadline=None)
@given(schedules, moments, st.integers(-10, 20000), st.integers(0, 5))
def test_the_latest_due_times_match_a_forward_enumeration(
    schedule: Schedule, after: int, span: int, count: int
) -> None:
    every, due = [], schedule.after(after)
    while due <= after + span:
        every.append(due)
        due = schedule.after(due)
    assert latest_due_times(schedule, after, after + span, count) == (every[-count:] if count else [])


def test_looking_back_a_year_takes_no_year() -> None:
    schedule = schedule_from(every=1)
    assert latest_due_times(schedule, 0, A_LEAP_YEAR, 2) == [A_LEAP_YEAR - 1, A_LEAP_YEAR]


@pytest.mark.slow
@settings(max_examples=extent(200), deadline=None)
@given(schedules, moments)
def test_a_schedule_is_made_again_from_its_text(schedule: Schedule, moment: int) -> None:
    again = parse_schedule(schedule.text)
    assert again is not None
    assert again.text == schedule.text
    assert again.after(moment) == schedule.after(moment)


@pytest.mark.parametrize(
    ("written", "text"),
    [
        ({"cron": "@hourly"}, "cron 0 * * * * UTC"),
        ({"cron": " @Daily "}, "cron 0 0 * * * UTC"),
        ({"cron": "@midnight"}, "cron 0 0 * * * UTC"),
        ({"cron": "@weekly"}, "cron 0 0 * * 0 UTC"),
        ({"cron": "@monthly"}, "cron 0 0 1 * * UTC"),
        ({"cron": "@yearly"}, "cron 0 0 1 1 * UTC"),
        ({"cron": "@annually"}, "cron 0 0 1 1 * UTC"),
        ({"cron": "0 9 1 * ?"}, "cron 0 9 1 * * UTC"),
        ({"cron": "0 0 9 ? * MON-SUN"}, "cron 0 0 9 * * MON-7 UTC"),
        ({"cron": "0 9 * * wed,sat-sun"}, "cron 0 9 * * wed,sat-7 UTC"),
        ({"cron": "0 9 * * SUN-SUN"}, "cron 0 9 * * SUN-SUN UTC"),
        ({"every": timedelta(minutes=5)}, "every 300"),
        ({"at": "02:30", "zone": ZoneInfo("Asia/Kathmandu")}, "at 02:30 Asia/Kathmandu"),
        ({"at": "02:30", "zone": UTC}, "at 02:30 UTC"),
    ],
)
def test_common_spellings_are_stored_in_the_released_form(written: dict[str, object], text: str) -> None:
    assert schedule_from(**written).text == text


@pytest.mark.parametrize("text", ["", "at dawn", "every 5m", "at 02:30 Atlantis", "cron 1 2 3 UTC", "every"])
def test_an_unknown_text_is_no_schedule(text: str) -> None:
    assert parse_schedule(text) is None


@pytest.mark.parametrize(
    ("given_", "message"),
    [
        ({}, "a job needs exactly one of every=, at= and cron=, got none"),
        ({"every": 3, "at": "1:00"}, "got every and at"),
        ({"every": 0.5}, "whole number of seconds, got 0.5"),
        ({"every": float("nan")}, "whole number of seconds, got nan"),
        ({"at": "25:00"}, "got '25:00'"),
        ({"at": time(2, 30, tzinfo=UTC)}, "pass the time zone as zone="),
        ({"at": []}, "at least one time of day"),
        ({"at": "02:30", "zone": "Atlantis"}, "unknown time zone 'Atlantis'"),
        ({"every": timedelta(milliseconds=1500)}, "whole number of seconds, got datetime.timedelta"),
        ({"cron": "@reboot"}, "@reboot is not supported: machines boot at different times"),
        ({"cron": "@fortnightly"}, "expected fields, or one of @hourly, @daily"),
        ({"cron": "? * * * *"}, "Bad minute"),
        ({"cron": "0 5 * * * Europe/Amsterdam"}, "pass it as zone='Europe/Amsterdam'"),
        ({"cron": "0 0 5 * * * UTC"}, "pass it as zone='UTC'"),
        ({"cron": "CRON_TZ=Asia/Tokyo 0 5 * * *"}, "pass it as zone='Asia/Tokyo'"),
        ({"cron": "0 5 * * MON/X"}, "Bad day-of-week$"),
        ({"cron": ""}, "Wrong number of fields"),
        ({"cron": "0 0 */31 * MON#5"}, "never matches"),
        ({"cron": "61 * * * *"}, "invalid cron expression '61 \\* \\* \\* \\*': Bad minute"),
    ],
)
def test_invalid_schedules_are_refused(given_: dict[str, object], message: str) -> None:
    with pytest.raises(ValueError, match=message):
        schedule_from(**given_)


def test_without_the_library_an_error_names_the_extra(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "cronsim", None)
    with pytest.raises(ModuleNotFoundError, match=r"cron expressions require cronsim: .*\[cron\]"):
        schedule_from(cron="* * * * *")
    assert parse_schedule("cron * * * * * UTC") is None
    assert schedule_from(every=5).after(0) == 5
