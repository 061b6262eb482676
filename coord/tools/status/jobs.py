"""The status of jobs, in the words of `coord jobs`."""

from __future__ import annotations

import time
from typing import Final

from coord.tools.job_listing import JobLine
from coord.tools.recipe_search import Finder, ZnodeReader
from coord.tools.scheduled_jobs import JOBS, ONCE
from coord.tools.status.report import StatusLine, command_line

JOB: Final = "job"


async def _read_jobs(reader: ZnodeReader, parent: str) -> list[StatusLine]:
    jobs = await JOBS.read(reader, parent)
    now_ms = round(time.time() * 1000)
    return [_job_line(JobLine(job, now_ms)) for job in jobs]


def _job_line(line: JobLine) -> StatusLine:
    path = line.job.path
    command = command_line("jobs", path)
    return StatusLine(line.state, JOB, path, line.summary, line.json(), command, line.job.kind != ONCE)


JOB_LINES: Final = Finder(_read_jobs, JOBS.by_names, JOBS.by_data, records=JOBS.records)
