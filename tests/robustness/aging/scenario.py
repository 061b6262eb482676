"""Defines a scenario, and runs it on servers in this process.

A scenario is written as a generator. It creates the long-lived objects, and yields a function that runs one
*cycle*. That function gets a new number each time, the *key*, and must leave the live state as it was::

    @scenario()
    async def locks(site, zk):
        async def cycle(key):
            async with recipes.Lock(zk, f"/orders/{key}"):
                pass

        yield cycle

The first census follows a warm-up, in which the caches fill. The second follows three times as many cycles.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

import trio
from trio.testing import MockClock, wait_all_tasks_blocked

import coord
from coord.testing import EmbeddedEnsemble, EmbeddedServer, embedded_ensemble, embedded_server
from tests.robustness.aging.census import Census
from tests.robustness.aging.growth import KnownGrowth, growth_rates, violations
from tests.support.waiting import time_limit

WARM_UP_CYCLES: Final = 15
FEW_WARM_UP_CYCLES: Final = 10
"""The warm-up of a scenario whose cycles are expensive."""
MEASURED_CYCLES_FACTOR: Final = 3

SERVER_SETTINGS: Final = {"tick_time": 2, "watch_history_size_kb": 1, "container_check_interval_ms": 5000}
SETTLING_SECONDS: Final = 70
"""In this much virtual time, sessions expire, empty containers are deleted, and timers end."""

Measure = Callable[[Census, Sequence[range]], list[Counter[str]]]
"""Runs the cycles for each range of keys, and returns the counts after each range."""


@dataclass(frozen=True)
class Scenario:
    measure: Measure
    known: Sequence[KnownGrowth] = ()
    warm_up: int = WARM_UP_CYCLES

    def check(self, census: Census) -> list[str]:
        """Run the scenario, and return its violations of the rule."""
        cycles = MEASURED_CYCLES_FACTOR * self.warm_up
        phases = [range(self.warm_up), range(self.warm_up, self.warm_up + cycles)]
        before, after = self.measure(census, phases)
        return violations(growth_rates(before, after, cycles), self.known)


class Site:
    """The servers of a scenario, and the tasks that run until it ends."""

    def __init__(self, servers: EmbeddedServer | EmbeddedEnsemble, nursery: trio.Nursery) -> None:
        self.servers = servers
        self.hosts = servers.connect_string
        self.start_soon = nursery.start_soon
        self._nursery = nursery

    async def connect(self, **options: Any) -> coord.Client:
        """Return a new client that stays open."""
        return await self.keep(coord.connect(self.hosts, **options))

    async def keep(self, block: AbstractAsyncContextManager[Any]) -> Any:
        """Enter `block` in a new task that never leaves it, and return the block's value."""

        async def stay(task_status: trio.TaskStatus[Any]) -> None:
            async with block as value:
                task_status.started(value)
                await trio.sleep_forever()

        return await self._nursery.start(stay)

    def follow(self, block: AbstractAsyncContextManager[Any]) -> None:
        """Enter `block` in a new task, and discard all values of the channel that it yields."""

        async def read() -> None:
            async with block as channel:
                async for _ in channel:
                    pass

        self.start_soon(read)


async def enter_and_leave(block: AbstractAsyncContextManager[Any]) -> None:
    async with block:
        pass


def members_of(servers: EmbeddedServer | EmbeddedEnsemble) -> Sequence[EmbeddedServer]:
    return servers.members if isinstance(servers, EmbeddedEnsemble) else [servers]


async def take_census(
    census: Census, servers: EmbeddedServer | EmbeddedEnsemble, *, only_coord: bool = False
) -> Counter[str]:
    """Return the counts, as `Census.take` does. Call this in the servers' trio loop."""
    await wait_all_tasks_blocked()  # Other timers may have fired at the same moment.
    for member in members_of(servers):
        member.server.replica.machine.digest  # noqa: B018  This empties the set of znodes to be hashed.
    return census.take(only_coord=only_coord)


def scenario(
    *known: KnownGrowth, members: int = 1, warm_up: int = WARM_UP_CYCLES, **settings: Any
) -> Callable[[Callable[..., Any]], Scenario]:
    """Turn an async generator, which takes a `Site` and a client, into a scenario in virtual time.

    `known` are its exceptions, and `settings` are those of its servers.
    """
    open_servers = embedded_server if members == 1 else partial(embedded_ensemble, members)

    def decorate(generator: Callable[..., Any]) -> Scenario:
        async def measure(census: Census, phases: Sequence[range]) -> list[Counter[str]]:
            counts = []
            async with open_servers(**SERVER_SETTINGS, **settings) as servers, trio.open_nursery() as nursery:
                site = Site(servers, nursery)
                async with asynccontextmanager(generator)(site, await site.connect()) as cycle:
                    for keys in phases:
                        await _run_cycles(cycle, keys)
                        await trio.sleep(SETTLING_SECONDS)
                        counts.append(await take_census(census, servers))
                nursery.cancel_scope.cancel()
            return counts

        return Scenario(partial(_run_in_virtual_time, measure), known, warm_up)

    return decorate


async def _run_cycles(cycle: Callable[[int], Awaitable[object]], keys: range) -> None:
    for key in keys:
        with time_limit(f"the end of cycle {key}"):
            await cycle(key)


def _run_in_virtual_time(function: Callable[..., Awaitable[Any]], *arguments: object) -> Any:
    return trio.run(function, *arguments, clock=MockClock(autojump_threshold=0))
