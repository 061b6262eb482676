"""`Timetable` with several workers: one of them runs each due time, despite faults."""

# ruff: noqa: PT012 (the whole `async with` block is expected to raise)

from __future__ import annotations

from collections.abc import Awaitable, Callable
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
import trio

import coord
import coord.aio
from coord import Client
from coord.recipes.timetables.worker import time_of_day
from coord.testing import embedded_server
from coord.wire.records import Op
from recipes import LockLost, Once, Run, RunRecord, Timetable
from tests.support.proxy import Proxy, open_proxy
from tests.support.recording import Recorder
from tests.support.servers import Implementation, chosen_implementation
from tests.support.waiting import until
from tests.unit.recipes.faults import cancel_everywhere
from tests.unit.recipes.timetables.workers import MINUTE, Log, working

pytestmark = pytest.mark.skipif(
    chosen_implementation() is not Implementation.COORD,
    reason="hours pass, which only virtual time can do quickly",
)

PATH = "/jobs"
BY_HAND = {"every": 10**9}
"""for a job that is due only when somebody starts it"""


@pytest.fixture
def tick_time() -> float:
    return 5.0


def timetable(zk: Client, work: Callable[[Run], Awaitable[object]], **options: Any) -> Timetable:
    """With one job, which is due each minute unless `options` say something else."""
    clock = options.pop("clock", time_of_day)
    made = Timetable(zk, PATH, identifier=options.pop("name", "me"), clock=clock)
    made.add("report", work, **{"every": 60, **options})
    return made


async def outcomes(zk: Client) -> list[tuple[str, str, int]]:
    """The oldest first."""
    history = await Timetable(zk, PATH).history("report")
    return [(record.worker, record.outcome, record.attempt) for record in reversed(history)]


@pytest.mark.slow
async def test_several_workers_share_the_due_times(hosts: str) -> None:
    log = Log()
    async with trio.open_nursery() as nursery:

        async def worker(name: str) -> None:
            async with coord.connect(hosts, timeout=30) as zk:
                await timetable(zk, log.work(name), name=name, every=1).run()

        for name in "abc":
            nursery.start_soon(worker, name)
        await trio.sleep(60)
        nursery.cancel_scope.cancel()
    assert len(log.done) > 50
    log.assert_each_once(timedelta(seconds=1))
    assert {name for name, _ in log.done} == set("abc")


@pytest.mark.slow
async def test_the_history_says_who_did_it_when_and_for_how_long(zk: Client) -> None:
    async def work(run: Run) -> None:
        await trio.sleep(7)
        if run.due.minute % 2:
            raise ValueError("no disk")

    async def has_run_twice() -> bool:
        return len(await mine.history("report")) >= 2

    mine = timetable(zk, work)
    async with working(mine):
        await until(has_run_twice, interval=1)
    last, first = await mine.history("report", 2)
    odd, even = (last, first) if last.due.minute % 2 else (first, last)
    assert (odd.outcome, odd.error, even.outcome, even.error) == ("failed", "ValueError: no disk", "done", "")
    for record in (last, first):
        assert record.worker == "me"
        assert record.seconds == pytest.approx(7, abs=0.1)
        assert record.due <= record.began < record.due + timedelta(seconds=1)
    (status,) = await mine.jobs()
    assert (status.name, status.schedules, status.last) == ("report", ("every 60",), last)
    assert status.next_due == last.due + MINUTE
    assert status.run is None


@pytest.mark.slow
async def test_the_history_has_a_hundred_runs(zk: Client) -> None:
    log = Log()
    mine = timetable(zk, log.work("me"), every=1)
    async with working(mine):
        await trio.sleep(250)
    history = await mine.history("report")
    assert [record.due for record in history] == log.due[:-101:-1]
    assert await mine.history("report", 0) == []


