"""Converts the text and durations that public functions accept. Other values are left to their validation."""

from datetime import timedelta
from typing import TypeAlias, TypeVar

T = TypeVar("T")

Duration: TypeAlias = float | timedelta
"""A number of seconds, or a `timedelta`."""


def seconds_of(duration: T | timedelta) -> T | float:
    return duration.total_seconds() if isinstance(duration, timedelta) else duration


def checked_seconds(timeout: T | timedelta, name: str = "timeout") -> T | float:
    """Like `seconds_of`, but raise TypeError for a string. `name` is the name of the argument."""
    if isinstance(timeout, str):
        raise TypeError(
            f"{name} must be a number of seconds or a timedelta, got the string {timeout!r}: "
            "pass a number, such as 10"
        )
    return seconds_of(timeout)


def bytes_of(data: T | str) -> T | bytes:
    return data.encode() if isinstance(data, str) else data
