"""A call that is cancelled while its permits are being created deletes them in the background."""

from __future__ import annotations

import pytest
import trio

from coord.wire.records import Op
from recipes import KAZOO, Semaphore
from tests.unit.recipes.faults import open_world
from tests.unit.recipes.request_costs import PATH, cost, each_layout, repeat

pytestmark = pytest.mark.usefixtures("autojump_clock")


async def cancel_during_the_transaction(member, semaphore, permits):
    """Cancel a call while the proxy holds its transaction back, and then let that transaction pass."""
    await repeat(semaphore.acquire, 1)()
    held = member.proxy.hold(Op.MULTI)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(repeat(lambda: semaphore.acquire(permits), 1))
        await held.wait()
        nursery.cancel_scope.cancel()
    member.proxy.let_pass()


@each_layout
async def test_the_requests_do_not_grow_with_the_permits(layout):
    async with open_world(1) as world, Semaphore(world.zk, PATH, 100, layout=layout) as other:
        (member,) = world.members
        semaphore = Semaphore(member.zk, PATH, 100, layout=layout)
        costs = []
        for permits in (2, 60):
            await cancel_during_the_transaction(member, semaphore, permits)
            requests, _ = await cost(world.members, member.zk.janitor.idle)
            costs.append(requests)
            assert [holder.path for holder in await semaphore.holders()] == [other.path]
        assert costs[1] == costs[0]


@pytest.mark.parametrize("fault", ["one permit is deleted", "the connection is cut"])
async def test_a_failed_deletion_is_repeated(fault):
    async with open_world(1) as world:
        (member,) = world.members
        await cancel_during_the_transaction(member, Semaphore(member.zk, PATH, 3, layout=KAZOO), 3)
        await member.proxy.hold(Op.MULTI).wait()
        first, _, _ = await world.zk.children(PATH)
        if fault == "one permit is deleted":
            await world.zk.delete(f"{PATH}/{first}")
        else:
            member.proxy.cut()
        member.proxy.let_pass()
        await member.zk.janitor.idle()
        assert await world.zk.children(PATH) == []
        assert member.zk.session.generation == 1
