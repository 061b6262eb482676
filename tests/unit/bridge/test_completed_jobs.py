"""A job that completes during a shutdown is recorded, and a job that stops early is not."""

from __future__ import annotations

import asyncio
import contextlib
import signal
import sys
from collections.abc import Callable, Iterator

import pytest

from coord import aio, blocking
from coord.bridge import grace_period
from coord.bridge.thread_callback import thread_state
from tests.support.signals import signal_main_thread
from tests.support.threaded_server import ThreadedServer
from tests.support.waiting import WAIT_SECONDS, wait_until

NO_EXPIRY = {"timeout": 40}


@pytest.fixture
def server() -> Iterator[str]:
    with ThreadedServer() as running:
        yield running.address


@pytest.fixture
def zk(server: str) -> Iterator[blocking.Client]:
    with blocking.connect(server, **NO_EXPIRY) as zk:
        yield zk


def shut_down() -> None:
    """In a job's thread: interrupt the main thread, and wait until the job is asked to stop."""
    signal_main_thread(signal.SIGTERM)
    assert thread_state.callback is not None
    wait_until(thread_state.callback.stop_requested.is_set)


@pytest.fixture(autouse=True)
def exit_on_sigterm() -> Iterator[None]:
    before = signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    yield
    signal.signal(signal.SIGTERM, before)


def commit(run: blocking.Run) -> None:
    with run.transaction() as writes:
        writes.create("/effect")


@pytest.mark.parametrize("last_step", [blocking.Run.ensure, commit])
def test_a_scheduled_job_in_a_thread(zk: blocking.Client, last_step: Callable[[blocking.Run], None]) -> None:
    def work(run: blocking.Run) -> None:
        shut_down()
        last_step(run)

    timetable = blocking.Timetable(zk, "/jobs")
    timetable.add("report", work, every=1)
    with pytest.raises(SystemExit):
        timetable.run()
    assert [entry.outcome for entry in timetable.history("report")] == ["done"]


