"""The stored format of `Once`: each turn has its own record, which is kept long enough."""

from __future__ import annotations

import json
from datetime import UTC, date, datetime
from enum import StrEnum

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from coord.internal.api.values import SECONDS_MAX
from coord.recipes.once.layout import (
    HOUR_MS,
    SUMMARY_NAME_BYTES_MAX,
    SUMMARY_NAMES_MAX,
    JobSummary,
    RequestTime,
    bucket_for,
    decode_record,
    encode_record,
    is_bucket_expired,
    record_path,
    turn_name,
)
from coord.wire.paths import is_valid

PATH = "/jobs/report"
DAY = 86400.0
NOW = int(datetime(2026, 12, 21, 12, tzinfo=UTC).timestamp()) * 1000

any_text = st.text(st.characters(), max_size=20)  # half surrogate pairs, too
times = st.integers(0, 2**42)
lengths = st.floats(0.001, SECONDS_MAX)


class Report(StrEnum):
    DAILY = "day"


def test_strings_integers_and_dates_are_turn_names() -> None:
    for turn, name in (("a/b", "a/b"), ("", ""), (4711, "4711"), (date(2026, 12, 21), "2026-12-21")):
        assert turn_name(turn, PATH) == name
    assert turn_name(Report.DAILY, PATH) == "day"
    for turn in (True, 1.5, b"monday", datetime(2026, 12, 21, tzinfo=UTC), object(), ("a", 1)):
        with pytest.raises(TypeError, match=f"a turn's name must be .*job {PATH}"):
            turn_name(turn, PATH)


# -- where a record is ----------------------------------------------------------------------------------


@pytest.mark.slow
@given(st.lists(any_text, min_size=2, max_size=2, unique=True))
@example(["", "%"])
@example([".", "%2E"])
@example(["a/b", "a%2Fb"])
@example(["é", "e\u0301"])
@example(["\udce9", "é"])
@example(["x" * 5000, "x" * 5001])
@example(["", "#e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"])
def test_two_names_never_share_a_record(names: list[str]) -> None:
    one, other = map(record_path, names)
    assert one != other
    assert is_valid(f"/{one}")
    assert one.count("/") == 1
    assert len(one) < 200


def test_people_can_read_the_path_of_a_record() -> None:
    assert record_path("2026-12-19") == "ce/2026-12-19"


@given(times, lengths)
@example(2**62, 1.0)
@example(-(2**62), 1.0)
def test_a_bucket_is_kept_as_long_as_its_records_and_not_much_longer(now_ms: int, remember: float) -> None:
    bucket = bucket_for(now_ms, remember)
    assert is_valid(f"/{bucket}")
    if now_ms in range(2**43):
        end = now_ms + int(remember * 1000)
        assert not is_bucket_expired(bucket, end - 1)
        assert is_bucket_expired(bucket, end + int(remember * 250) + HOUR_MS)


@pytest.mark.slow
@given(times, lengths)
def test_there_are_few_buckets_at_a_time(now_ms: int, remember: float) -> None:
    """A record may be written at any time since the oldest that is kept."""
    steps = [now_ms + int(remember * 1000) * part // 100 for part in range(101)]
    buckets = {bucket_for(then, remember) for then in steps}
    assert len(buckets) <= 10
    assert {is_bucket_expired(bucket, steps[-1]) for bucket in buckets} <= {True, False}


def test_buckets_of_later_versions_are_left_alone() -> None:
    for bucket in ("history", "2026-12", "", "2026-12-19", "2026-12-19T08:30Z", "2026-13-19T08Z"):
        assert not is_bucket_expired(bucket, 2**60)


# -- what records say -----------------------------------------------------------------------------------


@given(any_text)
@example("x" * 5000)
def test_a_record_keeps_what_a_later_version_has_written(name: str) -> None:
    before = decode_record(b'{"outcome": "failed", "by": "host7"}', PATH)
    fields = decode_record(encode_record(name, before), PATH)
    assert fields == {"name": name[:1000], "outcome": "done", "by": "host7"}


@given(st.lists(any_text, max_size=5), times, times, times)
def test_the_summary_round_trips(names: list[str], server_ms: int, own_ms: int, epoch: int) -> None:
    newest, asked = JobSummary(), RequestTime(server_ms, own_ms, epoch)
    for name in names:
        newest = newest.with_turn(name, asked)
    assert JobSummary.decode(newest.encode(), PATH) == newest


def test_the_summary_is_compatible_with_the_first_release() -> None:
    newest = JobSummary()
    for number in range(SUMMARY_NAMES_MAX + 5):
        newest = newest.with_turn(str(number), RequestTime(number))
    for odd in ("x" * SUMMARY_NAME_BYTES_MAX, "half a pair: \ud83d"):
        newest = newest.with_turn(odd, RequestTime(7))
    record = json.loads(newest.encode())
    assert record["done"] == [str(number) for number in range(5, SUMMARY_NAMES_MAX + 5)]
    assert record["asked_ms"] == 7
    largest = JobSummary(tuple(f"{number:03}" + "\0" * 800 for number in range(SUMMARY_NAMES_MAX)))
    assert len(largest.with_turn("ä", RequestTime(7)).encode()) < 2**20 - 2**16


def test_the_first_release_has_made_no_records() -> None:
    assert not JobSummary.decode(b'{"done": ["monday", 4711, [1]], "asked_ms": 5}', PATH).recorded
    assert JobSummary.decode(b'{"done": [], "asked_ms": 5}', PATH) == JobSummary((), RequestTime(5))
    assert JobSummary.decode(b'{"done": ["monday", 4711, [1]], "asked_ms": 5}', PATH).names[1:] == (
        "4711",
        "[1]",
    )


@given(st.binary())
@example(b"[" * 100_000)
@example(b'{"done": [' + b"[" * 900 + b"]" * 900 + b'], "asked_ms": 1}')
@example(b'{"done": ["monday"], "asked_ms": ' + b"9" * 5000 + b"}")
@example(b'{"done": "monday", "asked_ms": 1}')
@example(b'{"outcome": 1}')
@example(b"null")
def test_any_data_are_a_record_or_an_error_that_names_the_znode(data: bytes) -> None:
    for decode in (JobSummary.decode, decode_record):
        said = ""
        try:
            decode(data, PATH)
        except ValueError as error:
            said = str(error)
        assert not said or said.startswith(f"{PATH} does not contain a ")


# -- turns without a name -------------------------------------------------------------------------------


def test_turns_without_a_name_are_told_apart_by_time() -> None:
    last = RequestTime(NOW, NOW, 1)
    hour = 3600 * 1000
    for server, own, epoch, is_same in (
        (+1000, +1000, 1, True),  # another worker, a second later
        (+1000, -99 * hour, 1, True),  # whose own clock is wrong
        (+hour, +hour, 1, False),  # the next hour
        (-24 * hour, 0, 1, False),  # the server's clock was a day fast
        (+hour // 2, +hour, 2, False),  # that of the last leader was half an hour fast
        (+1000, +1000, 2, True),  # another leader with the right time
    ):
        asked = RequestTime(NOW + server, NOW + own, epoch)
        assert asked.is_close_to(last, within=3500) is is_same
    assert RequestTime(NOW + 1000, NOW + hour, 2).is_close_to(
        RequestTime(NOW), within=3500
    )  # written by the first release
