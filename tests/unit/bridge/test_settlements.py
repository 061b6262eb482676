"""A settlement or a pause is stored even if its asyncio task is cancelled, or its thread's time runs out."""

import asyncio
import threading

import pytest

from coord import aio, blocking
from tests.support.waiting import WAIT_SECONDS
from tests.unit.bridge.world import join

LIMIT = 10
PERIOD = 3600
RESERVED = 5

CHANGES = {
    "refund": (lambda limiter, reservation, **options: reservation.settle(2, **options), 8),
    "excess": (lambda limiter, reservation, **options: reservation.settle(7, **options), 3),
    "pause": (lambda limiter, reservation, **options: limiter.pause(PERIOD, **options), 0),
}
"""Each call, with the number of permits that are free after it."""

each_change = pytest.mark.parametrize(("change", "free"), CHANGES.values(), ids=CHANGES)


def limiter_of(api, zk):
    return api.RateLimiter(zk, "/rate", LIMIT, PERIOD)


def count_free_permits(world):
    with blocking.connect(world.hosts) as zk:
        for count in range(LIMIT + 1):
            try:
                limiter_of(blocking, zk).acquire(wait=False)
            except blocking.RateLimited:
                return count
    raise AssertionError("the limiter has granted more than its limit")


@each_change
def test_a_cancelled_task_stores_its_change_before_the_client_closes(world, change, free):
    """The trio thread is blocked until the task is cancelled, so it gets the call and its end together."""
    may_continue = threading.Event()

    async def main():
        async with aio.connect(world.hosts) as zk:
            limiter = limiter_of(aio, zk)
            reservation = await aio.MultiRateLimiter(limiter).acquire(RESERVED)
            world.portal.post(may_continue.wait, WAIT_SECONDS)
            loop = asyncio.get_running_loop()
            loop.call_soon(loop.call_soon, may_continue.set)  # after this task has handled its cancellation
            asyncio.current_task().cancel()
            await change(limiter, reservation)

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(main())
    assert count_free_permits(world) == free


@each_change
def test_a_thread_whose_timeout_has_expired_stores_its_change(world, change, free):
    with blocking.connect(world.hosts) as zk:
        limiter = limiter_of(blocking, zk)
        reservation = blocking.MultiRateLimiter(limiter).acquire(RESERVED)
        with pytest.raises(TimeoutError):
            change(limiter, reservation, timeout=0)
    assert count_free_permits(world) == free


@each_change
def test_a_thread_whose_deadline_has_passed_stores_its_change(world, change, free):
    with blocking.connect(world.hosts) as zk:
        limiter = limiter_of(blocking, zk)
        reservation = blocking.MultiRateLimiter(limiter).acquire(RESERVED)
        with pytest.raises(TimeoutError), blocking.fail_after(0):
            change(limiter, reservation)
    assert count_free_permits(world) == free


@each_change
def test_a_change_that_times_out_in_an_outage_is_stored_afterwards(world, in_thread, change, free):
    def time_out():
        with pytest.raises(TimeoutError, match="timed out after 1 s"):
            change(limiter, reservation, timeout=1)

    with blocking.connect(world.hosts, timeout=20) as zk:
        limiter = limiter_of(blocking, zk)
        reservation = blocking.MultiRateLimiter(limiter).acquire(RESERVED)
        world.portal.call(world.server.kill)
        caller = in_thread(time_out)
        world.pass_time_until(lambda: not caller.is_alive())
        join(caller)
        world.portal.call(world.server.start)
        world.pass_time_until(lambda: not zk._real.janitor.pending)
    assert count_free_permits(world) == free