@pytest.mark.slow
async def test_after_a_crash_the_next_worker_does_it_again_and_the_history_names_it(
    hosts: str, zk: Client
) -> None:
    began = trio.Event()

    async def work(run: Run) -> None:
        began.set()
        await trio.sleep_forever()

    log = Log()
    async with open_proxy(hosts) as proxy, trio.open_nursery() as nursery:

        async def doomed() -> None:
            async with coord.connect(proxy.hosts, timeout=10) as other:
                await timetable(other, work, name="doomed", **BY_HAND).run()

        nursery.start_soon(doomed)
        await trio.sleep(1)
        await Timetable(zk, PATH).start("report")
        await began.wait()
        proxy.close()
        nursery.cancel_scope.cancel()
    async with working(timetable(zk, log.work("heir"), name="heir", **BY_HAND)):
        await trio.sleep(30)
    assert await outcomes(zk) == [("doomed", "interrupted", 1), ("heir", "done", 2)]


@pytest.mark.slow
async def test_a_worker_that_loses_the_right_is_stopped(zk: Client) -> None:
    stopped = 0

    async def work(run: Run) -> None:
        nonlocal stopped
        if run.attempt == 1:
            try:
                await zk.delete(run.grant.path)
                await trio.sleep_forever()
            finally:
                stopped += 1
                assert run.lost
                with pytest.raises(LockLost):
                    run.ensure()

    async with working(mine := timetable(zk, work, **BY_HAND)):
        await mine.start("report")
        await trio.sleep(70)
    assert stopped == 1
    assert await outcomes(zk) == [("me", "interrupted", 1), ("me", "done", 2)]


async def test_a_worker_that_stops_in_good_order_leaves_the_run_to_the_next_at_once(zk: Client) -> None:
    async def work(run: Run) -> None:
        await trio.sleep_forever()

    async with working(mine := timetable(zk, work, name="old", **BY_HAND)):
        await mine.start("report")
        await trio.sleep(60)
    log = Log()
    async with working(timetable(zk, log.work("new"), name="new", **BY_HAND)):
        await trio.sleep(1)
    assert len(log.done) == 1


async def test_a_function_that_fails_because_it_is_stopped_ends_nothing_else(zk: Client) -> None:
    async def work(run: Run) -> None:
        if run.attempt == 1:
            try:
                await zk.delete(run.grant.path)
                await trio.sleep_forever()
            finally:
                raise ValueError("while it was stopped")

    async with working(mine := timetable(zk, work, **BY_HAND)):
        await mine.start("report")
        await trio.sleep(10)
    assert await outcomes(zk) == [("me", "interrupted", 1), ("me", "done", 2)]


@pytest.mark.slow
async def test_a_job_that_the_server_refuses_stops_no_other(
    zk: Client, caplog: pytest.LogCaptureFixture
) -> None:
    log = Log()
    mine = timetable(zk, log.work("me"), **BY_HAND)
    mine.add("other", log.work("other"), every=60)
    await zk.create(PATH)
    await zk.create("/jobs/report", acl=coord.READ_ACL)
    async with working(mine):
        await trio.sleep(130)
    assert {name for name, _ in log.done} == {"other"}
    assert "this worker cannot start /jobs/report: " in caplog.text


@pytest.mark.slow
async def test_wherever_it_is_cancelled_the_next_worker_does_it_at_once(zk: Client) -> None:
    log = Log()

    async def attempt() -> None:
        with trio.move_on_after(3):
            await timetable(zk, log.work("me"), **BY_HAND).run()

    async def nothing_stays() -> None:
        await zk.janitor.idle()
        assert await zk.exists("/jobs/report/timetable/running") is None
        await Timetable(zk, PATH).start("report")

    await attempt()
    await nothing_stays()
    assert await cancel_everywhere(attempt, nothing_stays) > 10
    assert log.done


