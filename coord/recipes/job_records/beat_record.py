"""The stored record of one entry in Celery's beat schedule. Sans-I/O.

This module does not import Celery, so `coord jobs` can use it. docs/design/plugins.md ("Celery beat")
describes the format.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from datetime import UTC, datetime
from types import MappingProxyType
from typing import Any, NamedTuple, Self


class Crontab(NamedTuple):
    """A crontab in a form that does not depend on how it was written."""

    fields: tuple[str, ...]
    """The expanded values, in the order of Celery's arguments."""
    zone: str | None
    """The name of the time zone, if it has one."""


class BeatRecord(NamedTuple):
    """When an entry last ran, and whether its message still has to be sent. Times are timezone-aware."""

    name: str
    last_run_at: datetime
    runs: int = 0
    sending: str | None = None
    """The id of a message that may not have reached the broker."""
    unknown_since: datetime | None = None
    """When the leading beat first found that this entry is not in its schedule."""
    crontab: Crontab | None = None
    """The crontab to which the record belongs, if that is known."""
    crontab_since: datetime | None = None
    """When `crontab` replaced another one, if the entry has not run since. No earlier time is due."""
    others: Mapping[str, Any] = MappingProxyType({})
    """The fields that only later versions know."""

    @property
    def handled_until(self) -> datetime:
        """The time after which the entry's next run is due."""
        return max(self.last_run_at, self.crontab_since or self.last_run_at)

    def encode(self) -> bytes:
        last_run_at = _encode_time(self.last_run_at)
        crontab = None
        if self.crontab is not None:
            times = {"last_run_at": last_run_at, "since": _encode_time(self.crontab_since)}
            crontab = self.crontab._asdict() | times
        fields = {
            "name": self.name,
            "last_run_at": last_run_at,
            "runs": self.runs,
            "sending": self.sending,
            "unknown_since": _encode_time(self.unknown_since),
            "crontab": crontab,
        }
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
        stored = fields.pop("crontab", None)
        record = cls(**own, last_run_at=last_run_at, unknown_since=since, others=fields)
        with suppress(ValueError, KeyError, TypeError):
            # An earlier version preserves this field, whichever schedule it runs.
            if datetime.fromisoformat(stored["last_run_at"]) == last_run_at:
                crontab = Crontab(tuple(stored["fields"]), stored["zone"])
                crontab_since = stored["since"] and datetime.fromisoformat(stored["since"])
                return record._replace(crontab=crontab, crontab_since=crontab_since)
        return record


def _encode_time(time: datetime | None) -> str | None:
    return None if time is None else time.astimezone(UTC).isoformat()
