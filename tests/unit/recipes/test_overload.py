"""`Lock`, `Semaphore` and `Queue` keep their throughput when they get twice the calls that they can serve."""

from __future__ import annotations

from functools import partial

import pytest
import trio

from recipes import Lock, Queue, Semaphore
from tests.support.latency import distant_clients
from tests.unit.recipes.faults import open_world
from tests.unit.recipes.overload import PROCESSES, ROUND_TRIP, grants_per_second, offer

PATH = "/busy"
TIMEOUT = 0.3
SECONDS = 1.5

pytestmark = pytest.mark.usefixtures("autojump_clock")


async def use(acquire, timeout):
    async with acquire(timeout=timeout):
        pass


@pytest.mark.slow
@pytest.mark.parametrize("timeout", [None, TIMEOUT])
@pytest.mark.parametrize(
    ("recipe", "capacity"),
    [(Lock, 1 / ROUND_TRIP), (partial(Semaphore, limit=5), 1 / (2 * ROUND_TRIP))],
    ids=["Lock", "Semaphore"],
)
async def test_an_overloaded_wait_queue_grants_as_much_as_a_single_caller_gets(recipe, capacity, timeout):
    """A single caller gets half of the capacity, because its requests do not overlap with those of others."""
    async with distant_clients(PROCESSES, ROUND_TRIP) as clients:
        calls = [partial(use, recipe(zk, PATH).acquire, timeout) for zk in clients]
        outcomes = await offer(calls, 2 * capacity, SECONDS)
    assert grants_per_second(outcomes, 2 * TIMEOUT, SECONDS) >= (0.5 if timeout else 0.9) * capacity
    assert all(outcome.ended - outcome.began >= TIMEOUT for outcome in outcomes if not outcome.is_granted)
    if timeout:
        assert max(outcome.ended - outcome.began for outcome in outcomes if outcome.is_granted) < 2 * TIMEOUT


@pytest.mark.slow
@pytest.mark.parametrize("timeout", [None, TIMEOUT])
async def test_a_queue_with_too_many_consumers_delivers_its_items_as_they_arrive(timeout):
    rate = 25

    async def produce(queue):
        while True:
            nursery.start_soon(queue.put, b"job")
            await trio.sleep(1 / rate)

    async with (
        distant_clients(PROCESSES + 1, ROUND_TRIP) as (producer, *clients),
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(produce, Queue(producer, PATH))
        outcomes = await offer(
            [partial(use, Queue(zk, PATH).take, timeout) for zk in clients], 2 * rate, SECONDS
        )
        nursery.cancel_scope.cancel()
    assert grants_per_second(outcomes, 2 * TIMEOUT, SECONDS) >= 0.8 * rate


@pytest.mark.parametrize("timeout", [0.1, 5])
async def test_timeouts_behind_a_lasting_holder_are_exact_and_name_it(timeout):
    async def hold():
        async with lock.acquire(timeout=timeout):
            await trio.sleep(2 * timeout)

    async def time_out():
        began = trio.current_time()
        with pytest.raises(trio.TooSlowError, match="held by session"):
            await use(lock.acquire, timeout)
        assert trio.current_time() - began == pytest.approx(timeout)

    async with open_world(0) as world, trio.open_nursery() as nursery:
        lock = Lock(world.zk, PATH)
        async with lock:
            for call in (hold, time_out, time_out, time_out):
                nursery.start_soon(call)
                await trio.sleep(timeout / 10)
