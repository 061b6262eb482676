"""Despite crashes, lost sessions, lost replies and wrong clocks, no period exceeds the limit."""

from __future__ import annotations

from contextlib import suppress

import trio

from coord import ConnectionLost
from coord.wire.records import Op
from recipes import RateLimiter
from tests.unit.recipes.faults import EXPIRE, FAULTS, LOSABLE, Step, World, stateful
from tests.unit.recipes.wall_clocks import clock_error, virtual_wall_clocks

PATH = "/rate"
LIMIT = 3
PERIOD = 8.0
JUMPS = (3600, -3600, 5, -5, 1.5, -1.5, 86400, 1.9)
ACTIONS = (*["acquire"] * 5, "try", "try", "time_out", "client_clock", "server_clock", EXPIRE, *FAULTS)


@stateful(*ACTIONS, examples=12)
async def test_no_period_has_more_permits_than_the_limit(world: World, steps: list[Step]) -> None:
    # The guarantee allows wrong clocks on either side, and on both with `monotonic_only`.
    wrong = (("client_clock",), ("server_clock",), ("client_clock", "server_clock"))[steps[0].member]
    errors = [JUMPS[step.number] if "client_clock" in wrong else 0 for step in steps[:3]]
    grants = []  # the model: the start, the end and the permits of each successful call
    limiters, waiting = {}, []

    def new_limiter(zk):
        return RateLimiter(zk, PATH, LIMIT, PERIOD, monotonic_only=len(wrong) == 2)

    async def acquire(member, step):
        clock_error.set(errors[member.index])
        limiter = new_limiter(member.zk)
        if step.number < 4:  # otherwise the caller remembers nothing, like a short-lived process
            limiter = limiters.setdefault(member, limiter)
        permits, began = 1 + step.number % LIMIT, trio.current_time()
        options, failures = {
            "acquire": ({}, ()),
            "try": ({"wait": False}, (trio.WouldBlock, ConnectionLost)),
            "time_out": ({"timeout": 2}, (trio.TooSlowError,)),
        }[step.action]
        waiting.append(member)
        with suppress(*failures):
            await limiter.acquire(permits, **options)
            grants.append((began, trio.current_time(), permits))
        waiting.remove(member)

    with virtual_wall_clocks():
        for step in steps:
            member = world.members[step.member]
            if step.action.startswith("lose_reply"):
                op = (Op.MULTI, Op.MULTI, Op.SET_DATA, Op.CREATE2)[step.number % 4]
                await world.inflict(step._replace(number=LOSABLE.index(op)))
            elif step.action in (EXPIRE, *FAULTS):
                await world.inflict(step)
            elif step.action == "client_clock" and step.action in wrong:
                errors[step.member] += JUMPS[step.number]
            elif step.action == "server_clock" and step.action in wrong:
                world.server.put_clock_forward(JUMPS[step.number])
            elif not step.action.endswith("_clock"):
                member.start(acquire, member, step)
            if step.number % 2:
                await world.settle()
        await world.heal()
        await new_limiter(world.zk).acquire(LIMIT, timeout=(len(waiting) + 2) * PERIOD)
    await world.settle()
    assert not set(waiting) & set(world.members), "a waiter was overtaken or is stuck"
    assert await world.zk.children(f"{PATH}/waiters") == []
    for _, first, _ in grants:
        assert sum(n for began, end, n in grants if first <= began and end < first + PERIOD - 1e-6) <= LIMIT
        # A reply takes no virtual time, so the returns obey the limit, too. They can be late by the second
        # that leaving the queue may take, or by a delayed write if only the clients' clocks are right.
        if wrong != ("server_clock",):
            assert sum(n for _, end, n in grants if first <= end < first + PERIOD - 1.001) <= LIMIT, grants
