"""In threads and asyncio, a cyclic barrier's `wait` has the same results as in trio."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from coord import aio, blocking
from tests.support.waiting import WAIT_SECONDS, wait_until
from tests.unit.bridge.world import World


def fail_after_one_step(zk) -> None:
    with suppress(KeyError), blocking.CyclicBarrier(zk, "/b", 2, "failing") as member:
        member.wait()
        raise KeyError


def test_a_thread_learns_of_a_failure_through_ensure(world: World) -> None:
    with blocking.connect(world.hosts) as zk, ThreadPoolExecutor() as pool:
        pool.submit(fail_after_one_step, zk)
        member = blocking.CyclicBarrier(zk, "/b", 2).enter(timeout=WAIT_SECONDS)
        member.wait()
        wait_until(lambda: member.lost)
        for call in (member.ensure, member.wait, member.release):
            with pytest.raises(blocking.BarrierBroken, match=r"failing.*KeyError"):
                call()


@pytest.mark.slow
def test_a_busy_event_loop_gets_the_result_of_a_wait_before_the_cancellation(world: World) -> None:
    events = []

    async def work(zk, other_client) -> None:
        async with aio.CyclicBarrier(zk, "/b", 2) as member:

            def block_the_loop() -> None:
                wait_until(lambda: member.lost)
                other_client.sync()  # the trio thread has then also reported the loss

            asyncio.get_running_loop().call_soon(block_the_loop)
            await member.wait()
            events.append("passed")
            await asyncio.sleep(WAIT_SECONDS)
            events.append("not cancelled")

    async def main(other_client) -> None:
        async with aio.connect(world.hosts) as zk:
            with pytest.raises(aio.BarrierBroken):
                await work(zk, other_client)

    with blocking.connect(world.hosts) as other, ThreadPoolExecutor() as pool:
        pool.submit(fail_after_one_step, other)
        asyncio.run(main(other))
    assert events == ["passed"]
