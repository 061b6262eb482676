"""The status of jobs, in the words of `coord jobs`."""

from __future__ import annotations

import time
from typing import Final

from coord.tools.jobs.listing import JobLine
from coord.tools.jobs.search import JOBS, ONCE, SINGLE_JOBS, StoredJob
from coord.tools.recipe_search import Finder, ZnodeReader
from coord.tools.status.report import StatusLine, command_line

JOB: Final = "job"


def _with_lines(finder: Finder[StoredJob]) -> Finder[StatusLine]:
    async def read(reader: ZnodeReader, path: str) -> list[StatusLine]:
        jobs = await finder.read(reader, path)
        now_ms = round(time.time() * 1000)
        return [_job_line(JobLine(job, now_ms)) for job in jobs]

    return Finder(read, finder.by_names, finder.by_data, records=finder.records)


def _job_line(line: JobLine) -> StatusLine:
    path = line.job.path
    command = command_line("jobs", path)
    return StatusLine(line.state, JOB, path, line.summary, line.json(), command, line.job.kind != ONCE)


JOB_LINES: Final = _with_lines(JOBS)
SINGLE_JOB_LINES: Final = _with_lines(SINGLE_JOBS)