@pytest.mark.slow
def test_a_scheduled_job_can_use_coord_during_a_shutdown(
    zk: blocking.Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    def work(run: blocking.Run) -> None:
        shut_down()
        with blocking.Lock(zk, "/lock"):
            zk.create("/effect")

    monkeypatch.setattr(grace_period, "JOB_CALL_SECONDS", WAIT_SECONDS)
    timetable = blocking.Timetable(zk, "/jobs")
    timetable.add("report", work, every=1)
    with pytest.raises(SystemExit):
        timetable.run()
    assert [entry.outcome for entry in timetable.history("report")] == ["done"]
    assert zk.exists("/effect")


@pytest.mark.slow
def test_a_blocked_call_does_not_prevent_a_shutdown(
    zk: blocking.Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    def work(run: blocking.Run) -> None:
        shut_down()
        with zk.watch() as watch:
            zk.exists("/never", watch=watch)
            watch.wait(timeout=WAIT_SECONDS)

    monkeypatch.setattr(grace_period, "JOB_CALL_SECONDS", 0.01)
    timetable = blocking.Timetable(zk, "/jobs")
    timetable.add("report", work, every=1)
    with pytest.raises(SystemExit):
        timetable.run()
    assert timetable.jobs()[0].run.outcome == "running"


@pytest.mark.posix("asyncio has no `add_signal_handler` on Windows")
def test_stop_as_a_signal_handler_in_asyncio(server: str) -> None:
    async def main() -> None:
        async def work(_: object) -> None:
            signal.raise_signal(signal.SIGTERM)
            await signalled.wait()
            await zk.create("/effect")

        def on_signal() -> None:
            timetable.stop()
            signalled.set()

        async with asyncio.timeout(WAIT_SECONDS), aio.connect(server, **NO_EXPIRY) as zk:
            timetable, signalled = aio.Timetable(zk, "/jobs"), asyncio.Event()
            timetable.add("report", work, every=1)
            asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, on_signal)
            await timetable.run()
            assert [entry.outcome for entry in await timetable.history("report")] == ["done"]

    asyncio.run(main())


def swallow_cancellation(zk: blocking.Client, grant: blocking.Grant) -> None:
    with contextlib.suppress(BaseException):
        list(zk.watch_data("/"))


@pytest.mark.parametrize(
    ("last_step", "is_done"),
    [
        (lambda zk, grant: None, True),
        (lambda zk, grant: grant.ensure(even_if_ending=True), True),
        (lambda zk, grant: grant.lost, False),
        (swallow_cancellation, False),
    ],
)
def test_a_turn_in_a_thread(zk: blocking.Client, last_step: Callable[..., object], is_done: bool) -> None:
    def work(grant: blocking.Grant) -> None:
        shut_down()
        last_step(zk, grant)

    once = blocking.Once(zk, "/once")
    with pytest.raises(SystemExit):
        once.run(work, "monday")
    with once.turn("monday") as grant:
        assert (grant is None) == is_done


@pytest.mark.parametrize("is_cut", [False, True])
def test_a_cancelled_asyncio_worker_records_only_a_completed_job(server: str, is_cut: bool) -> None:
    async def main() -> None:
        async def work(_: object) -> None:
            worker.cancel()
            if is_cut:
                with contextlib.suppress(asyncio.CancelledError):
                    await asyncio.Event().wait()

        async with asyncio.timeout(WAIT_SECONDS), aio.connect(server, **NO_EXPIRY) as zk:
            timetable, once = aio.Timetable(zk, "/jobs"), aio.Once(zk, "/once")
            timetable.add("report", work, every=1)
            for run in (timetable.run, lambda: once.run(work, "monday")):
                worker = asyncio.create_task(run())
                await asyncio.wait([worker])
                assert worker.cancelled()
            outcomes = [entry.outcome for entry in await timetable.history("report")]
            assert ("done" not in outcomes) == is_cut
            async with once.turn("monday") as grant:
                assert (grant is not None) == is_cut

    asyncio.run(main())


def test_a_leader_that_catches_its_cancellation_still_has_a_result(server: str) -> None:
    async def main() -> object:
        async def serve(_: object) -> str:
            election.stop()
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.Event().wait()
            return "summary"

        async with asyncio.timeout(WAIT_SECONDS), aio.connect(server, **NO_EXPIRY) as zk:
            election = aio.Election(zk, "/leader")
            return await election.run(serve)

    assert asyncio.run(main()) == "summary"


@pytest.mark.slow
def test_a_thread_is_notified_when_it_exceeds_its_time_limit(zk: blocking.Client) -> None:
    def work(run: blocking.Run) -> None:
        wait_until(lambda: run.lost)
        with pytest.raises(blocking.LockLost, match="exceeded its time limit"):
            run.ensure()
        raise KeyboardInterrupt  # ends the worker

    timetable = blocking.Timetable(zk, "/jobs")
    timetable.add("report", work, every=1, time_limit=0.01)
    with pytest.raises(KeyboardInterrupt):
        timetable.run()
    first = timetable.history("report")[-1]
    assert first.error == "TimeoutError: the run exceeded its time limit of 0.01 s"


@pytest.mark.slow
@pytest.mark.parametrize(("status", "outcome"), [(0, "done"), (3, "failed")])
def test_an_exit_is_the_outcome_of_a_scheduled_job_in_asyncio(server: str, status: int, outcome: str) -> None:
    async def main() -> list[str]:
        async def work(_: object) -> None:
            timetable.stop()
            await asyncio.to_thread(sys.exit, status)

        async with aio.connect(server, **NO_EXPIRY) as zk:
            timetable = aio.Timetable(zk, "/jobs")
            timetable.add("report", work, every=1)
            await timetable.run()
            return [entry.outcome for entry in await timetable.history("report")]

    assert asyncio.run(main()) == [outcome]


@pytest.mark.slow
def test_the_exit_of_a_signal_handler_ends_an_asyncio_worker(server: str, zk: blocking.Client) -> None:
    async def work(_: object) -> None:
        signal.raise_signal(signal.SIGTERM)

    async def main() -> None:
        async with asyncio.timeout(WAIT_SECONDS), aio.connect(server, **NO_EXPIRY) as client:
            timetable = aio.Timetable(client, "/jobs")
            timetable.add("report", work, every=1)
            await timetable.run()

    with pytest.raises(SystemExit):
        asyncio.run(main())
    assert "done" not in [entry.outcome for entry in blocking.Timetable(zk, "/jobs").history("report")]


def test_an_exit_in_a_turn_ends_an_asyncio_program(server: str) -> None:
    async def work(_: object) -> None:
        sys.exit(3)

    async def main() -> None:
        async with aio.connect(server, **NO_EXPIRY) as zk:
            await aio.Once(zk, "/once").run(work, "today")

    with pytest.raises(SystemExit, match="3"):
        asyncio.run(main())
