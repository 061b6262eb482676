"""Attempts (``wait=False`` or a timeout of 0) under contention, and timeouts that several waits share.

tests/conformance has the rules that are the same for all recipes.
"""

from __future__ import annotations

from contextlib import asynccontextmanager, suppress

import pytest
import trio

import coord
from coord.recipes.base.attempts import CONTENTION_SECONDS
from coord.recipes.once.layout import turn_key
from coord.wire.records import Op
from recipes import (
    CURATOR,
    KAZOO,
    CyclicBarrier,
    DoubleBarrier,
    Lock,
    MultiLock,
    Once,
    Queue,
    RateLimiter,
    Semaphore,
)
from tests.support.proxy import open_proxy
from tests.unit.recipes.contenders import until_empty, until_waiting

PATH = "/busy"
QUEUE = {KAZOO: f"{PATH}-__lock__", CURATOR: f"{PATH}/locks"}
layouts = pytest.mark.parametrize("layout", [KAZOO, CURATOR], ids=lambda layout: layout.name)
attempts = pytest.mark.parametrize("options", [{"wait": False}, {"timeout": 0}], ids=["no wait", "zero"])


async def enter(block):
    async with block as handle:
        return handle


async def hold(block, task_status=trio.TASK_STATUS_IGNORED):
    async with block:
        task_status.started()
        await trio.sleep_forever()


@asynccontextmanager
async def others():
    """Yield a nursery whose tasks are cancelled at the end of the block."""
    async with trio.open_nursery() as nursery:
        yield nursery
        nursery.cancel_scope.cancel()


async def seconds_until_refused(block, message):
    began = trio.current_time()
    with pytest.raises(trio.WouldBlock, match=message):
        await enter(block)
    return trio.current_time() - began


async def count_successes(count, make_block):
    """Make `count` attempts at the same moment. Those that succeed keep what they have acquired."""
    outcomes, all_done = [], trio.Event()

    def record(outcome):
        outcomes.append(outcome)
        if len(outcomes) == count:
            all_done.set()

    async def attempt():
        try:
            async with make_block():
                record(True)
                await all_done.wait()
        except (trio.WouldBlock, trio.TooSlowError):
            record(False)

    async with trio.open_nursery() as nursery:
        for _ in range(count):
            nursery.start_soon(attempt)
    return sum(outcomes)


# -- semaphores ----------------------------------------------------------------------------------------


@pytest.mark.sampled
@layouts
@attempts
@pytest.mark.parametrize("limit", [5, 100])
async def test_simultaneous_attempts_get_all_free_permits(zk, layout, options, limit):
    semaphore = Semaphore(zk, PATH, limit, layout=layout)
    assert await count_successes(12, lambda: semaphore.acquire(**options)) == min(12, limit)
    await until_empty(zk, QUEUE[layout])


@layouts
async def test_an_attempt_does_not_overtake_a_waiter_for_several_permits(zk, layout):
    semaphore = Semaphore(zk, PATH, 2, layout=layout)
    async with others() as nursery:
        await nursery.start(hold, semaphore)
        nursery.start_soon(hold, semaphore.acquire(2))
        await until_waiting(zk, QUEUE[layout], 1)
        seconds = await seconds_until_refused(semaphore.acquire(wait=False), "other clients are waiting")
        assert CONTENTION_SECONDS <= seconds < 2 * CONTENTION_SECONDS
        await until_waiting(zk, QUEUE[layout], 1)
        assert len(await semaphore.holders()) == 1


async def test_an_attempt_in_the_queue_is_refused_soon_after_the_last_permit_is_taken(zk):
    semaphore = Semaphore(zk, PATH, 1)

    async def take_the_permit_and_stay_at_the_head(task_status):
        async with Lock(zk, QUEUE[KAZOO]):  # as two clients of kazoo would
            task_status.started()
            await until_waiting(zk, QUEUE[KAZOO], 2)
            await zk.create(f"{PATH}/{'0' * 32}", ephemeral=True)
            await trio.sleep_forever()

    async with others() as nursery:
        await nursery.start(take_the_permit_and_stay_at_the_head)
        seconds = await seconds_until_refused(semaphore.acquire(wait=False), "not have enough free permits")
        assert seconds < CONTENTION_SECONDS / 2


@pytest.mark.parametrize(("ahead", "succeeds"), [(4, True), (12, False)])
async def test_an_attempt_stays_in_a_moving_queue_for_half_the_session_timeout(hosts, zk, ahead, succeeds):
    async def pass_slowly():
        async with Lock(zk, QUEUE[KAZOO]):
            await trio.sleep(CONTENTION_SECONDS / 2)

    async with coord.connect(hosts, timeout=8) as client, others() as nursery:
        for _ in range(ahead):
            nursery.start_soon(pass_slowly)
        await until_waiting(zk, QUEUE[KAZOO], ahead)
        attempt = Semaphore(client, PATH, 1).acquire(wait=False)
        if succeeds:
            assert await enter(attempt)
        else:
            assert 4 <= await seconds_until_refused(attempt, "other clients are waiting") < 5


