"""The API handlers behind the web console's "Jobs" view. They follow the conventions of `recipe_views`."""

from __future__ import annotations

import time
from collections.abc import Mapping
from functools import partial
from typing import Any

from coord import Client, NoNode
from coord.console.arguments import get_str, invalid_argument
from coord.console.errors import ApiError
from coord.console.recipe_views import stream_search
from coord.console.streaming import Emit
from coord.tools.hidden_paths import paths_json
from coord.tools.jobs.listing import JOB_COMMANDS, JobLine, control_job, run_id, runs_at, skip_shown_run
from coord.tools.jobs.search import (
    JOBS,
    StoredJob,
    has_jobs_within,
    jobs_below,
)
from coord.tools.recipe_search import RecipeSearch, ZnodeReader


async def find_timetables(zk: Client, query: Mapping[str, Any], emit: Emit) -> None:
    """Emit ``{"path": …}`` for each parent of scheduled jobs."""
    root = get_str(query, "below", "/")
    search = RecipeSearch(zk, root, [JOBS.restricted(partial(has_jobs_within, root))])

    def lines_of(jobs: list[StoredJob]) -> list[dict[str, Any]]:
        parents = [*(job.parent for job in jobs), *search.damaged]  # The view fails rather than omit a job.
        search.damaged.clear()
        return [{"path": parent} for parent in dict.fromkeys(parents)]

    await stream_search(search, emit, lines_of)


async def read_timetable(zk: Client, query: Mapping[str, Any]) -> dict[str, Any]:
    """Return the jobs below one znode."""
    path = get_str(query, "path")
    now_ms = round(time.time() * 1000)
    reader = ZnodeReader(zk)
    jobs = await jobs_below(reader, path)
    return {"jobs": [_row(JobLine(job, now_ms)) for job in jobs], **paths_json("hidden", reader.hidden)}


def _row(line: JobLine) -> dict[str, Any]:
    """Return the job's JSON with the `words` of its line, so that the page says what ``coord jobs`` says."""
    run = line.job.status.run
    words = {
        "schedule": line.schedule,
        "next": line.next_run,
        "run": line.current_run,
        "requested": line.requested_run,
        "last": line.last_run,
    }
    return {
        **line.json(),
        "words": words,
        "is_coord_once": line.job.is_coord_once,
        "run_id": run and run_id(run),
    }


async def read_runs(zk: Client, query: Mapping[str, Any]) -> dict[str, Any]:
    """Return the runs of one job, in the words of ``coord jobs PATH``. `runs` is null for a znode that is
    not a job, below which the page then searches."""
    path = get_str(query, "path")
    reader = ZnodeReader(zk)
    lines = await runs_at(reader, path)
    if lines is None and not reader.hidden:
        if await zk.exists(path) is None:
            raise NoNode("there is no job at this path", path=path, operation="jobs")
        return {"runs": None}
    runs = [
        {"time": line.scheduled_time, "time_kind": line.run.time_kind, "description": line.description}
        for line in lines or ()
    ]
    return {"runs": runs, **paths_json("hidden", reader.hidden)}


async def send_job_command(zk: Client, fields: dict[str, Any]) -> dict[str, Any]:
    """Send a command to a job, like the option of ``coord jobs`` with the same name. A skip applies only to
    the run with the given `run_id`."""
    name = get_str(fields, "order")  # the command's name
    if name not in JOB_COMMANDS:
        raise invalid_argument("order", f"one of {', '.join(JOB_COMMANDS)}", name)
    path = get_str(fields, "path")
    if name != "skip":
        await control_job(zk, path, name)
    elif not await skip_shown_run(zk, path, get_str(fields, "run_id")):
        raise ApiError(409, "run_finished", "this run has already finished, so nothing was skipped")
    return {}