async def test_an_observer_is_notified_of_runs(hosts: str) -> None:
    heard: list[tuple[str, str, str]] = []

    class Ears(coord.Observer):
        def granted(self, recipe: str, path: str, waited: float) -> None:
            heard.append(("granted", recipe, path))

        def released(self, recipe: str, path: str, held: float) -> None:
            heard.append(("released", recipe, path))

    async with (
        coord.connect(hosts, observer=Ears()) as zk,
        working(mine := timetable(zk, Log().work("me"), **BY_HAND)),
    ):
        heard.clear()  # the new schedule was written
        await mine.start("report")
        await trio.sleep(1)
    assert heard == [("granted", "Timetable", "/jobs/report"), ("released", "Timetable", "/jobs/report")]


# -- what is written exactly once -------------------------------------------------------------------------


@pytest.mark.slow
async def test_the_transaction_of_a_run_marks_it_as_done(zk: Client) -> None:
    async def work(run: Run) -> None:
        async with run.transaction() as writes:
            writes.create("/effect-", sequential=True)
            writes.check("/")
        assert str(writes.results[0]).startswith("/effect-")
        with pytest.raises(RuntimeError, match="has already committed its transaction"):
            run.transaction()
        await zk.delete(run.grant.path)  # as if it had died here
        await trio.sleep_forever()

    async with working(mine := timetable(zk, work, **BY_HAND)):
        await mine.start("report")
        await trio.sleep(100)
    assert len([name for name in await zk.children("/") if name.startswith("effect")]) == 1
    assert await outcomes(zk) == [("me", "done", 1)]


@pytest.mark.slow
async def test_a_failed_write_leaves_the_run_as_it_was(zk: Client) -> None:
    async def work(run: Run) -> None:
        with pytest.raises(coord.NoNode):
            async with run.transaction() as writes:
                writes.create("/effect")
                writes.delete("/nothing")
        with pytest.raises(ZeroDivisionError):
            async with run.transaction() as writes:
                writes.create("/effect")
                raise ZeroDivisionError
        async with run.transaction() as writes:
            writes.create("/effect")

    async with working(mine := timetable(zk, work, **BY_HAND)):
        await mine.start("report")
        await trio.sleep(60)
    assert await zk.exists("/effect")
    assert await outcomes(zk) == [("me", "done", 1)]


@pytest.mark.sampled
@pytest.mark.parametrize("op", [Op.CREATE2, Op.MULTI])
@pytest.mark.parametrize("number", [1, 2, 3])
async def test_after_a_lost_reply_nothing_is_done_twice(hosts: str, zk: Client, op: Op, number: int) -> None:
    """The claim, the begin, the run's transaction, the end."""
    seen = 0

    def watch(proxy: Proxy) -> None:
        proxy.swallow_reply(op)

    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=10) as client:

        async def work(run: Run) -> None:
            nonlocal seen
            seen += 1
            if number == 2:
                watch(proxy)
            async with run.transaction() as writes:
                writes.create("/effect-", sequential=True)
            if number == 3:
                watch(proxy)

        async with working(timetable(client, work, **BY_HAND)):
            if number == 1:
                watch(proxy)
            await Timetable(zk, PATH).start("report")
            await trio.sleep(80)
            if op is Op.MULTI or number == 1:
                assert proxy.lost.is_set()
    assert seen == 1
    assert len([name for name in await zk.children("/") if name.startswith("effect")]) == 1
    assert await outcomes(zk) == [("me", "done", 1)]


# -- failures ---------------------------------------------------------------------------------------------


@pytest.mark.slow
async def test_a_failure_is_tried_again_if_the_job_says_so(
    zk: Client, caplog: pytest.LogCaptureFixture
) -> None:
    async def work(run: Run) -> None:
        raise ValueError("no disk")

    async with working(mine := timetable(zk, work, tries=3, **BY_HAND)):
        await mine.start("report")
        await trio.sleep(100)
    assert await outcomes(zk) == [("me", "failed", 1), ("me", "failed", 2), ("me", "failed", 3)]
    assert "/jobs/report failed (scheduled for " in caplog.text
    assert "no disk" in caplog.text


