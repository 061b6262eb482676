"""The stored format of `Once`: the names and data of its znodes. It needs no server and no clock.

A *turn* is one occurrence of a job. docs/design/jobs.md ("Once znodes") describes the format.

- Each completed turn has a record at ``JOB/turns/BUCKET/SHARD/NAME``. Two names never share a record.
- A *bucket* is named after the hour until which its records must be kept, such as ``2027-03-20T08Z``. A
  *shard* is the first byte of the name's SHA-256.
- The job's own znode has a summary of the latest turns, which is all that coord's first release reads.
- Times are Unix times in milliseconds.
"""

from __future__ import annotations

import json
import re
from datetime import UTC, date, datetime, timedelta
from hashlib import sha256
from typing import Any, Final, NamedTuple
from urllib.parse import quote

from coord.recipes.base.json_data import encode_json, parse_json_object
from coord.recipes.errors import BadRecord

TURNS: Final = "turns"  # a znode name
LOCK: Final = "lock"  # a znode name
DONE: Final = "done"
"""The outcome of a turn that must not run again."""

SUMMARY_NAMES_MAX: Final = 100
"""How many turns the summary lists. The first release reads and writes no more than this."""
SUMMARY_NAME_BYTES_MAX: Final = 5000
"""Longer names are omitted from the summary, so that it always fits into a request."""
RECORD_NAME_MAX: Final = 1000
"""How many characters of a turn's name are stored in its record."""

HOUR_MS: Final = 3_600_000
_BUCKET_FORMAT: Final = "%Y-%m-%dT%HZ"
_BUCKET_NAME: Final = re.compile(r"\d{4}-\d\d-\d\dT\d\dZ")
_UNIX_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_LAST_HOUR: Final = (datetime.max.replace(tzinfo=UTC) - _UNIX_EPOCH) // timedelta(hours=1)
_ZNODE_NAME_MAX: Final = 150


def turn_name(turn: object, path: str) -> str:
    """Convert `turn` to a name that is the same in every worker. Raises TypeError for unsupported types."""
    if isinstance(turn, str):
        return str.__str__(turn)  # the plain value, even for an enum member
    if isinstance(turn, int) and not isinstance(turn, bool):
        return int.__repr__(turn)
    if isinstance(turn, date) and not isinstance(turn, datetime):
        return turn.isoformat()
    raise TypeError(f"a turn's name must be a string, an integer or a date, got {turn!r} (job {path})")


# -- record paths ---------------------------------------------------------------------------------------


def turn_key(name: str | None) -> str:
    """Return the prefix of the lock znodes of the workers that want this turn. None is the unnamed turn."""
    return "unnamed" if name is None else sha256(name.encode(errors="surrogatepass")).hexdigest()


def record_path(name: str) -> str:
    """Return the path of the turn's record relative to a bucket, such as ``ce/2026-12-19``."""
    key = turn_key(name)
    readable = quote(name, safe=":+,=@", errors="surrogatepass")
    if readable in ("", ".", "..") or len(readable) > _ZNODE_NAME_MAX:
        readable = f"#{key}"  # "#" is percent-encoded in all other names
    return f"{key[:2]}/{readable}"