# -- other recipes -------------------------------------------------------------------------------------


@attempts
async def test_simultaneous_attempts_get_all_items_and_all_rate_permits(zk, options):
    await Queue(zk, PATH).put_all([b"item"] * 8)
    assert await count_successes(12, lambda: Queue(zk, PATH).take(**options)) == 8

    @asynccontextmanager
    async def rate_permit():
        yield await RateLimiter(zk, "/rate", 8, 3600).acquire(**options)

    assert await count_successes(12, rate_permit) == 8


async def test_simultaneous_attempts_enter_a_double_barrier_that_lacks_one_member(zk):
    async with others() as nursery:
        nursery.start_soon(enter, DoubleBarrier(zk, PATH, 2, layout=KAZOO))
        await until_waiting(zk, PATH, 1)
        assert (
            await count_successes(4, lambda: DoubleBarrier(zk, PATH, 2, layout=KAZOO).enter(timeout=0)) == 4
        )


async def test_an_attempt_enters_a_cyclic_barrier_that_lacks_one_member(zk):
    async with trio.open_nursery() as nursery:
        for _ in range(2):
            nursery.start_soon(enter, CyclicBarrier(zk, PATH, 3))
        await until_waiting(zk, f"{PATH}/cyclic-barrier/members", 2)
        assert await enter(CyclicBarrier(zk, PATH, 3).enter(timeout=0))


@attempts
@pytest.mark.parametrize("hangs", [False, True])
async def test_a_worker_that_looks_up_a_completed_turn_does_not_make_the_job_busy(zk, options, hangs):
    job = Once(zk, PATH)
    await enter(job.turn("monday"))
    name = f"{PATH}/lock/{turn_key('monday')}-{'0' * 32}__lock__"
    worker = await zk.create(name, ephemeral=True, sequential=True, make_parents=True)

    async def finish():
        await trio.sleep(CONTENTION_SECONDS / 2)
        await zk.delete(worker)

    async with others() as nursery:
        if hangs:
            with pytest.raises((trio.WouldBlock, trio.TooSlowError), match="busy with another turn"):
                await enter(job.turn("tuesday", **options))
        else:
            nursery.start_soon(finish)
            assert await enter(job.turn("tuesday", **options))


@pytest.mark.parametrize("parallel", [False, True])
async def test_an_attempt_raises_while_another_worker_runs_the_same_turn(zk, parallel):
    job = Once(zk, PATH, parallel=parallel)
    async with others() as nursery:
        await nursery.start(hold, job.turn("monday"))
        with pytest.raises(trio.WouldBlock, match="busy with the requested turn"):
            await enter(job.turn("monday", wait=False))
        with pytest.raises(trio.TooSlowError, match="busy with the requested turn"):
            await enter(job.turn("monday", timeout=0))


async def test_a_timeout_of_zero_respects_the_backoff_of_a_failed_item(zk):
    queue = Queue(zk, PATH)
    await queue.put(b"item")
    for _ in range(3):
        with suppress(ZeroDivisionError):
            async with queue.take():
                raise ZeroDivisionError
    with pytest.raises(trio.TooSlowError, match="has no item"):
        await enter(queue.take(timeout=0))
    assert await enter(queue.take(wait=False, timeout=0))
    with pytest.raises(trio.WouldBlock):
        await enter(queue.take(wait=False, timeout=0))


async def test_an_attempt_waits_for_a_slow_server(hosts, zk):
    await Queue(zk, PATH).put(b"item")
    async with (
        open_proxy(hosts) as proxy,
        coord.connect(proxy.hosts, timeout=30) as slow,
        others() as nursery,
    ):
        arrived = proxy.hold(Op.MULTI)

        async def delay():
            await arrived.wait()
            await trio.sleep(3)
            proxy.let_pass()

        nursery.start_soon(delay)
        assert await enter(Queue(slow, PATH).take(timeout=0))


# -- shared timeouts -----------------------------------------------------------------------------------


async def test_the_locks_of_a_multi_lock_share_its_timeout(zk):
    async def hold_briefly(task_status):
        with trio.move_on_after(2):
            await hold(Lock(zk, "/a"), task_status)

    async with others() as nursery:
        await nursery.start(hold, Lock(zk, "/b"))
        await nursery.start(hold_briefly)
        began = trio.current_time()
        with pytest.raises(trio.TooSlowError, match="/b was not granted within 3 s"):
            await enter(MultiLock(Lock(zk, "/a"), Lock(zk, "/b")).acquire(timeout=3))
        assert 3 <= trio.current_time() - began < 4


async def test_an_expired_timeout_does_not_become_an_attempt(zk):
    """An attempt could wait for the server for a whole session timeout."""
    await trio.sleep(1)  # from now on, adding the smallest float does not change the time
    for block in (MultiLock(Lock(zk, "/a")).acquire, Once(zk, PATH, within=1).turn):
        with pytest.raises(trio.TooSlowError):
            await enter(block(timeout=5e-324))