@pytest.mark.slow
async def test_an_exit_ends_the_run_and_not_the_worker(zk: Client) -> None:
    async def work(run: Run) -> None:
        raise SystemExit(3 if run.due.minute % 2 else 0)

    mine = timetable(zk, work)
    async with working(mine):
        await trio.sleep(130)
    assert {record.error for record in await mine.history("report")} == {"", "exit status 3"}


async def test_an_interruption_ends_the_worker(zk: Client) -> None:
    async def work(run: Run) -> None:
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        await timetable(zk, work).run()


@pytest.mark.parametrize("time_limit", [None, 60])
async def test_a_job_that_completes_during_a_shutdown_is_done(zk: Client, time_limit: float | None) -> None:
    async def work(run: Run) -> None:
        with trio.CancelScope(shield=True):
            await trio.sleep(10)

    async with working(timetable(zk, work, every=1, time_limit=time_limit)):
        await trio.sleep(5)
    assert await outcomes(zk) == [("me", "done", 1)]
    assert (await Timetable(zk, PATH).jobs())[0].run is None, "the next run has not been begun"


async def test_a_deployment_with_stop_repeats_nothing(zk: Client) -> None:
    started = []

    async def work(run: Run) -> None:
        started.append(run.due)
        await trio.sleep(7)

    for _ in range(3):
        workers = [timetable(zk, work, every=5, overrun=100) for _ in range(2)]
        workers[0].add("idle", work, **BY_HAND)
        with trio.fail_after(20):
            async with trio.open_nursery() as nursery:
                for worker in workers:
                    nursery.start_soon(worker.run)
                await trio.sleep(10)
                for worker in workers:
                    worker.stop()
    assert len(set(started)) == len(started) >= 3
    assert await outcomes(zk) == [("me", "done", 1)] * len(started)
    assert (await Timetable(zk, PATH).jobs())[1].run is None


@pytest.mark.sampled
@pytest.mark.parametrize("turns", range(0, 60, 6))
async def test_stop_between_claiming_and_starting_leaves_no_interrupted_run(zk: Client, turns: int) -> None:
    log = Log()
    mine = timetable(zk, log.work("me", 1), **BY_HAND)
    with trio.fail_after(10):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(mine.run)
            await trio.sleep(1)
            await mine.start("report")
            for _ in range(turns):
                await trio.lowlevel.checkpoint()
            mine.stop()
    assert await outcomes(zk) == [("me", "done", 1)] * len(log.done)
    assert (await mine.jobs())[0].run is None
    assert not await zk.exists(f"{PATH}/report/timetable/running")


@pytest.mark.slow
@pytest.mark.parametrize(("outage", "expected"), [(8, ["done"]), (30, [])])
async def test_a_stopped_worker_waits_briefly_to_record_its_run(outage: float, expected: list[str]) -> None:
    """Both outages outlast the worker's grant."""

    async def restart() -> None:
        await trio.sleep(outage)
        await server.start()

    async def work(run: Run) -> None:
        await run.verify()
        await server.stop()
        nursery.start_soon(restart)
        mine.stop()

    async with (
        embedded_server(tick_time=1.0) as server,
        coord.connect(server.connect_string, timeout=9) as zk,
    ):
        async with trio.open_nursery() as nursery:
            with trio.fail_after(20):
                await (mine := timetable(zk, work, every=1)).run()
        async with coord.connect(server.connect_string) as reader:
            assert [outcome for _, outcome, _ in await outcomes(reader)] == expected


