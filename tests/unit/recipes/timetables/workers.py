"""Runs timetables, and records what their jobs do."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from datetime import datetime, timedelta

import trio

from recipes import Run, Timetable

MINUTE = timedelta(minutes=1)


class Log:
    """What the workers of a test have done."""

    def __init__(self) -> None:
        self.done: list[tuple[str, datetime]] = []

    def work(self, worker: str, seconds: float = 0) -> Callable[[Run], Awaitable[None]]:
        async def work(run: Run) -> None:
            await trio.sleep(seconds)
            self.done.append((worker, run.due))

        return work

    @property
    def due(self) -> list[datetime]:
        return [due for _, due in self.done]

    def assert_each_once(self, interval: timedelta = MINUTE) -> None:
        assert self.due == [self.due[0] + number * interval for number in range(len(self.due))]


@asynccontextmanager
async def working(*timetables: Timetable) -> AsyncIterator[trio.Nursery]:
    async with trio.open_nursery() as nursery:
        for timetable in timetables:
            nursery.start_soon(timetable.run)
        await trio.sleep(0.5)
        yield nursery
        nursery.cancel_scope.cancel()
