"""The status of rate limiters."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Final

from coord.internal.formatting import local_time
from coord.recipes.rates.layout import STATE, WAITERS, Usage, usage_of
from coord.recipes.rates.tickets import limits_in
from coord.tools.formats import counted
from coord.tools.recipe_search import Finder, ZnodeReader
from coord.tools.status.report import StatusLine, permits
from coord.wire.paths import join


def _limiter_candidate(path: str, names: Sequence[str]) -> str | None:
    return path if WAITERS in names else None


async def _read_limiter(reader: ZnodeReader, path: str) -> list[StatusLine]:
    queue_path = join(path, WAITERS)
    state, queue = await reader.data([join(path, STATE), queue_path])
    usage = state and usage_of(*state, now_ms=round(time.time() * 1000))
    if usage is None:
        return []
    (names,) = await reader.children([queue_path]) if queue and queue[1].num_children else ([],)
    tickets = await reader.data([join(queue_path, name) for name in names])
    clients = {stat.ephemeral_owner for _, stat in filter(None, tickets)}
    if usage.limit is None:  # a pause removes the expired grants, and their limits with them
        usage = usage._replace(limit=min(limits_in(names), default=None))
    return [_limiter_line(path, usage, len(clients))]


def _limiter_line(path: str, usage: Usage, waiting: int) -> StatusLine:
    facts = [f"{permits(usage.used, usage.limit)} used in the last {usage.period:.12g} s"]
    state = "in use" if usage.used else "idle"
    if waiting:
        facts.append(f"{counted(waiting, 'client')} waiting")
        state = "waiting"
    if usage.paused_until_ms is not None:
        facts.insert(0, f"paused until {local_time(usage.paused_until_ms)}")
        state = "paused"
    return StatusLine(state, "rate limiter", path, "; ".join(facts), {**usage._asdict(), "waiting": waiting})


RATE_LIMITERS: Final = Finder(_read_limiter, _limiter_candidate)
