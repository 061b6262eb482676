"""`coord status`, and the answer of the other commands to a path that a recipe other than a lock is using."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

from coord import Client, NoAuth, Stat
from coord.client.compound_operations import stat_many
from coord.recipes.once.layout import LOCK as JOB_LOCK
from coord.tools.command_io import Output
from coord.tools.jobs.search import CELERY, has_jobs_within
from coord.tools.locks.contenders import OtherUse
from coord.tools.recipe_search import NEARBY_SIZE, RecipeSearch, first_names, sample_of
from coord.tools.status.barriers import CYCLIC_BARRIERS, DOUBLE_BARRIERS
from coord.tools.status.clusters import CLUSTER_LINES, CLUSTER_NAMES
from coord.tools.status.groups import PARTIES, SERVICES
from coord.tools.status.jobs import JOB, JOB_LINES, SINGLE_JOB_LINES
from coord.tools.status.leases import LEASES
from coord.tools.status.locks import LOCK, LOCK_LINES
from coord.tools.status.queues import CURATOR_QUEUES, KAZOO_QUEUES, LOCK_PATHS
from coord.tools.status.rate_limiters import RATE_LIMITERS
from coord.tools.status.report import RANKED_STATES, StatusLine, StatusReport, command_line
from coord.wire.paths import is_within, join, parent_of

_COMMON_FINDERS: Final = (
    *(LEASES, RATE_LIMITERS, CYCLIC_BARRIERS, DOUBLE_BARRIERS),
    *(KAZOO_QUEUES, CURATOR_QUEUES, LOCK_PATHS, PARTIES, SERVICES),
)
"""The finders that serve both a search and the check of a single path."""


def status_search(zk: Client, root: str) -> RecipeSearch[StatusLine]:
    """Return a search for all recipes. Pass its results to `arrange`."""
    jobs_below = JOB_LINES.restricted(partial(has_jobs_within, root))
    job_above = SINGLE_JOB_LINES.restricted(lambda job: is_within(root, job))
    finders = [LOCK_LINES, jobs_below, job_above, *_COMMON_FINDERS, CLUSTER_LINES]
    return RecipeSearch(zk, root, finders, depth_first=True)


def arrange(found: Sequence[StatusLine], damaged: Mapping[str, str]) -> list[StatusLine]:
    """Count the waiters of each job's lock in the job's own line, add the `damaged` paths, and sort."""
    locks = {line.path: line for line in found if line.kind == LOCK}
    lines = [
        StatusLine("failed", "unknown", path, f"a record here or in a child has an impossible value: {error}")
        for path, error in damaged.items()
    ]
    for line in found:
        if line.kind == JOB:
            lines.append(_with_waiters(line, locks.pop(join(line.path, JOB_LOCK), None)))
        elif line.kind != LOCK:
            lines.append(line)
    return sorted([*lines, *locks.values()], key=lambda line: line.order)


def _with_waiters(job: StatusLine, lock: StatusLine | None) -> StatusLine:
    if lock is None or not (waiting := lock.details["waiting"]):
        return job
    return replace(
        job,
        state=job.state if job.state in RANKED_STATES else lock.state,
        summary=f"{job.summary}; {waiting} waiting for its lock",
        details={**job.details, "waiting": waiting},
    )


async def show_status(zk: Client, out: Output, path: str) -> None:
    """Print a line for each recipe at or below `path`. Raises `NoNode` if nothing is there, and `NoAuth` if
    `path` itself may not be read."""
    search = status_search(zk, path)
    lines = arrange(await search.complete(out), search.damaged)
    if not lines and path in search.hidden:
        raise NoAuth(path=path, operation="status")
    if not lines:
        await search.require_root("status")
    out(StatusReport(path, round(time.time() * 1000), lines, search.hidden))


async def find_other_use(zk: Client, path: str) -> OtherUse | None:
    """Say what uses `path`, at which no lock has a contender. Returns None if nothing is known to."""
    names = await first_names(zk, path)
    search = RecipeSearch(zk, path, [SINGLE_JOB_LINES, *_COMMON_FINDERS, CLUSTER_NAMES])
    for line in await search.nearby(names):
        if is_within(path, line.path) or (line.uses_parent and path in _parents_of(line)):
            command = command_line("status", min(path, line.path))
            sentence = f"{path} belongs to the {line.kind} {line.path}; `{command}` shows its state"
            if line.path == path:
                sentence = f"a {line.kind} uses {path}; `{command}` shows its state"
            return OtherUse(sentence, {"kind": line.json()["kind"], "path": line.path})
    stats = await stat_many(zk, sample_of(path, names)[:NEARBY_SIZE])
    if any(isinstance(stat, Stat) and stat.ephemeral_owner for stat in stats):
        return OtherUse(f"{path} has ephemeral children that belong to no lock, such as a party's members")
    return None


def _parents_of(line: StatusLine) -> list[str]:
    """A Celery app's jobs are two levels below its path."""
    parent = parent_of(line.path)
    return [parent, parent_of(parent)] if line.details.get("kind") == CELERY else [parent]
