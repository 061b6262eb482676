"""Tests the round trips of the console's views of recipes."""

from __future__ import annotations

from contextlib import AsyncExitStack

import pytest
import trio

from coord.console.recipe_views import find_locks
from recipes import Lock, Semaphore
from tests.support.latency import distant_clients

ROUND_TRIP = 0.05
SEMAPHORES = 50


@pytest.mark.slow
async def test_the_limits_of_all_semaphores_are_read_together(autojump_clock):
    limits = {}

    async def emit(line):
        if lock := line.get("lock"):
            limits[lock["path"]] = lock["limit"]

    expected = {f"/pools/{number}": number for number in range(1, SEMAPHORES + 1)}
    async with distant_clients(1, ROUND_TRIP) as (zk,), AsyncExitStack() as held:
        await held.enter_async_context(Lock(zk, "/pools/2-lock"))
        for path, limit in expected.items():
            await held.enter_async_context(Semaphore(zk, path, limit))
        began = trio.current_time()
        await find_locks(zk, {"below": "/pools"}, emit)
        round_trips = (trio.current_time() - began) / ROUND_TRIP
    assert limits == expected | {"/pools/2-lock": None}
    assert round_trips < SEMAPHORES
