"""An observer sees no error for an outcome that a recipe expects, but sees the program's own failures."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from unittest.mock import create_autospec

import pytest
import trio
import trio.lowlevel

import coord
from coord.recipes import (
    KAZOO,
    Barrier,
    Counter,
    CyclicBarrier,
    DoubleBarrier,
    Lease,
    Lock,
    MultiRateLimiter,
    Once,
    Party,
    Queue,
    RateLimiter,
    ReadWriteLock,
    Retry,
    Semaphore,
    Timetable,
)
from tests.support.recording import Recorder
from tests.support.waiting import until

Work = Callable[[], Awaitable[None]]
Use = Callable[[coord.Client, Work], Awaitable[None]]
PATH = "/missing/parents/recipe"


def failures(seen: Recorder) -> list[tuple[str, str, str]]:
    requests = [(operation, path, error) for _, operation, path, _, error in seen.of("request_ended")]
    return [request for request in requests if request[2] not in ("", "Cancelled")]


async def use_barrier(zk: coord.Client, work: Work) -> None:
    await Barrier(zk, PATH).close()
    await work()
    await Barrier(zk, PATH).open()


async def use_counter(zk: coord.Client, work: Work) -> None:
    await Counter(zk, PATH).add(1)
    await work()


async def use_cyclic_barrier(zk: coord.Client, work: Work) -> None:
    async with CyclicBarrier(zk, PATH, 2) as member:
        await member.wait()
        await work()


async def use_double_barrier(zk: coord.Client, work: Work) -> None:
    async with DoubleBarrier(zk, PATH, 2, layout=KAZOO):
        await work()


async def use_lease(zk: coord.Client, work: Work) -> None:
    await Lease(zk, PATH, 60, holder="me").take()
    await work()


async def use_lock(zk: coord.Client, work: Work) -> None:
    async with Lock(zk, PATH):
        await work()


async def use_multi_rate_limiter(zk: coord.Client, work: Work) -> None:
    limiters = [RateLimiter(zk, f"{PATH}/{name}", 2, 1) for name in ("tenant", "all")]
    reservation = await MultiRateLimiter(*limiters).acquire(2, 1)
    await work()
    await reservation.settle(1, 2)


async def use_once(zk: coord.Client, work: Work) -> None:
    async with Once(zk, PATH).turn("today"):
        await work()


async def use_party(zk: coord.Client, work: Work) -> None:
    async with Party(zk, PATH).join(b"member"):
        await work()


async def use_queue(zk: coord.Client, work: Work) -> None:
    queue = Queue(zk, PATH)
    with suppress(trio.TooSlowError):
        async with queue.take(timeout=1):
            pass
    await queue.put(b"item", delay=1)
    async with queue.take():
        await work()


async def use_rate_limiter(zk: coord.Client, work: Work) -> None:
    await RateLimiter(zk, PATH, 1, 1).acquire()
    await work()


async def use_rate_limiter_pause(zk: coord.Client, work: Work) -> None:
    await RateLimiter(zk, PATH, 1, 1).pause(1)
    await work()


async def use_read_write_lock(zk: coord.Client, work: Work) -> None:
    async with ReadWriteLock(zk, PATH).write:
        await work()


async def use_semaphore(zk: coord.Client, work: Work) -> None:
    async with Semaphore(zk, PATH, 1):
        await work()


@pytest.mark.parametrize("use", [use for name, use in globals().items() if name.startswith("use_")])
async def test_only_the_programs_own_requests_fail(hosts: str, use: Use) -> None:
    seen = Recorder()

    async def worker() -> None:
        async with coord.connect(hosts, observer=seen, timeout=30) as zk:

            async def work() -> None:
                with pytest.raises(coord.NoNode):
                    await zk.get("/own")

            await use(zk, work)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(worker)
        nursery.start_soon(worker)
    assert failures(seen) == [("get", "/own", "NoNode")] * 2


async def test_a_conflict_that_the_program_retries_is_an_error(hosts: str) -> None:
    seen = Recorder()
    async with coord.connect(hosts, observer=seen, timeout=30) as zk:
        await zk.create("/own")
        with Retry(coord.NodeExists):
            await zk.create("/own")
    assert failures(seen) == [("create", "/own", "NodeExists")]


async def test_a_lost_race_for_a_job_is_no_error(hosts: str) -> None:
    seen = Recorder()
    claim = f"{PATH}/report/timetable/running"

    async def report(run: object) -> None:
        pass

    def has_tried_to_claim() -> bool:
        return ("create", claim) in [request[1:3] for request in seen.of("request_ended")]

    async with (
        coord.connect(hosts, timeout=30) as winner,
        coord.connect(hosts, observer=seen, timeout=30) as zk,
        trio.open_nursery() as nursery,
    ):
        await winner.create(claim, ephemeral=True, make_parents=True)
        timetable = Timetable(zk, PATH)
        timetable.add("report", report, cron="@yearly")
        nursery.start_soon(timetable.run)
        await until(has_tried_to_claim, "an attempt to claim the job")
        timetable.stop()
    assert failures(seen) == []


async def test_removing_an_unknown_job_is_an_error(hosts: str) -> None:
    seen = Recorder()
    async with coord.connect(hosts, observer=seen, timeout=30) as zk:
        with pytest.raises(coord.NoNode):
            await Timetable(zk, PATH).remove("unknown")
    assert [error for _, _, error in failures(seen)] == ["NoNode"]


async def test_a_denied_request_of_a_recipe_is_an_error(hosts: str) -> None:
    seen = Recorder()
    async with coord.connect(hosts, observer=seen, timeout=30) as zk:
        await zk.create("/counter", acl=[coord.ACL(coord.Perms.ADMIN, coord.Id("world", "anyone"))])
        with pytest.raises(coord.NoAuth):
            await Counter(zk, "/counter").add(1)
    assert failures(seen) == [("get", "/counter", "NoAuth")]


async def test_a_program_can_pass_a_mock_of_the_client() -> None:
    zk = create_autospec(coord.Client, instance=True)
    await Barrier(zk, PATH).close()
    zk.create.assert_awaited_once()
