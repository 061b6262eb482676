"""The scenario for rate limiters: plain calls, and joint calls that settle and pause.

A permit, an excess or a pause takes effect at some moment of its call, so the checks use only whole calls.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from itertools import combinations_with_replacement
from typing import Final, NamedTuple

import trio

from coord import Client
from recipes import MultiRateLimiter, RateLimiter
from tests.robustness.simulation.recipes.workload import Workload

ROUNDING_SECONDS: Final = 0.002
"""The server counts milliseconds."""
TASKS: Final = 3
"""The concurrent calls of a client share their writes."""


class Span(NamedTuple):
    """The time of one call, with the permits that it has used or the seconds of its pause."""

    began: float
    ended: float
    amount: float


@dataclass
class Record:
    """What all clients have done with one limiter."""

    path: str
    limit: int
    period: float
    grants: list[Span] = field(default_factory=list)
    excesses: list[Span] = field(default_factory=list)
    pauses: list[Span] = field(default_factory=list)

    def limiter(self, zk: Client) -> RateLimiter:
        return RateLimiter(zk, self.path, self.limit, self.period)

    def check(self) -> None:
        moments = sorted(moment for grant in self.grants for moment in (grant.began, grant.ended))
        for start, end in combinations_with_replacement(moments, 2):
            self._check_span(start, end, self.limit * (1 + (end - start + ROUNDING_SECONDS) // self.period))
        for began, ended, permits in self.excesses:
            self._check_span(ended, began + self.period - ROUNDING_SECONDS, max(0, self.limit - permits))
        for began, ended, seconds in self.pauses:
            self._check_span(ended, began + seconds - ROUNDING_SECONDS, 0)

    def _check_span(self, start: float, end: float, allowed: float) -> None:
        granted = sum(permits for began, ended, permits in self.grants if start <= began and ended <= end)
        assert granted <= allowed, (
            f"{self.path} grants {granted} permits from {start:.3f} to {end:.3f}, but may grant {allowed}"
        )


async def rate_limiters(work: Workload) -> None:
    async with trio.open_nursery() as nursery:
        nursery.start_soon(plain_calls, work)
        nursery.start_soon(joint_calls, work)


async def plain_calls(work: Workload) -> None:
    record = Record("/recipe", 3, 1.5)
    limiters = {zk: record.limiter(zk) for zk in work.clients}

    async def attempt(zk: Client) -> None:
        began = trio.current_time()
        await limiters[zk].acquire(**work.wait_options())
        record.grants.append(Span(began, trio.current_time(), 1))
        work.done["permits"] += 1

    async with trio.open_nursery() as nursery:
        for _ in range(TASKS):
            nursery.start_soon(work.contend, attempt, 3)
    record.check()


async def joint_calls(work: Workload) -> None:
    """Each call takes permits of one tenant's limiter and of the shared one."""
    tenants = [Record("/tenants/a", 6, 1.0), Record("/tenants/b", 4, 0.5)]
    shared = Record("/shared", 10, 1.5)
    limiters = {(zk, each.path): each.limiter(zk) for zk in work.clients for each in (*tenants, shared)}

    async def attempt(zk: Client) -> None:
        records = work.random.choice(tenants), shared
        quota = MultiRateLimiter(*(limiters[zk, record.path] for record in records))
        reserved = work.random.randint(1, 4)
        used = work.random.choice([1, work.random.randint(1, reserved), reserved + 4])
        began = trio.current_time()
        reservation = await quota.acquire(reserved, reserved, **work.wait_options())
        for record in records:
            record.grants.append(Span(began, trio.current_time(), min(reserved, used)))
        work.done["joint grants"] += 1
        await work.pause()
        if work.random.random() < 0.15:
            await pause(zk, work.random.choice(records))
        began = trio.current_time()
        with trio.move_on_after(work.random.choice([0, 60, 60, 60])):  # it continues in the background
            await reservation.settle(used, used)
            work.done["refunds"] += used < reserved
            work.done["excesses"] += used > reserved
            for record in records if used > reserved else ():
                record.excesses.append(Span(began, trio.current_time(), used - reserved))

    async def pause(zk: Client, record: Record) -> None:
        seconds = work.random.uniform(0.1, 3)
        began = trio.current_time()
        await limiters[zk, record.path].pause(seconds)
        record.pauses.append(Span(began, trio.current_time(), seconds))
        work.done["pauses"] += 1

    async with trio.open_nursery() as nursery:
        for _ in range(TASKS):
            nursery.start_soon(work.contend, attempt, 3)
    for record in (*tenants, shared):
        record.check()