@pytest.mark.slow
@pytest.mark.parametrize("outage", [5, 30])
async def test_an_outage_at_the_end_of_a_run_neither_repeats_nor_skips_runs(outage: float) -> None:
    """The longer outage outlasts the worker's grant."""
    log, stopped = Log(), trio.Event()

    async def work(run: Run) -> None:
        if not log.done:
            await server.stop()
            stopped.set()
        await log.work("me")(run)

    async with (
        embedded_server(tick_time=1.0) as server,
        coord.connect(server.connect_string, timeout=10) as zk,
        working(mine := timetable(zk, work, every=2, overrun=0, missed=0)),
    ):
        await stopped.wait()
        await trio.sleep(outage)
        await server.start()
        await trio.sleep(30)
        assert {entry.outcome for entry in await mine.history("report")} == {"done"}
    assert len(log.done) > 15
    log.assert_each_once(timedelta(seconds=2))


@pytest.mark.slow
async def test_a_failure_whose_reply_is_lost_is_counted_once(hosts: str, zk: Client) -> None:
    async def work(run: Run) -> None:
        if run.attempt == 1:
            proxy.swallow_reply(Op.MULTI)
        raise ValueError("no disk")

    async with (
        open_proxy(hosts) as proxy,
        coord.connect(proxy.hosts, timeout=30) as client,
        working(mine := timetable(client, work, tries=2, **BY_HAND)),
    ):
        await mine.start("report")
        await trio.sleep(100)
    assert await outcomes(zk) == [("me", "failed", 1), ("me", "failed", 2)]


async def test_an_overrun_is_recorded_and_logged(zk: Client, caplog: pytest.LogCaptureFixture) -> None:
    async with working(mine := timetable(zk, Log().work("me", 35), every=10, overrun=0)):
        await trio.sleep(60)
    skip, run = await mine.history("report")
    assert (skip.outcome, skip.error) == ("skipped", "the previous run was still in progress")
    assert (skip.due_s, skip.last_due_s) == (run.due_s + 10, run.due_s + 30)
    assert f"/jobs/report skipped its runs from {skip.due} to " in caplog.text


async def test_a_job_can_be_added_while_the_timetable_runs(zk: Client) -> None:
    log = Log()
    async with working(mine := timetable(zk, log.work("first"), **BY_HAND)):
        for name in ("second", "third"):
            mine.add(name, log.work(name), every=MINUTE)
            await trio.sleep(70)
    assert {name for name, _ in log.done} == {"second", "third"}
    assert len(set(log.done)) == len(log.done)


# -- time limits ------------------------------------------------------------------------------------------


@pytest.mark.slow
async def test_a_run_that_exceeds_its_time_limit_fails(zk: Client, caplog: pytest.LogCaptureFixture) -> None:
    async def work(run: Run) -> None:
        await trio.sleep(61 if run.attempt == 1 else 59)

    async with working(mine := timetable(zk, work, time_limit=MINUTE, tries=2, **BY_HAND)):
        await mine.start("report")
        await trio.sleep(200)
    second, first = await mine.history("report")
    assert (first.outcome, first.error) == ("failed", "TimeoutError: the run exceeded its time limit of 60 s")
    assert first.seconds == pytest.approx(60, abs=0.1)
    assert second.outcome == "done"
    assert caplog.text.count("exceeded its time limit") == 1


@pytest.mark.slow
async def test_a_run_that_ignores_its_time_limit_does_not_block_other_workers(zk: Client) -> None:
    refused = []

    async def hang(run: Run) -> None:
        with trio.CancelScope(shield=True):  # like a thread
            await trio.sleep(100)
            for write in (run.verify, run.transaction().commit, run.grant.transaction().commit):
                with pytest.raises(LockLost, match="exceeded its time limit"):
                    await write()
                refused.append(run.lost)

    async with working(mine := timetable(zk, hang, name="hung", time_limit=5, **BY_HAND)):
        await mine.start("report")
        await trio.sleep(30)
        async with working(timetable(zk, Log().work("next"), name="next", **BY_HAND)):
            await mine.start("report")
            await trio.sleep(1)
            assert await outcomes(zk) == [("hung", "failed", 1), ("next", "done", 1)]
            await trio.sleep(100)
    assert refused == [True] * 3
    assert await outcomes(zk) == [("hung", "failed", 1), ("next", "done", 1)]


