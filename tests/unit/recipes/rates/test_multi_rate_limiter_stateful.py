"""A model checks every window of three limiters, while processes reserve, settle, pause and fail, and
while logs expire and tickets are deleted."""

from __future__ import annotations

import math
from contextlib import suppress
from dataclasses import dataclass

import trio

from coord.wire.records import Op
from recipes import MultiRateLimiter, RateLimiter
from tests.unit.recipes.faults import LOSABLE, Step, World, stateful
from tests.unit.recipes.rates.deletions import EXPIRY_SECONDS, delete_ticket, early_expiry, ticket_paths
from tests.unit.recipes.rates.logs import counted
from tests.unit.recipes.rates.test_rate_limiter_stateful import CALLS, DISTURBANCES

PERIOD = 8.0
ROUNDING = 0.002
"""The server counts milliseconds."""
LIMITS = {"/a": 200, "/b": 200, "/all": 300}
RAISED_LIMITS = {"/a": 250, "/b": 200, "/all": 400}
"""The second member has these limits in half of the histories."""
TRANSIENT_PATHS = (({"/a", "/b"}, {"/a"}), ({"/a", "/b", "/all"}, {"/a", "/all"}), (set(), set()))
"""The paths at which each member is transient, in one history."""
PAUSE_MAX = 14
SIZES = (1, 2, 3, 40, 70, 100, 150, 200)
"""The small calls share an entry."""
ACTIONS = (*["acquire"] * 6, "try", "time_out", "plain", *["refund"] * 3, "excess", "pause", *DISTURBANCES)


@dataclass
class Use:
    """Permits of one limiter that the model counts for a period from `at`."""

    path: str
    at: float
    permits: int
    known_at: float
    """The calls that begin after this time must respect it."""


class Scenario:
    """Performs the steps of one example. Replies take no time, so a call gets its permits as it returns."""

    def __init__(self, world, steps):
        self.world = world
        self.limits = (LIMITS, RAISED_LIMITS if steps[0].member else LIMITS)
        self.transient_paths = TRANSIENT_PATHS[steps[1].number % len(TRANSIENT_PATHS)]
        self.limiters = {}
        self.unsettled = []
        self.running = []
        self.uses = []
        self.pauses = []

    def limiter(self, member, path, *, is_remembered=True):
        transient = path in self.transient_paths[member.index]
        new = RateLimiter(member.zk, path, self.limits[member.index][path], PERIOD, transient=transient)
        return self.limiters.setdefault((member, path), new) if is_remembered else new

    async def perform(self, index, step):
        member = self.world.members[step.member]
        if step.action in (*CALLS, "plain", "refund", "excess", "pause"):
            member.start(self.run, member, index, step)
        elif step.action == "idle":  # The next step meets any stage of the expiry.
            await trio.sleep(PERIOD + EXPIRY_SECONDS * step.number / 7)
        elif step.action == "delete_ticket":
            await delete_ticket(self.world.zk, list(LIMITS)[index % 3], step.number)
        elif step.action.startswith("lose_reply"):
            await self.world.inflict(step._replace(number=LOSABLE.index(Op.MULTI)))
        else:
            await self.world.inflict(step)

    async def run(self, member, index, step):
        self.running.append(member)
        if step.action == "pause":
            await self.pause(member, list(LIMITS)[index % 3], PAUSE_MAX * step.number / 7)
        elif step.action in ("refund", "excess"):
            await self.settle(member, step.action)
        else:
            await self.acquire(member, ("/a", "/b")[index % 2], step, is_remembered=index % 3 > 0)
        self.running.remove(member)

    async def acquire(self, member, tenant, step, is_remembered):
        paths = ["/all"] if step.action == "plain" else [tenant, "/all"]
        limiters = [self.limiter(member, path, is_remembered=is_remembered) for path in paths]
        permits = SIZES[step.number]
        options, failures = CALLS.get(step.action, CALLS["acquire"])
        began = trio.current_time()
        with suppress(*failures):
            if step.action == "plain":
                await limiters[0].acquire(permits)
                self.check_grant(member, paths, permits, began)
            else:
                reservation = await MultiRateLimiter(*limiters).acquire(permits, permits, **options)
                self.unsettled.append((member, reservation, self.check_grant(member, paths, permits, began)))

    def check_grant(self, member, paths, permits, began):
        now = trio.current_time()
        uses = [Use(path, now, permits, -math.inf) for path in paths]
        self.uses += uses
        for path in paths:
            assert self.in_window(path, began) <= self.limits[member.index][path], self.uses
        assert not [
            end for path, known_at, end in self.pauses if path in paths and known_at < began and now < end
        ]
        return uses

    def in_window(self, path, began):
        """Return the permits that a call which has begun at `began` must respect."""
        start = trio.current_time() - PERIOD + ROUNDING
        return sum(
            use.permits for use in self.uses if use.path == path and use.at > start and use.known_at < began
        )

    async def check_logs(self):
        """A log with too few permits would let the next call exceed the limit."""
        await self.world.settle()
        for path in LIMITS:
            if expected := self.in_window(path, math.inf):
                assert await counted(self.world.zk, path) >= expected, self.uses

    async def settle(self, member, kind):
        own = [each for each in self.unsettled if each[0] is member]
        if not own:
            return
        self.unsettled.remove(own[0])
        _, reservation, uses = own[0]
        began = trio.current_time()
        reserved = uses[0].permits
        if kind == "refund":
            for use in uses:
                use.permits = reserved // 4
            await reservation.settle(reserved // 4, reserved // 4)
        else:
            await reservation.settle(reserved + 100, reserved + 100)
            self.uses += [Use(use.path, began, 100, trio.current_time()) for use in uses]

    async def pause(self, member, path, seconds):
        end = trio.current_time() + seconds - ROUNDING
        await self.limiter(member, path).pause(seconds)
        self.pauses.append((path, trio.current_time(), end))


@stateful(*ACTIONS, members=2, steps=60, examples=12)
async def test_no_window_has_more_permits_than_its_limit(world: World, steps: list[Step]) -> None:
    scenario = Scenario(world, steps)
    async with early_expiry(world):
        for index, step in enumerate(steps):
            await scenario.perform(index, step)
            if step.number % 2:
                await trio.sleep(0.01)
                await scenario.check_logs()
        await world.heal()
        await trio.sleep((len(scenario.running) + 2) * PERIOD)
        await world.settle()
    assert not set(scenario.running) & set(world.members), "a call is stuck"
    for path in LIMITS:
        assert await ticket_paths(world.zk, path) == []
    await trio.sleep(PAUSE_MAX + EXPIRY_SECONDS)
    for path in set.intersection(*scenario.transient_paths):
        assert await world.zk.exists(f"{path}/state") is None
        assert await world.zk.exists(f"{path}/waiters") is None
