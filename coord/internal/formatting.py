"""Formats sizes and timestamps for the output of commands. Timestamps are Unix times in milliseconds."""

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