# -- by hand ----------------------------------------------------------------------------------------------


@pytest.mark.slow
async def test_manual_runs_and_commands(zk: Client) -> None:
    log = Log()
    mine, boss = timetable(zk, log.work("me")), Timetable(zk, PATH, identifier="boss")
    async with working(mine):
        await boss.pause("report")
        (status,) = await boss.jobs()
        assert (status.paused_by, status.next_due) == ("boss", None)
        before = len(log.done)
        await trio.sleep(130)
        assert len(log.done) == before
        await boss.start("report")
        await trio.sleep(1)
        assert len(log.done) == before + 1
        started = (await boss.history("report"))[0]
        assert (started.by, started.worker) == ("boss", "me")
        resumed = time_of_day()
        await boss.resume("report")
        await trio.sleep(130)
    assert len(log.done) >= before + 3
    assert all(due > resumed for due in log.due[before + 1 :]), "it has missed nothing"
    assert [entry.error for entry in await boss.history("report") if entry.last_due_s] == ["paused by boss"]
    for order in (boss.start, boss.pause, boss.resume, boss.history):
        with pytest.raises(coord.NoNode):
            await order("nothing")


async def test_an_order_during_a_run_is_kept(zk: Client) -> None:
    async def work(run: Run) -> None:
        await trio.sleep(5)

    async with working(mine := timetable(zk, work, **BY_HAND)):
        await mine.start("report")
        await trio.sleep(1)
        await mine.pause("report")
        await trio.sleep(10)
        (status,) = await mine.jobs()
    assert status.paused_by == "me"
    assert status.last is not None
    assert status.last.outcome == "done"


@pytest.mark.slow
async def test_a_command_whose_reply_is_lost_is_applied_once(hosts: str, zk: Client) -> None:
    log = Log()
    async with (
        open_proxy(hosts) as proxy,
        coord.connect(proxy.hosts, timeout=10) as client,
        working(timetable(zk, log.work("me"), **BY_HAND)),
    ):
        proxy.swallow_reply(Op.MULTI)
        await Timetable(client, PATH).start("report")
        assert proxy.lost.is_set()
        await trio.sleep(60)
    assert len(log.done) == 1


async def test_a_run_that_is_skipped_ends_at_once(zk: Client) -> None:
    ended = trio.Event()

    async def work(run: Run) -> None:
        try:
            await trio.sleep_forever()
        finally:
            ended.set()

    async with working(mine := timetable(zk, work, **BY_HAND)):
        await mine.start("report")
        await trio.sleep(1)
        await Timetable(zk, PATH, identifier="boss").skip("report")
        await ended.wait()
        await trio.sleep(100)
    (record,) = await mine.history("report")
    assert (record.outcome, record.error) == ("skipped", "skipped by boss")


async def test_a_job_is_removed(zk: Client) -> None:
    async with working(mine := timetable(zk, Log().work("me"))):
        pass
    assert len(await mine.jobs()) == 1
    await mine.remove("report")
    assert await mine.jobs() == []
    assert await zk.exists("/jobs/report") is None


@pytest.mark.slow
async def test_unsuccessful_runs_are_remembered_for_longer(zk: Client) -> None:
    log = Log()

    async def work(run: Run) -> None:
        await log.work("me")(run)
        if len(log.done) == 1:
            raise ValueError("no disk")

    async with working(mine := timetable(zk, work, every=1)):
        await trio.sleep(150)
    history = await mine.history("report")
    assert len(history) == 101
    assert history[-1].outcome == "failed"


