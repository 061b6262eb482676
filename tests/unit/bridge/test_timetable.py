"""Tests `Timetable` in threads and in asyncio, in real time, with a job that is due every second."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from typing import Any

import pytest

from coord import aio, blocking
from tests.support.threaded_server import ThreadedServer
from tests.unit.bridge.scenarios import for_threads


@pytest.fixture
def server() -> Iterator[str]:
    with ThreadedServer() as running:
        yield running.address


async def timetable(c: Any, zk: Any) -> None:
    class Enough(BaseException):
        """Ends the worker, as Ctrl-C does."""

    async def work(run: Any) -> None:
        assert isinstance(run, c.Run)
        assert not run.lost
        run.ensure()
        await run.verify()
        async with run.transaction() as writes:
            writes.create("/effect", b"")
        assert writes.results == ["/effect"]
        raise Enough

    timetable = c.Timetable(zk, "/jobs", identifier="me")

    async def takes_nothing() -> None: ...

    async def decorated(run: Any) -> None: ...

    decorated.__wrapped__ = takes_nothing
    c.Timetable(zk, "/unused").add("report", decorated, every=1)
    refusal = ""
    try:  # the version for threads is compiled without pytest
        timetable.add("report", takes_nothing, every=1)
    except TypeError as error:
        refusal = str(error)
    assert "the job report must be a function that takes one argument" in refusal
    timetable.add("report", work, every=1, overrun=100)
    try:
        await timetable.run()
    except Enough:
        pass
    await timetable.pause("report")
    (status,) = await timetable.jobs()
    assert (status.name, status.paused_by, status.run.written) == ("report", "me", True)
    await timetable.resume("report")
    await timetable.start("report")
    await timetable.skip("report")
    (record,) = [entry for entry in await timetable.history("report") if not entry.last_due_s]
    assert record.worker == "me"
    await timetable.remove("report")
    assert await timetable.jobs() == []


@pytest.mark.slow
def test_a_timetable_runs_jobs_in_threads(server: str) -> None:
    with blocking.connect(server) as zk:
        for_threads(timetable)(blocking, zk)


@pytest.mark.slow
def test_a_timetable_runs_jobs_in_asyncio(server: str) -> None:
    async def main() -> None:
        async with aio.connect(server) as zk:
            await timetable(aio, zk)

    asyncio.run(main())


def test_asyncio_reports_a_synchronous_job_function(server: str) -> None:
    async def main() -> str:
        async with aio.connect(server) as zk:
            election = aio.Election(zk, "/leader")
            with pytest.raises(TypeError) as refusal:
                await election.run(lambda term: None)  # the mistake
            return str(refusal.value)

    assert "Election.run requires an `async def` function" in asyncio.run(main())
