"""`LogThrottle` decides which repeated messages are logged."""

from coord.replica.log_throttle import NEVER, LogThrottle


def test_a_message_is_repeated_after_the_interval_with_the_number_of_suppressed_ones() -> None:
    throttle = LogThrottle(100)
    results = [throttle.admit("host", now_ms) for now_ms in (0, 1, 99, 100, 200)]
    assert results == [{}, None, None, {"more_attempts": 2}, {}]


def test_each_change_of_the_text_is_logged_at_once() -> None:
    throttle = LogThrottle(NEVER)
    assert [throttle.is_due(text) for text in "aabba"] == [True, False, True, False, True]


def test_only_a_forgotten_kind_is_logged_again() -> None:
    throttle = LogThrottle()
    assert [throttle.is_due(kind=kind) for kind in (1, 2)] == [True, True]
    throttle.retain({1})
    assert [throttle.is_due(kind=kind) for kind in (1, 2)] == [False, True]