async def test_the_due_time_is_in_the_zone_of_the_job(zk: Client) -> None:
    seen: list[Run] = []

    async def work(run: Run) -> None:
        seen.append(run)

    async with working(mine := timetable(zk, work, every=None, at="00:30", zone="Asia/Kathmandu")):
        await mine.start("report")
        await trio.sleep(1)
    assert seen[0].due.utcoffset() == timedelta(hours=5, minutes=45)
    assert repr(seen[0]).startswith("<Run report 20")


# -- clocks -----------------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize(
    ("seconds", "says"), [(45, "45 s ahead of"), (-45, "45 s behind"), (20, ""), (-20, "")]
)
async def test_a_worker_with_a_wrong_clock_starts_nothing_and_says_so(
    zk: Client, caplog: pytest.LogCaptureFixture, seconds: float, says: str
) -> None:
    await trio.sleep(90 - time_of_day().second)  # ten minutes from a full minute would have eleven due times
    log = Log()
    mine = timetable(zk, log.work("me"), clock=lambda: time_of_day() + timedelta(seconds=seconds))
    async with working(mine):
        await trio.sleep(600)
    if says:
        assert log.done == []
        said = f"this worker cannot start /jobs/report: this worker's clock is {says} the server's"
        assert caplog.text.count(said) == 1
    else:
        assert len(log.done) in (9, 10)
        assert "cannot start" not in caplog.text
        for record in await mine.history("report"):
            assert record.began >= record.due, "the server's clock decides"


@pytest.mark.slow
async def test_a_clock_that_is_set(zk: Client) -> None:
    log, ahead = Log(), timedelta()
    async with working(timetable(zk, log.work("me"), clock=lambda: time_of_day() + ahead)):
        for hours in (0, 1, 0, -1, 0):
            ahead = timedelta(hours=hours)
            await trio.sleep(60 * 5)
    assert len(log.done) > 10
    assert len(set(log.due)) == len(log.due)


# -- deployments ------------------------------------------------------------------------------------------


@pytest.mark.slow
async def test_workers_with_an_old_and_a_new_schedule(zk: Client) -> None:
    log = Log()
    old, new = (
        timetable(zk, log.work("old"), name="old"),
        timetable(zk, log.work("new"), name="new", every=90),
    )
    new.add("second", log.work("second"), every=600)
    async with working(old, new):
        await trio.sleep(900)
    due = sorted(due.timestamp() for worker, due in log.done if worker != "second")
    assert len(due) == len(set(due))
    begin, end = due[0], due[-1]
    assert due == [
        moment for moment in range(int(begin), int(end) + 1) if moment % 60 == 0 or moment % 90 == 0
    ]
    assert [worker for worker, _ in log.done].count("second") in (1, 2)


@pytest.mark.slow
async def test_each_run_happens_once_although_the_server_restarts() -> None:
    log = Log()
    async with (
        embedded_server(tick_time=1.0) as server,
        coord.connect(server.connect_string) as zk,
        working(timetable(zk, log.work("me", 20))),
    ):
        for _ in range(10):
            await trio.sleep(47)
            await server.restart()
        await trio.sleep(60)
    log.assert_each_once()
    assert len(log.due) >= 8


# -- bad input --------------------------------------------------------------------------------------------


async def test_bad_input_is_an_error_at_once(zk: Client) -> None:
    async def work(run: Run) -> None:
        pass

    with pytest.raises(ValueError, match="it must start with '/'"):
        Timetable(zk, "jobs")
    with pytest.raises(TypeError, match=r"import both from `coord\.aio`"):
        Timetable(coord.aio.connect("127.0.0.1:1"), PATH)
    mine = Timetable(zk, PATH)
    with pytest.raises(ValueError, match="/jobs has no jobs yet"):
        await mine.run()
    for name in ("", "a/b", "..", ".orders"):
        with pytest.raises(ValueError, match="invalid job name"):
            mine.add(name, work, every=5)
    for options, message in (
        ({}, "a job needs exactly one of every=, at= and cron=, got none"),
        ({"every": 5, "tries": 0}, "tries must be at least 1, got 0"),
        ({"every": 5, "missed": -1}, "missed must be from 0 to 100, got -1"),
        ({"every": 5, "overrun": 101}, "overrun must be from 0 to 100, got 101"),
        ({"every": 5, "time_limit": 0}, "time_limit must be greater than 0, got 0"),
    ):
        with pytest.raises(ValueError, match=message):
            mine.add("report", work, **options)
    for unusable in (None, lambda: work(None), lambda run, customer: work(run)):
        with pytest.raises(TypeError, match="the job report must be a function that takes one argument"):
            mine.add("report", unusable, every=5)
    mine.add("report", work, every=5)
    with pytest.raises(ValueError, match="/jobs already has a job named 'report'"):
        mine.add("report", work, every=6)


