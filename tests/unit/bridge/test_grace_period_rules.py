"""The state machine behind the table of requests to stop in docs/howto/shutdown.md."""

from __future__ import annotations

from math import inf

import pytest

from coord.bridge.grace_period import CutWork, GracePeriod, Seen

INPUTS = {
    "request": lambda period, now: period.note_request(now),
    "signal": lambda period, now: period.note_signal(now, in_item=False),
    "signal in item": lambda period, now: period.note_signal(now, in_item=True),
    "call": lambda period, now: period.note_call(now),
    "second signal": lambda period, now: period.note_end_of_grace(),
    "loss": lambda period, now: period.note_loss(),
    "attempt": lambda period, now: period.note_attempt_to_cancel(),
    "cancellation": lambda period, now: period.note_cancellation(),
    "seen": lambda period, now: period.note_seen(Seen.STOPPING, in_own_thread=True),
    "seen elsewhere": lambda period, now: period.note_seen(Seen.LOST, in_own_thread=False),
}


def cancel_time(period, events):
    """Apply events such as "call@2", and return the output after the last one."""
    for event in events.split(", "):
        name, _, time = event.partition("@")
        INPUTS[name](period, float(time))
        result = period.cancel_time(float(time))
    return result


@pytest.mark.parametrize(
    ("events", "expected"),
    [
        ("call@0", inf),
        ("call@0, request@1", 9),
        ("call@0, request@1, request@5", 9),
        ("request@1, call@20", 28),
        ("request@1, call@20, call@25", 28),
        ("request@1, call@20, call@30", 30),
        ("call@0, signal@1, request@1", 1.5),
        ("call@0, request@1, signal@2", 2.5),
        ("call@0, request@1, signal@8.75", 9),
        ("call@0, signal in item@1, request@1", 9),
        ("signal@1, request@1, call@2", 10),
        ("request@1, call@2, signal@3", 10),
        ("signal@1, request@1, call@2, second signal@3", 3),
        ("call@0, loss@1, request@1", 1),
        ("request@1, call@2, loss@3", 3),
        ("request@1, seen@2, call@3", inf),
        ("request@1, seen@2, loss@3, call@4", inf),
        ("request@1, call@2, cancellation@10, call@11", inf),
        ("loss@1, request@1, seen elsewhere@2, call@5", 12),
        ("request@1, seen elsewhere@2, call@5", 13),
    ],
)
def test_a_function_with_a_period_of_eight_seconds(events, expected):
    assert cancel_time(GracePeriod(8), events) == expected


@pytest.mark.parametrize(("seconds", "expected"), [(None, 4), (0, 1), (inf, inf)])
def test_the_length_of_the_period(seconds, expected):
    assert cancel_time(GracePeriod(seconds), "call@0, request@1") == expected


def test_a_signal_does_not_lengthen_a_short_period():
    assert cancel_time(GracePeriod(0.25), "call@0, signal@1, request@1") == 1.25


@pytest.mark.parametrize(
    ("events", "expected"),
    [("call@0, request@1", 4), ("request@1, call@2, call@20", 23), ("request@1, call@2, loss@3", 3)],
)
def test_each_call_of_a_scheduled_job_has_its_own_time(events, expected):
    assert cancel_time(GracePeriod(None, has_grace=False, is_job=True), events) == expected


@pytest.mark.parametrize("in_own_thread", [True, False])
@pytest.mark.parametrize("seen", Seen)
def test_what_the_function_has_seen(seen, in_own_thread):
    period = GracePeriod(None)
    period.note_seen(seen, in_own_thread=in_own_thread)
    assert period.is_notified == in_own_thread
    assert period.may_take == (in_own_thread and seen is Seen.LOST)
    assert period.may_be_incomplete == (seen is not Seen.EVEN_IF_ENDING)


@pytest.mark.parametrize(
    ("events", "is_over", "at_once", "even_if_ending"),
    [
        ("request@1, call@2, call@9", False, False, False),
        ("request@1, call@2, call@10", True, False, False),
        ("request@1, call@2, loss@3", True, True, True),
        ("request@1, call@2, second signal@3", True, True, True),
        ("loss@1, request@1, seen elsewhere@2, call@5", False, False, True),
    ],
)
def test_how_the_pending_call_is_cancelled(events, is_over, at_once, even_if_ending):
    period = GracePeriod(8)
    cancel_time(period, events)
    now = float(events.rpartition("@")[2])
    assert period.is_over(now) == is_over
    assert period.must_cancel_at_once(now) == at_once
    assert period.must_cancel(ends_by_itself=True) == even_if_ending
    assert period.must_cancel(ends_by_itself=False)


@pytest.mark.parametrize(
    ("events", "expected"),
    [
        ("call@0, request@1", None),
        ("call@0, request@1, attempt@9", CutWork(8, after_signal=False)),
        ("call@0, signal@1, request@1, attempt@1.5", CutWork(0.5, after_signal=True)),
        ("call@0, request@1, loss@2, attempt@2", None),
    ],
)
def test_only_the_end_of_a_period_counts_as_cut_work(events, expected):
    period = GracePeriod(8)
    cancel_time(period, events)
    assert period.cut_work() == expected
