"""What the server knows of one entry of Celery's timetable.

Owns the format, without a server, a clock or Celery; docs/design/recipes.md ("Celery beat") describes
it. Sans-I/O.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from datetime import UTC, datetime
from types import MappingProxyType
from typing import Any, NamedTuple, Self


class BeatRecord(NamedTuple):
    """When an entry last ran, and what is left to do about it. Times have a time zone."""

    name: str
    last_run_at: datetime
    runs: int = 0
    sending: str | None = None
    """the id of a message that may not have reached the broker"""
    unknown_since: datetime | None = None
    """when a leader whose timetable does not have this entry first saw the record"""
    others: Mapping[str, Any] = MappingProxyType({})
    """the fields of later versions"""

    def encode(self) -> bytes:
        fields = self._asdict() | {
            "last_run_at": self.last_run_at.astimezone(UTC).isoformat(),
            "unknown_since": self.unknown_since and self.unknown_since.astimezone(UTC).isoformat(),
        }
        del fields["others"]
        return json.dumps({**self.others, **fields}).encode()

    @classmethod
    def decode(cls, data: bytes, path: str) -> Self:
        """Raises ValueError if the znode at `path` has something else."""
        try:
            fields = json.loads(data)
            own = {name: fields.pop(name) for name in ("name", "runs", "sending")}
            last_run_at = datetime.fromisoformat(fields.pop("last_run_at"))
            unknown_since = fields.pop("unknown_since")
            since = unknown_since and datetime.fromisoformat(unknown_since)
        except (ValueError, KeyError, TypeError, AttributeError):
            raise ValueError(f"{path} does not contain a Celery beat record: {data[:40]!r}") from None
        return cls(**own, last_run_at=last_run_at, unknown_since=since, others=fields)