@pytest.mark.slow
async def test_a_state_that_cannot_be_read_stops_only_its_job(
    zk: Client, caplog: pytest.LogCaptureFixture
) -> None:
    log = Log()
    await zk.create("/jobs/report/timetable", b'{"done": []}', make_parents=True)
    mine = timetable(zk, log.work("me"))
    mine.add("other", log.work("other"), every=60)
    async with working(mine):
        await trio.sleep(130)
    assert {name for name, _ in log.done} == {"other"}
    assert "/jobs/report/timetable does not contain a job's state" in caplog.text
    assert [job.name for job in await mine.jobs()] == ["other"]
    assert await Timetable(zk, "/nothing").jobs() == []


async def test_once_and_a_timetable_have_the_same_path_side_by_side(zk: Client) -> None:
    log = Log()
    async with Once(zk, "/jobs/report").turn("monday") as grant:
        assert grant
    async with working(mine := timetable(zk, log.work("me"), **BY_HAND)):
        await mine.start("report")
        await trio.sleep(1)
    async with Once(zk, "/jobs/report").turn("monday") as grant:
        assert grant is None
    assert len(log.done) == 1
    await mine.remove("report")
    assert await zk.exists("/jobs/report")


async def test_the_data_of_the_path_are_the_users(zk: Client) -> None:
    await zk.create(PATH, b"dsn=db1")
    async with working(mine := timetable(zk, Log().work("me"))):
        await mine.pause("report")
    assert (await zk.get(PATH))[0] == b"dsn=db1"


def test_a_record_that_has_no_end() -> None:
    assert RunRecord(1, 60).seconds is None
    assert RunRecord(1, 60).due == datetime(1970, 1, 1, 0, 1, tzinfo=UTC)


async def test_a_command_rereads_only_the_job_that_it_has_changed(hosts: str) -> None:
    seen = Recorder()
    log = Log()
    async with coord.connect(hosts, timeout=30, observer=seen) as zk, coord.connect(hosts) as operator:
        table = Timetable(zk, PATH)
        for number in range(40):
            table.add(f"job{number}", log.work("me"), **BY_HAND)
        async with working(table):
            await trio.sleep(1)
            seen.events.clear()
            await Timetable(operator, PATH).pause("job7")
            await Timetable(operator, PATH).start("job8")
            await trio.sleep(1)
    read = {event[2] for event in seen.of("request_ended") if event[1] == "get"}
    assert {path.split("/")[2] for path in read} == {".orders", "job7", "job8"}
    assert len(log.done) == 1


@pytest.mark.parametrize("limit", [4096, 16384])
async def test_many_jobs_run_on_a_server_with_a_low_limit_for_requests(
    autojump_clock: object, limit: int
) -> None:
    log = Log()
    async with embedded_server(jute_maxbuffer=limit) as server, coord.connect(server.connect_string) as zk:
        table = Timetable(zk, "/jobs-" + "x" * 400)
        for number in range(50):
            table.add(f"job{number}", log.work("me"), **BY_HAND)
        async with working(table):
            await trio.sleep(1)
            with trio.fail_after(5):
                await table.start("job8")
                await until(lambda: log.done)
