"""Formats sizes, timestamps and ages for the commands. Timestamps are Unix times in milliseconds."""

from __future__ import annotations

from datetime import UTC, datetime


def format_size(number: int) -> str:
    """Format a number of bytes, as in "2.4 KiB"."""
    if number < 1024:
        return f"{number} B"
    return f"{number / 1024:.1f} KiB" if number < 1024 * 1024 else f"{number / 1024 / 1024:.1f} MiB"


def local_datetime(milliseconds: int) -> datetime:
    """Convert a timestamp to the local time zone."""
    # On Windows, `astimezone` fails for a naive time on the first day of 1970.
    return datetime.fromtimestamp(milliseconds / 1000, UTC).astimezone()


def local_time(milliseconds: int) -> str:
    """Format a timestamp in the local time zone, as in "2025-12-20 11:00:00+01:00"."""
    return local_datetime(milliseconds).isoformat(" ", "seconds")


def utc_time(milliseconds: int) -> str:
    """Format a timestamp for JSON, as in "2025-12-20T10:00:00.000+00:00"."""
    return datetime.fromtimestamp(milliseconds / 1000, UTC).isoformat(timespec="milliseconds")


def format_age(milliseconds: int) -> str:
    """Format an age with at most two units: ``7s``, ``3m05s``, ``2h30m``, ``4d01h``. A negative age, which
    clock skew can cause, counts as 0."""
    seconds = max(0, milliseconds) // 1000
    if seconds < 60:
        return f"{seconds}s"
    if seconds < 3600:
        return f"{seconds // 60}m{seconds % 60:02}s"
    if seconds < 86400:
        return f"{seconds // 3600}h{seconds % 3600 // 60:02}m"
    return f"{seconds // 86400}d{seconds % 86400 // 3600:02}h"
