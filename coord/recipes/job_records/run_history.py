"""The recent runs of one Celery beat schedule entry or APScheduler job, stored as JSON in one znode.

docs/design/plugins.md ("Run history of the plugins") describes the format. `coord jobs` reads these records
like those of coord's scheduler, `Timetable`, so they include its required fields and use its outcomes.
"""

from __future__ import annotations

import json
import os
import socket
import time
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Final, Self

from coord.recipes.job_records.run_outcomes import DONE, ERROR_MAX, FAILED, RUNNING, SKIPPED

HISTORY: Final = "history"  # the name of the znode
DATES: Final = "#dates"
"""The znode for APScheduler's jobs with a date trigger. No job has this name: "#" is percent-encoded."""

RECORDS: Final = 50
"""A history keeps this many recent records. Of the older records, it keeps this many that are running and
this many that were unsuccessful."""
SHORT_DELAY_SECONDS: Final = 60.0
"""A run still starts if an outage of coord or a failover has delayed it by at most this long."""


@dataclass
class Record:
    """One run for one scheduled time, or a range of scheduled times that were skipped."""

    due_ms: int
    outcome: str = RUNNING
    number: int = 0  # the sequence number within the history
    attempt: int = 1
    worker: str = ""
    began_ms: int = 0
    ended_ms: int = 0
    error: str = ""  # or the reason for a skip
    by: str = ""  # who started a manual run; empty for a scheduled one
    last_due_ms: int = 0  # the end of a skipped range; 0 for a run
    schedule: str = ""  # APScheduler's trigger
    job: str = ""  # set only in the history shared by all one-time jobs (APScheduler's date trigger)
    lock: str = ""  # APScheduler: the name of the lock znode, while the job runs
    task_id: str = ""  # Celery's message id
    others: dict[str, Any] = field(default_factory=dict)
    """Unknown fields, written by later releases of coord."""

    @property
    def is_finished(self) -> bool:
        """Whether the job ran to its end (not interrupted or skipped), so that it must not be repeated."""
        return self.outcome in (DONE, FAILED)

    def covers(self, due_ms: int, tolerance_ms: float = 0) -> bool:
        return self.due_ms - tolerance_ms <= due_ms <= max(self.due_ms, self.last_due_ms) + tolerance_ms

    def end(self, outcome: str, ended_ms: int = 0, error: str = "") -> None:
        self.outcome = outcome
        self.ended_ms = ended_ms
        self.error = error[:ERROR_MAX]
        self.lock = ""

    def fields(self) -> dict[str, Any]:
        """Convert to a JSON object, adding the times in seconds that `Timetable` records have."""
        own = {name: value for name, value in vars(self).items() if value and name != "others"}
        own |= {"number": self.number, "due_ms": self.due_ms, "due_s": self.due_ms // 1000}
        if self.last_due_ms:
            own["last_due_s"] = self.last_due_ms // 1000
        return self.others | own

    @classmethod
    def of(cls, fields: dict[str, Any]) -> Self:
        """Convert from a JSON object. Raises TypeError if it is not a record."""
        own = {name: fields[name] for name in _TYPES if name in fields}
        if any(type(value) is not _TYPES[name] for name, value in own.items()):
            raise TypeError
        return cls(**own, others={name: value for name, value in fields.items() if name not in own})


_TYPES: Final = {name: type(value) for name, value in vars(Record(0)).items() if name != "others"}


@dataclass
class History:
    """The records of one job, in the order in which they were added."""

    records: list[Record] = field(default_factory=list)
    others: dict[str, Any] = field(default_factory=dict)
    """Unknown fields, written by later releases of coord."""

    def add(self, record: Record) -> Record:
        record.number = self.records[-1].number + 1 if self.records else 0
        self.records.append(record)
        return record

    def skip(self, skipped: Record, tolerance_ms: float = 0) -> bool:
        """Add a skipped range, or extend the last one if it has the same reason. Returns False if the history
        accounts for these times already. Times within `tolerance_ms` of each other are the same."""
        same_job = [record for record in self.records if record.job == skipped.job]
        for due_ms in (skipped.due_ms, skipped.last_due_ms):
            if not any(record.covers(due_ms, tolerance_ms) for record in same_job):
                break
        else:
            return False
        last = same_job[-1] if same_job else None
        # Skips of a one-time job (`job` is set) are never merged, because its times do not form a range.
        if last is not None and (last.outcome, last.error) == (SKIPPED, skipped.error) and not last.job:
            last.due_ms = min(last.due_ms, skipped.due_ms)
            last.last_due_ms = max(last.last_due_ms, skipped.last_due_ms)
        else:
            self.add(skipped)
        return True

    def encode(self) -> bytes:
        """Drop the records that exceed the limits, and encode the rest."""
        older, recent = self.records[:-RECORDS], self.records[-RECORDS:]
        not_done = [record for record in older if record.outcome not in (DONE, RUNNING)][-RECORDS:]
        running = [record for record in older if record.outcome == RUNNING][-RECORDS:]
        self.records = sorted([*not_done, *running, *recent], key=lambda record: record.number)
        fields = self.others | {"runs": [record.fields() for record in self.records]}
        return json.dumps(fields, separators=(",", ":")).encode()

    @classmethod
    def decode(cls, data: bytes) -> Self:
        """Data that is not a history counts as an empty one: a damaged history must not stop its job."""
        try:
            fields = json.loads(data)
            return cls([Record.of(record) for record in fields.pop("runs")], fields)
        except (ValueError, KeyError, TypeError, AttributeError):
            return cls()


def skipped_range(first_ms: int, last_ms: int, reason: str, **fields: Any) -> Record:
    return Record(first_ms, SKIPPED, worker=worker_name(), error=reason, last_due_ms=last_ms, **fields)


def milliseconds(moment: datetime) -> int:
    return round(moment.timestamp() * 1000)


def now_ms() -> int:
    return round(time.time() * 1000)


def worker_name() -> str:
    return f"{socket.gethostname()}:{os.getpid()}"


def describe(error: BaseException) -> str:
    return f"{type(error).__name__}: {error}"
