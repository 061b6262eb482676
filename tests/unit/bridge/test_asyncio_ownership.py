"""An event loop keeps a task alive while its call is pending, until the call or the loop ends."""

from __future__ import annotations

import asyncio
import gc
from weakref import ref

import pytest

from coord import aio, blocking
from tests.support.waiting import wait_until
from tests.unit.bridge.world import World, with_and_without_direct_read

pytestmark = with_and_without_direct_read


@pytest.mark.sampled
@pytest.mark.filterwarnings("ignore::ResourceWarning")  # for the loop that is never closed
@pytest.mark.parametrize(
    ("role", "ending"), [("holder", "closed"), ("holder", "dropped"), ("leader", "closed")]
)
@pytest.mark.parametrize("waits_for", ["event", "loss"])
def test_a_waiting_task_lives_as_long_as_its_loop(
    world: World, role: str, ending: str, waits_for: str
) -> None:
    """A program may keep a reference to a closed loop, or drop a loop without closing it."""
    zk = aio.connect(world.hosts)
    waiting = []

    async def wait(grant: aio.Grant) -> None:
        async with zk.add_watch("/quiet") as events:
            waiting.append(True)
            await (anext(events) if waits_for == "event" else grant.wait_lost())

    async def hold() -> None:
        async with aio.Lock(zk, "/lock") as grant:
            await wait(grant)

    async def start() -> ref[asyncio.Task[None]]:
        await zk.__aenter__()
        task = asyncio.create_task(hold() if role == "holder" else aio.Election(zk, "/lock").run(wait))
        await asyncio.to_thread(wait_until, lambda: waiting)
        return ref(task)

    loop = asyncio.new_event_loop()
    task = loop.run_until_complete(start())
    loop.run_until_complete(loop.shutdown_default_executor())
    gc.collect()
    assert task() is not None
    if ending == "closed":
        loop.close()
    else:
        del loop

    def is_collected() -> bool:
        gc.collect()  # the trio thread refers to the loop for a moment while it delivers a result
        return task() is None

    wait_until(is_collected)
    with blocking.connect(world.hosts) as other:
        wait_until(lambda: not other.children("/lock"), "the release of the lock")


def test_finished_calls_leave_no_futures_behind(world: World) -> None:
    def count_futures() -> int:
        gc.collect()
        return sum(type(value) is asyncio.Future for value in gc.get_objects())

    async def main() -> None:
        async with aio.connect(world.hosts) as zk:
            before = count_futures()
            for _ in range(10):
                async with aio.Lock(zk, "/lock"):
                    await zk.get("/")
            assert count_futures() <= before + 1  # the future that woke this task

    asyncio.run(main())