def bucket_for(now_ms: int, remember: float) -> str:
    """Return the bucket for a record that must be kept for `remember` seconds from now.

    The expiry is rounded up by at most an hour or a quarter of `remember`, whichever is more. There are
    therefore at most ten buckets for each value of `remember`.
    """
    step = 1
    while step * 8 * 3600 <= remember:
        step *= 2
    hours = -(-(now_ms + int(remember * 1000)) // (HOUR_MS * step)) * step
    return (_UNIX_EPOCH + timedelta(hours=max(0, min(hours, _LAST_HOUR)))).strftime(_BUCKET_FORMAT)


def is_bucket_expired(bucket: str, now_ms: int) -> bool:
    """Whether the bucket's records may be deleted. A bucket with an unrecognized name never expires."""
    if not _BUCKET_NAME.fullmatch(bucket):
        return False
    try:  # `strptime` takes locks and imports a module, so a fork meanwhile could hang the child.
        end = datetime.fromisoformat(bucket)
    except ValueError:
        return False
    return (end - _UNIX_EPOCH) // timedelta(milliseconds=1) <= now_ms


# -- record data ----------------------------------------------------------------------------------------


def encode_record(name: str, before: dict[str, Any]) -> bytes:
    """Encode the record of a completed turn. Other fields of the previous record, `before`, are preserved."""
    return encode_json({**before, "name": name[:RECORD_NAME_MAX], "outcome": DONE})


def decode_record(data: bytes, path: str) -> dict[str, Any]:
    """Return the fields of the record at `path`. Raises ValueError if `data` is not a record."""
    fields = parse_json_object(data)
    if fields is None or not isinstance(fields.get("outcome"), str):
        raise BadRecord(f"{path} does not contain a turn record: {data[:40]!r}")
    return fields


class RequestTime(NamedTuple):
    """When a worker requested a turn, by the clock of the ensemble's leader and by its own clock."""

    server_ms: int
    worker_ms: int = 0
    leader_epoch: int = 0
    """The epoch of the leader that supplied `server_ms`, or 0 if it is unknown."""

    @property
    def earliest_ms(self) -> int:
        return min(self.server_ms, self.worker_ms)

    @property
    def latest_ms(self) -> int:
        return max(self.server_ms, self.worker_ms)

    def is_close_to(self, last: RequestTime, within: float) -> bool:
        """Whether the two requests are less than `within` seconds apart.

        Two leaders' clocks may differ, and so may two workers' clocks. After a leader change, both pairs of
        clocks must therefore agree: running a turn twice is better than never running it.
        """
        is_close = abs(self.server_ms - last.server_ms) < within * 1000  # a clock may have been set back
        return is_close and (
            last.leader_epoch in (0, self.leader_epoch)
            or abs(self.worker_ms - last.worker_ms) < within * 1000
        )


class JobSummary(NamedTuple):
    """The data of the job's znode: a summary of its latest turns."""

    names: tuple[str, ...] = ()
    """The names of the latest completed turns, oldest first."""
    requested: RequestTime | None = None
    """When the last turn was requested."""
    recorded: bool = True
    """Whether each of `names` also has a record. The first release writes no records."""

    def with_turn(self, name: str | None, requested: RequestTime) -> JobSummary:
        """Return the summary after the turn `name`. All earlier turns must already have records."""
        others = [other for other in self.names if other != name and _fits_summary(other)]
        mine = [name] if name is not None and _fits_summary(name) else []
        return JobSummary((*others, *mine)[-SUMMARY_NAMES_MAX:], requested)

    def encode(self) -> bytes:
        fields: dict[str, Any] = {"done": self.names, "asked_ms": None, "recorded": self.recorded}
        if self.requested is not None:
            asked_ms, worker_ms, leader = self.requested
            fields |= {"asked_ms": asked_ms, "worker_ms": worker_ms, "leader": leader}
        return encode_json(fields)

    @classmethod
    def decode(cls, data: bytes, path: str) -> JobSummary:
        """Raises ValueError if `data`, from the znode at `path`, is not a summary."""
        if not data:
            return cls()
        fields = parse_json_object(data) or {}
        done = fields.get("done")
        asked_ms = fields.get("asked_ms")
        names = _as_strings(done) if isinstance(done, list) else None
        if names is None or not isinstance(asked_ms, (int, type(None))):
            raise BadRecord(f"{path} does not contain a job record: {data[:40]!r}")
        requested = None if asked_ms is None else RequestTime(asked_ms)
        worker_ms = fields.get("worker_ms")
        leader = fields.get("leader")
        if requested is not None and isinstance(worker_ms, int) and isinstance(leader, int):
            requested = RequestTime(requested.server_ms, worker_ms, leader)
        return cls(names, requested, fields.get("recorded") is True or not names)


def _as_strings(names: list[object]) -> tuple[str, ...] | None:
    """Convert names to strings, because the first release also writes numbers and other JSON values."""
    try:
        return tuple(map(str, names))
    except RecursionError:
        return None


def _fits_summary(name: str) -> bool:
    """Whether the first release can read the name and write it back."""
    try:
        return len(json.dumps(name, ensure_ascii=False).encode()) <= SUMMARY_NAME_BYTES_MAX
    except UnicodeEncodeError:
        return False
