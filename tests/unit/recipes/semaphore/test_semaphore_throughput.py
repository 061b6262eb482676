"""How many permits a semaphore gives out for calls of about a second, and with how many requests.

The tests run in virtual time, so the results do not depend on the machine.
"""

from __future__ import annotations

from contextlib import suppress
from random import Random

import pytest
import trio

from coord.wire.records import Op
from tests.unit.recipes.semaphore.callers import open_callers, stored

pytestmark = pytest.mark.usefixtures("autojump_clock")


class Load:
    """The calls of several processes, whose round trips take 20 ms."""

    def __init__(self, callers, call_seconds=1.0):
        self.semaphores = []
        self.grants = 0
        self._callers = callers
        self._call_seconds = call_seconds
        self._random = Random(1)

    async def connect(self, processes):
        for _ in range(processes):
            self.semaphores.append(stored(await self._callers.connect(lambda: 0.01)))

    async def call(self, semaphore, timeout=None):
        with suppress(trio.TooSlowError):
            async with semaphore.acquire(timeout=timeout):
                self.grants += 1
                await trio.sleep(self._call_seconds * self._random.uniform(0.5, 1.5))

    def repeat_calls(self, tasks):
        async def repeat(semaphore):
            while True:
                await self.call(semaphore)

        for number in range(tasks):
            self._callers.nursery.start_soon(repeat, self.semaphores[number % len(self.semaphores)])

    async def offer_calls(self, per_second, timeout):
        while True:
            self._callers.nursery.start_soon(self.call, self._random.choice(self.semaphores), timeout)
            await trio.sleep(self._random.expovariate(per_second))

    async def measure(self, seconds=4):
        """Return the grants per second and the requests per grant, after a warm-up."""
        await trio.sleep(2)
        self.grants = 0
        self._callers.reset_counts()
        await trio.sleep(seconds)
        return self.grants / seconds, len(self._callers.requests()) / self.grants


@pytest.mark.slow
@pytest.mark.parametrize(
    ("processes", "tasks", "least"), [(80, 80, 65), (200, 200, 75), (1, 1000, 75)], ids=str
)
async def test_most_of_a_hundred_permits_are_in_use(processes, tasks, least):
    async with open_callers(100) as callers:
        load = Load(callers)
        await load.connect(processes)
        load.repeat_calls(tasks)
        rate, requests = await load.measure()
        assert rate >= least
        assert requests <= 17
        assert sum(proxy.reply_bytes for proxy in callers.proxies.values()) / load.grants < 15_000


@pytest.mark.slow
async def test_an_overloaded_semaphore_keeps_granting_permits_to_callers_with_a_timeout():
    async with open_callers(100) as callers:
        load = Load(callers)
        await load.connect(4)
        callers.nursery.start_soon(load.offer_calls, 150, 1)
        rate, requests = await load.measure()
        assert rate >= 60
        assert requests <= 36


@pytest.mark.slow
async def test_a_request_for_all_permits_is_served_among_busy_callers():
    async with open_callers(20) as callers:
        load = Load(callers, call_seconds=0.5)
        await load.connect(4)
        load.repeat_calls(16)  # Some permits are always free, and some are always in use.
        await trio.sleep(1)
        async with stored(callers.zk).acquire(20, timeout=1.5):
            pass


async def test_nobody_tries_to_pass_or_to_wake_if_the_limit_is_1():
    async with open_callers(1) as callers:
        semaphores = [stored(await callers.connect()) for _ in range(4)]
        for semaphore in semaphores:
            async with semaphore:
                pass
        callers.reset_counts()
        calls = [await callers.call(semaphore) for semaphore in semaphores]
        for call in calls:
            assert call.is_granted
            await call.release()
        requests = callers.requests()
        assert Op.SET_DATA not in requests
        assert len(requests) == 33
