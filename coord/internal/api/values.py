"""Checks and converts the arguments of public functions, once, where they enter.

A value is converted if its meaning is plain, and otherwise raises an error that names the argument. Ranges
are left to the callers.
"""

from contextlib import suppress
from datetime import timedelta
from typing import Any, Final, TypeAlias, TypeVar

T = TypeVar("T")

Duration: TypeAlias = float | timedelta
"""A number of seconds, or a `timedelta`."""

SECONDS_MAX: Final = 100 * 365 * 24 * 3600
"""The longest duration that a recipe adds to a date."""

TRUE_WORDS: Final = ("1", "true", "t", "yes", "y", "on")
FALSE_WORDS: Final = ("", "0", "false", "f", "no", "n", "off")


# -- numbers --------------------------------------------------------------------------------------------


def _is_number(value: object) -> bool:
    return hasattr(value, "__float__") and not isinstance(value, str)


def seconds_of(duration: T | timedelta) -> T | float:
    """Convert a `timedelta`. The caller checks any other value."""
    return duration.total_seconds() if isinstance(duration, timedelta) else duration


def checked_seconds(duration: Duration, name: str = "timeout") -> float:
    """Convert the argument `name` to seconds. Raises TypeError unless it is a number or a `timedelta`."""
    if isinstance(duration, (int, float)):
        return duration
    if isinstance(duration, timedelta):
        return duration.total_seconds()
    if _is_number(duration):
        return float(duration)  # a Decimal passes every comparison, but cannot be added to a float
    given = f"the string {duration!r}" if isinstance(duration, str) else repr(duration)
    raise TypeError(
        f"{name} must be a number of seconds or a timedelta, got {given}: pass a number, such as 10"
    )


def optional_seconds(duration: Duration | None, name: str = "timeout") -> float | None:
    """Like `checked_seconds`, but pass None through."""
    return None if duration is None else checked_seconds(duration, name)


def seconds_of_text(duration: Duration, name: str) -> float:
    """Like `checked_seconds`, but also accept the text of a number."""
    with suppress(ValueError):
        duration = float(duration) if isinstance(duration, str | bytes) else duration
    return checked_seconds(duration, name)


def check_number(count: object, name: str) -> None:
    """Raise TypeError unless the argument `name` is a number. It may be a float, such as `math.inf`."""
    if not _is_number(count):
        raise TypeError(_not_an_integer(count, name))


def check_integer(count: object, name: str, error: type[Exception] = TypeError) -> None:
    """Like `check_number`, but also raise `error` for a float."""
    if not hasattr(count, "__index__"):
        check_number(count, name)
        raise error(_not_an_integer(count, name))


def _not_an_integer(count: object, name: str) -> str:
    return f"{name} must be an integer, got {count!r}: pass an int, such as 3"


def integer_of(number: Any, name: str) -> int:
    """Convert an integer that is compared with others, and may be given as text or as another kind of
    number. Raises TypeError for any other value."""
    with suppress(TypeError, ValueError, OverflowError):
        if isinstance(number, str | bytes) or number == int(number):
            return int(number)
    raise TypeError(_not_an_integer(number, name))


# -- flags and data -------------------------------------------------------------------------------------


def check_flag(flag: object, name: str) -> None:
    """Raise TypeError if the argument `name` is text such as "false", which would count as True."""
    if isinstance(flag, str) and flag != "" and flag.strip().lower() not in TRUE_WORDS:
        raise TypeError(f"{name} must be True or False, got the string {flag!r}: convert it to a bool")


def check_wait(wait: object, name: str = "wait") -> None:
    """Like `check_flag`, and also refuse a duration, which would make the call wait without a limit."""
    if isinstance(wait, bool):
        return
    check_flag(wait, name)
    if _is_number(seconds_of(wait)) and wait and wait != 1:
        raise TypeError(f"{name} must be True or False, got {wait!r}: pass a time limit as `timeout`")


def flag_of(flag: object, name: str) -> bool:
    """Convert a flag that does harm if it is true by mistake. Text such as "false" becomes False."""
    if isinstance(flag, str) and flag.strip().lower() in FALSE_WORDS:
        return False
    check_flag(flag, name)
    return bool(flag)


def bytes_of(data: T | str) -> T | bytes:
    """Encode text, and copy a buffer, which the caller could change. The caller checks other values."""
    if isinstance(data, str):
        return data.encode()
    return bytes(data) if isinstance(data, bytearray | memoryview) else data
