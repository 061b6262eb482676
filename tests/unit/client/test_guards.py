"""The cost of guards, and their use in threads."""

from __future__ import annotations

import sys
from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from types import FrameType

import pytest
import trio
from trio.testing import MockClock

from coord import Client, SessionExpired
from tests.unit.client.guard_state import ask
from tests.unit.client.scripted import client_of, open_scripted


async def calls_in(work: Callable[[], Awaitable[object]]) -> int:
    """Count the function calls in all tasks during `work`, which do not depend on the machine's speed."""
    count = 0

    def note(_frame: FrameType, event: str, _argument: object) -> None:
        nonlocal count
        count += event == "call"

    sys.setprofile(note)
    try:
        await work()
    finally:
        sys.setprofile(None)
    return count


@pytest.mark.slow
async def test_request_cost_is_independent_of_guard_count(autojump_clock: MockClock) -> None:
    async def cost(zk: Client) -> int:
        await zk.get("/a")
        return await calls_in(lambda: zk.get("/a"))

    async with open_scripted() as server, client_of(server) as zk:
        without = await cost(zk)
        with ExitStack() as stack:
            guards = [stack.enter_context(zk.session.guard()) for _ in range(1000)]
            assert await cost(zk) < 2 * without
            await trio.sleep(3 * zk.session.timeout)
            assert not any(guard.lost for guard in guards), "they are pushed ahead all the same"


# -- elsewhere than in the task that is guarded -----------------------------------------------------------


@pytest.mark.trio(run=trio.run)
async def test_a_guard_answers_in_any_thread() -> None:
    async with open_scripted() as server, client_of(server) as zk:
        with zk.session.guard() as guard:
            assert await trio.to_thread.run_sync(ask, guard) == (False, None)
            guard.scope.shield = True
            guard.scope.deadline = trio.current_time()
            with trio.CancelScope(shield=True):
                assert await trio.to_thread.run_sync(ask, guard) == (True, SessionExpired)
            guard.push(trio.current_time() + 60)
            assert guard.lost, "what a thread was told stays true"
