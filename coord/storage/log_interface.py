"""The interface of a log, and the order of zxids, which every log checks.

A log is a sequence of records. A record is an opaque payload with a range of zxids, `first` to `last`. There
are no gaps between records (see `follows`).
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple, Protocol

from coord.limits import RECORD_BYTES_MAX


class Segment(NamedTuple):
    """One file of a log, with records from `first_zxid` to `last_zxid`."""

    path: Path
    first_zxid: int
    last_zxid: int


def follows(previous_zxid: int, first_zxid: int) -> bool:
    """Whether nothing is missing between the two: the counter grows by one, or a later epoch begins."""
    if first_zxid >> 32 == previous_zxid >> 32:
        return first_zxid == previous_zxid + 1
    return first_zxid > previous_zxid and first_zxid & 0xFFFFFFFF == 1


def check_record(previous_zxid: int, first_zxid: int, last_zxid: int, payload: bytes) -> None:
    """Raise `ValueError` for a record that cannot come after `previous_zxid`. That is a bug in the caller."""
    if not follows(previous_zxid, first_zxid):
        raise ValueError(f"zxid {first_zxid:#x} does not follow {previous_zxid:#x}")
    if not first_zxid <= last_zxid or first_zxid >> 32 != last_zxid >> 32:
        raise ValueError(f"a record cannot span the zxids {first_zxid:#x} to {last_zxid:#x}")
    if not 0 < len(payload) <= RECORD_BYTES_MAX:
        raise ValueError(f"a record must have 1 to {RECORD_BYTES_MAX} bytes, got {len(payload)}")


class Journal(Protocol):
    """The interface of `log.Log` and `memory_log.MemoryLog`. Calls must not overlap, also across threads."""

    last_zxid: int
    """the last zxid of the newest record, or where the log begins if it has none"""
    dropped: str | None
    """a description of what recovery cut off (never anything that was durable), or None"""

    def records(self, after_zxid: int) -> Iterator[tuple[int, int, bytes]]:
        """(first, last, payload) of the durable records that end after `after_zxid`, oldest first.

        Raises `StorageDamaged` if the log has later records but not all that follow `after_zxid`.
        """

    def append(self, first_zxid: int, last_zxid: int, payload: bytes) -> None:
        """Add a record, without I/O. Raises `ValueError` if it does not follow the last one."""

    def sync(self) -> None:
        """Make everything appended durable."""

    def roll(self) -> None:
        """Sync and end the segment. The next record begins another."""

    def truncate(self, after_zxid: int) -> None:
        """Durably drop every record after `after_zxid`, which must be the end of a record."""

    def clear(self, after_zxid: int) -> None:
        """Durably drop every record. The next one follows `after_zxid`, the zxid of a snapshot."""

    def closed_segments(self) -> list[Segment]:
        """The files that are complete, oldest first."""

    def purge(self, upto_zxid: int) -> list[Path]:
        """Drop closed segments that end at or before `upto_zxid`. Returns their files, oldest first; the
        caller deletes them in that order."""

    def close(self) -> None:
        """Make everything durable and close the files."""
