"""Under a load that a recipe can sustain, no call starves, and a lost race causes no long pause."""

from __future__ import annotations

import random
from functools import partial

import pytest
import trio

from coord import BadVersion, NodeExists
from coord.client.retry import Retry, idempotent
from recipes import Counter, Lock, Queue, RateLimiter, ReadWriteLock, Semaphore
from tests.support.latency import distant_clients

pytestmark = pytest.mark.usefixtures("autojump_clock")

PATH = "/path"
CLIENTS = 32
ROUND_TRIP = 0.004
RACES = 30


async def hold(lock):
    async with lock.acquire():
        await trio.sleep(ROUND_TRIP)


async def read_or_write(lock):
    await hold(lock.write if random.random() < 0.2 else lock.read)


async def put_and_take(queue):
    await queue.put(b"")
    async with queue.take():
        pass


@pytest.mark.slow
@pytest.mark.parametrize(
    ("make", "use", "calls_per_second"),
    [
        (Lock, hold, 50),
        (ReadWriteLock, read_or_write, 100),
        (lambda zk, path: Semaphore(zk, path, 4), hold, 40),
        (Counter, lambda counter: counter.add(1), 50),
        (partial(RateLimiter, limit=100_000, period=60), lambda limiter: limiter.acquire(wait=False), 400),
        (Queue, put_and_take, 50),
    ],
    ids=["Lock", "ReadWriteLock", "Semaphore", "Counter", "RateLimiter", "Queue"],
)
async def test_the_slowest_call_is_bounded(make, use, calls_per_second):
    arrivals = random.Random(0)
    durations = []

    async def call(recipe):
        began = trio.current_time()
        await use(recipe)
        durations.append(trio.current_time() - began)

    async with distant_clients(CLIENTS, ROUND_TRIP) as clients:
        recipes = [make(zk, PATH) for zk in clients]
        for recipe in recipes:
            await use(recipe)
        with trio.fail_after(60):
            async with trio.open_nursery() as nursery:
                for _ in range(3 * calls_per_second):
                    nursery.start_soon(call, arrivals.choice(recipes))
                    await trio.sleep(arrivals.expovariate(calls_per_second))
    assert max(durations) < 1.5


async def with_retry(step):
    while True:
        with Retry(BadVersion, NodeExists):
            return await step()


async def with_idempotent(step):
    await idempotent(BadVersion, NodeExists)(step)()


async def pauses_of(loop, write, *, changed, changes):
    """Return the pauses of a loop in which `write` always fails. In the first `changes` attempts, another
    client sets the znode `changed` after the loop has read it."""
    pauses = []
    async with distant_clients(2, ROUND_TRIP) as (zk, rival):
        for path in {PATH, changed}:
            await zk.create(path)
        reply_due = trio.current_time()

        async def step():
            nonlocal reply_due
            pauses.append(trio.current_time() - reply_due)
            if len(pauses) > RACES:
                return
            _, stat = await zk.get(changed)
            if len(pauses) <= changes:
                async with trio.open_nursery() as nursery:  # a write by this task would end its backoff
                    nursery.start_soon(rival.set, changed, b"")
            reply_due = trio.current_time() + ROUND_TRIP
            await write(zk, stat.version)

        await loop(step)
    return pauses


async def compare_and_set(zk, version):
    await zk.set(PATH, b"", version=version)


async def create(zk, _version):
    await zk.create(PATH)


@pytest.mark.parametrize("loop", [with_retry, with_idempotent])
class TestOwnLoops:
    async def test_lost_races_cause_only_short_pauses(self, loop):
        pauses = await pauses_of(loop, compare_and_set, changed=PATH, changes=RACES)
        assert len(pauses) > RACES
        assert max(pauses) < 0.02

    @pytest.mark.slow
    async def test_a_stuck_loop_that_reads_a_busy_znode_does_not_spin(self, loop):
        pauses = await pauses_of(loop, create, changed="/busy", changes=RACES)
        assert min(pauses[-10:]) > 0.003

    @pytest.mark.slow
    async def test_the_pauses_grow_when_the_changes_end(self, loop):
        pauses = await pauses_of(loop, create, changed=PATH, changes=RACES // 2)
        assert pauses[-1] > 0.4
