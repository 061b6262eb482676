"""Despite crashes, lost sessions, lost replies, wrong clocks and deletions, no period exceeds the limit."""

from __future__ import annotations

from contextlib import suppress
from typing import NamedTuple

import trio

from coord import ConnectionLost
from coord.wire.records import Op
from recipes import RateLimiter
from tests.unit.recipes.faults import EXPIRE, FAULTS, LOSABLE, Step, World, stateful
from tests.unit.recipes.rates.deletions import EXPIRY_SECONDS, delete_ticket, early_expiry, ticket_paths
from tests.unit.recipes.wall_clocks import clock_error

PATH = "/rate"
LIMIT = 3
LIMITS = ((3, 3, 3), (3, 2, 1))
"""The limit of each member, in one history."""
TRANSIENT_MEMBERS = ({0, 1, 2}, {0, 1}, {1, 2}, set())
PERIOD = 8.0
JUMPS = (3600, -3600, 5, -5, 1.5, -1.5, 86400, 1.9)
DISTURBANCES = ("idle", "delete_ticket", EXPIRE, *FAULTS)
ACTIONS = (*["acquire"] * 6, "try", "try", "time_out", "client_clock", "server_clock", *DISTURBANCES)
WRONG_CLOCKS = ({"client_clock"}, {"server_clock"}, {"client_clock", "server_clock"})
"""The guarantee allows wrong clocks on either side, and on both with `monotonic_only`."""
CALLS = {
    "acquire": ({}, ()),
    "try": ({"wait": False}, (trio.WouldBlock, ConnectionLost)),
    "time_out": ({"timeout": 2}, (trio.TooSlowError,)),
}
"""For each action that calls `acquire`, its options and the errors that it may raise."""
WRITES = (Op.MULTI, Op.MULTI, Op.SET_DATA, Op.CREATE2)
"""The requests whose replies are lost. Transactions are chosen twice as often."""


class SuccessfulCall(NamedTuple):
    began: float
    ended: float
    permits: int
    limit: int


class Scenario:
    """Performs the steps of one example, and records the successful calls."""

    def __init__(self, world, steps):
        self.world = world
        self.wrong_clocks = WRONG_CLOCKS[steps[0].member]
        self.clock_errors = [0, 0, 0]  # of each member
        if "client_clock" in self.wrong_clocks:
            self.clock_errors = [JUMPS[step.number] for step in steps[:3]]
        self.is_monotonic_only = len(self.wrong_clocks) == 2
        self.limits = LIMITS[steps[1].number % len(LIMITS)]
        self.transient_members = TRANSIENT_MEMBERS[steps[2].number % len(TRANSIENT_MEMBERS)]
        self.limiters = {}
        self.waiting = []
        self.calls = []

    def new_limiter(self, zk, index):
        transient = index in self.transient_members
        limit = self.limits[index]
        return RateLimiter(
            zk, PATH, limit, PERIOD, monotonic_only=self.is_monotonic_only, transient=transient
        )

    def keeps_order(self):
        """A wrong clock changes a call's rank, and a transient caller may overtake one with a lower limit."""
        ignores_lower_limits = self.transient_members and min(self.limits) < LIMIT
        return "client_clock" not in self.wrong_clocks and not ignores_lower_limits

    async def perform(self, step):
        if step.action in CALLS:
            member = self.world.members[step.member]
            member.start(self.acquire, member, step)
        elif step.action == "idle":  # The next step meets any stage of the expiry.
            await trio.sleep(PERIOD + EXPIRY_SECONDS * step.number / 7)
        elif step.action == "delete_ticket":
            await delete_ticket(self.world.zk, PATH, step.number)
        elif step.action.endswith("_clock"):
            self.move_clock(step)
        elif step.action.startswith("lose_reply"):
            write = WRITES[step.number % len(WRITES)]
            await self.world.inflict(step._replace(number=LOSABLE.index(write)))
        else:
            await self.world.inflict(step)

    def move_clock(self, step):
        if step.action not in self.wrong_clocks:
            return
        if step.action == "client_clock":
            self.clock_errors[step.member] += JUMPS[step.number]
        else:
            self.world.server.put_clock_forward(JUMPS[step.number])

    async def acquire(self, member, step):
        clock_error.set(self.clock_errors[member.index])
        limiter = self.new_limiter(member.zk, member.index)
        if step.number < 4:  # Otherwise the caller remembers nothing, like a short-lived process.
            limiter = self.limiters.setdefault(member, limiter)
        limit = self.limits[member.index]
        permits = 1 + step.number % limit
        options, failures = CALLS[step.action]
        began = trio.current_time()
        self.waiting.append(member)
        with suppress(*failures):
            await limiter.acquire(permits, **options)
            self.calls.append(SuccessfulCall(began, trio.current_time(), permits, limit))
        self.waiting.remove(member)


async def members_with_tickets(world):
    """Only these keep their place. A ticket that has expired at the front competes with its successors."""
    stats = [await world.zk.exists(path) for path in await ticket_paths(world.zk, PATH)]
    owners = {stat.ephemeral_owner for stat in stats if stat}
    return {member for member in world.members if member.zk.session.id in owners}


def obey_their_largest_limit(calls):
    return sum(call.permits for call in calls) <= max((call.limit for call in calls), default=0)


def assert_whole_calls_obey_the_limit(calls):
    for first in calls:
        end = first.ended + PERIOD - 1e-6
        within = [call for call in calls if first.ended <= call.began and call.ended < end]
        assert obey_their_largest_limit(within), calls


def assert_returns_obey_the_limit(calls):
    """A reply takes no virtual time, but a return can be late by the second that leaving the queue takes."""
    for first in calls:
        end = first.ended + PERIOD - 1.001
        within = [call for call in calls if first.ended <= call.ended < end]
        assert obey_their_largest_limit(within), calls


@stateful(*ACTIONS, examples=20)
async def test_no_period_has_more_permits_than_the_limit(world: World, steps: list[Step]) -> None:
    scenario = Scenario(world, steps)
    async with early_expiry(world):
        for step in steps:
            await scenario.perform(step)
            if step.number % 2:
                await world.settle()
        await world.heal()
        timeout = (len(scenario.waiting) + 2) * PERIOD
        ahead = await members_with_tickets(world)
        await scenario.new_limiter(world.zk, 0).acquire(LIMIT, timeout=timeout)
        await world.settle()
        if scenario.keeps_order():
            assert not set(scenario.waiting) & ahead, "a waiter was overtaken"
        await trio.sleep(len(scenario.waiting) * PERIOD)
        await world.settle()

    assert not set(scenario.waiting) & set(world.members), "a waiter is stuck"
    assert await ticket_paths(world.zk, PATH) == []
    if len(scenario.transient_members) == len(world.members) and not scenario.is_monotonic_only:
        await trio.sleep(PERIOD + EXPIRY_SECONDS)
        assert await world.zk.exists(f"{PATH}/state") is None
        assert await world.zk.exists(f"{PATH}/waiters") is None
    assert_whole_calls_obey_the_limit(scenario.calls)
    if scenario.wrong_clocks != {"server_clock"}:  # In that case, a delayed write also makes a return late.
        assert_returns_obey_the_limit(scenario.calls)
