"""Reimplements `Once` as first released (a17983a), to test that old and new workers can share a job.

Synopsis::

    async with released_turn(zk, "/jobs/report", "2026-12-19") as is_due:
        ...
"""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import coord
from recipes import Lock

REMEMBERED = 100


@asynccontextmanager
async def released_turn(
    zk: coord.Client, path: str, name: str, within: float | None = None
) -> AsyncIterator[bool]:
    """Yield whether the turn still has to run, and record it afterwards."""
    async with Lock(zk, f"{path}/lock") as grant:
        stat = await zk.exists(grant.path)
        assert stat is not None
        data, job = await zk.get(path)
        record = json.loads(data) if data else {"done": [], "asked_ms": None}
        names, asked_ms = tuple(map(str, record["done"])), record["asked_ms"]
        assert isinstance(asked_ms, int | None)
        if name:
            is_done = name in names
        else:
            is_done = asked_ms is not None and within is not None and stat.ctime - asked_ms < within * 1000
        yield not is_done
        if not is_done:
            names = (*names, name)[-REMEMBERED:] if name else names
            written = json.dumps({"done": names, "asked_ms": stat.ctime}, ensure_ascii=False).encode()
            async with grant.transaction() as transaction:
                transaction.set(path, written, version=job.version)
