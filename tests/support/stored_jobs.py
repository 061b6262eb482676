"""The stored states of a timetable's job, for tests that need a state without the worker that leads to it."""

from __future__ import annotations

from typing import Any

from coord.recipes.timetables.layout import Cursor, JobState, RunRecord

FUTURE_S = 10**10
RUNNING_RUN = RunRecord(0, 60, worker="host7", began_ms=60_000)


def job_state(*, is_overdue: bool = False, **fields: Any) -> bytes:
    """Return the data of the state znode of a job that is due every minute."""
    cursor = Cursor(60 if is_overdue else FUTURE_S)
    return JobState(runs=1, schedules={"every 60": cursor}, **fields).encode()
