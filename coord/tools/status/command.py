"""`coord status`, and the answer of the other commands to a path that a recipe other than a lock is using."""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from coord import Client, NoNode
from coord.recipes.once.layout import LOCK as JOB_LOCK
from coord.tools.command_io import Output
from coord.tools.lock_status import OtherUse
from coord.tools.recipe_search import RecipeSearch, ZnodeReader, is_within, sample_of
from coord.tools.status.barriers import CYCLIC_BARRIERS, DOUBLE_BARRIERS
from coord.tools.status.groups import CLUSTERS, PARTIES, SERVICES
from coord.tools.status.jobs import JOB, JOB_LINES
from coord.tools.status.locks import LEASES, LOCK, LOCK_LINES, RATE_LIMITERS
from coord.tools.status.queues import CURATOR_QUEUES, KAZOO_QUEUES, LOCK_PATHS
from coord.tools.status.report import StatusLine, StatusReport, command_line
from coord.wire.paths import join, parent_of

_OTHER_THAN_LOCKS: Final = (
    *(LEASES, RATE_LIMITERS, CYCLIC_BARRIERS, DOUBLE_BARRIERS, JOB_LINES),
    *(KAZOO_QUEUES, CURATOR_QUEUES, LOCK_PATHS, PARTIES, SERVICES, CLUSTERS),
)


def status_search(zk: Client, root: str) -> RecipeSearch[StatusLine]:
    """Return a search for all recipes. Pass its results to `arrange`."""
    return RecipeSearch(zk, root, [LOCK_LINES, *_OTHER_THAN_LOCKS], depth_first=True)


def arrange(found: Sequence[StatusLine]) -> list[StatusLine]:
    """Count the waiters of each job's lock in the job's own line, and sort the lines."""
    locks = {line.path: line for line in found if line.kind == LOCK}
    lines = []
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
        state=job.state if job.needs_attention else lock.state,
        summary=f"{job.summary}; {waiting} waiting for its lock",
        details={**job.details, "waiting": waiting},
    )


async def show_status(zk: Client, out: Output, path: str) -> None:
    """Print a line for each recipe at or below `path`. Raises `NoNode` if nothing is there."""
    search = status_search(zk, path)
    lines = arrange(await search.complete(out))
    if not lines and not search.hidden and await zk.exists(path) is None:
        raise NoNode(path=path, operation="status")
    out(StatusReport(path, round(time.time() * 1000), lines, search.hidden))


async def find_other_use(zk: Client, path: str) -> OtherUse | None:
    """Say what uses `path`, at which no lock has a contender. Returns None if nothing is known to."""
    for line in await RecipeSearch(zk, path, _OTHER_THAN_LOCKS).nearby():
        if is_within(path, line.path) or (line.uses_parent and parent_of(line.path) == path):
            command = command_line("status", min(path, line.path))
            sentence = f"{path} belongs to the {line.kind} {line.path}; `{command}` shows its state"
            if line.path == path:
                sentence = f"a {line.kind} uses {path}; `{command}` shows its state"
            return OtherUse(sentence, {"kind": line.json()["kind"], "path": line.path})
    if await _has_ephemeral_child(ZnodeReader(zk), path):
        return OtherUse(f"{path} has ephemeral children that belong to no lock, such as a party's members")
    return None


async def _has_ephemeral_child(reader: ZnodeReader, path: str) -> bool:
    (names,) = await reader.children([path])
    nodes = await reader.data(sample_of(path, names))
    return any(stat.ephemeral_owner for _, stat in filter(None, nodes))
