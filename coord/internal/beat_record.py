"""The stored record of one entry in Celery's beat schedule. Sans-I/O.

This module does not import Celery, so `coord jobs` can use it. docs/design/plugins.md ("Celery beat")
describes the format.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from datetime import UTC, datetime
from types import MappingProxyType
from typing import Any, NamedTuple, Self


class BeatRecord(NamedTuple):
    """When an entry last ran, and whether its message still has to be sent. Times are timezone-aware."""

    name: str
    last_run_at: datetime
    runs: int = 0
    sending: str | None = None
    """The id of a message that may not have reached the broker."""
    unknown_since: datetime | None = None
    """When the leading beat first found that this entry is not in its schedule."""
    others: Mapping[str, Any] = MappingProxyType({})
    """The fields that only later versions know."""

    def encode(self) -> bytes:
        fields = self._asdict() | {
            "last_run_at": self.last_run_at.astimezone(UTC).isoformat(),
            "unknown_since": self.unknown_since and self.unknown_since.astimezone(UTC).isoformat(),
        }
        del fields["others"]
        return json.dumps({**self.others, **fields}).encode()

    @classmethod
    def decode(cls, data: bytes, path: str) -> Self:
        """Raises ValueError if `data`, from the znode at `path`, is not a record."""
        try:
            fields = json.loads(data)
            own = {name: fields.pop(name) for name in ("name", "runs", "sending")}
            last_run_at = datetime.fromisoformat(fields.pop("last_run_at"))
            unknown_since = fields.pop("unknown_since")
            since = unknown_since and datetime.fromisoformat(unknown_since)
        except (ValueError, KeyError, TypeError, AttributeError):
            raise ValueError(f"{path} does not contain a Celery beat record: {data[:40]!r}") from None
        return cls(**own, last_run_at=last_run_at, unknown_since=since, others=fields)
