"""Writes and opens the sample of `Timetable` jobs whose schedules were replaced.

These records take hours to arise, so the workers run in virtual time, on a fixed day. Virtual time needs a
server without a disk. The sample is therefore a JSON object with the data of each znode.
"""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import datetime
from pathlib import Path
from unittest.mock import patch

import trio

import coord
from coord.recipes import Timetable
from coord.recipes.base.wall_time import unix_time
from coord.testing import embedded_server
from tests.unit.recipes.timetables.workers import Log, working

PATH = "/schedules"


def timestamp(time_of_day: str) -> float:
    return datetime.fromisoformat(f"2020-01-01T{time_of_day}Z").timestamp()


@asynccontextmanager
async def _connect_at(time_of_day: str) -> AsyncIterator[coord.Client]:
    with patch("time.time", return_value=timestamp(time_of_day)):
        unix_time()  # The first call sets the origin of virtual time.
    async with (
        embedded_server(tick_time=30) as server,
        coord.connect(server.connect_string, timeout=600) as zk,
    ):
        yield zk


async def run_worker(zk: coord.Client, job: str, at: list[str], *, until: str) -> list[str]:
    """Run a worker of a daily job, and return the scheduled times that it has run."""
    log = Log()
    timetable = Timetable(zk, PATH, identifier="worker")
    timetable.add(job, log.work("worker"), at=at, missed=len(at))
    async with working(timetable):
        await trio.sleep(timestamp(until) - unix_time())
    return [f"{due:%H:%M}" for due in log.due]


async def _read_subtree(zk: coord.Client, path: str) -> dict[str, str]:
    data, _ = await zk.get(path)
    found = {path: data.decode()}
    for name in sorted(await zk.children(path)):
        found |= await _read_subtree(zk, f"{path}/{name}")
    return found


async def write_schedules(sample: Path) -> None:
    """Replace the schedules of two jobs.

    The new worker of "report" is running at the first time of the old schedule, but not at the second.
    The new worker of "cleanup" finds the old schedule unused, but stops before it may forget that schedule.
    """
    async with _connect_at("00:00") as zk:
        await run_worker(zk, "report", ["00:10", "00:30"], until="00:01")
        await run_worker(zk, "cleanup", ["00:10"], until="00:02")
        assert await run_worker(zk, "report", ["00:05"], until="00:20") == ["00:05"]
        await trio.sleep(timestamp("02:00") - unix_time())
        assert await run_worker(zk, "cleanup", ["02:05"], until="02:10") == ["02:05"]
        znodes = await _read_subtree(zk, PATH)
    await trio.Path(sample).write_text(json.dumps(znodes))


@asynccontextmanager
async def open_schedules(sample: Path, *, now: str) -> AsyncIterator[coord.Client]:
    """Yield a client of a server that has the sample's znodes. The caller must run in virtual time."""
    znodes = json.loads(await trio.Path(sample).read_text())
    async with _connect_at(now) as zk:
        for path, data in znodes.items():
            await zk.create(path, data)
        yield zk
