"""A watch that nobody wants is removed from the server, even if the request that sets it was in flight."""

from __future__ import annotations

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from coord.client.deletion_watch import DeletionWatch
from coord.wire.records import Op
from tests.support.leftovers import leftovers
from tests.unit.recipes.faults import open_world

READS = {"get": Op.GET_DATA, "children": Op.GET_CHILDREN, "exists": Op.EXISTS}


async def left_on(world):
    await trio.sleep(0.1)
    return leftovers(world.server.server.replica)


async def cancel_in_flight(member, read, path):
    """Cancel a read with a watch while the proxy holds it."""
    held = member.proxy.hold(READS[read])
    with member.zk.watch() as watch:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(lambda: getattr(member.zk, read)(path, watch=watch))
            await held.wait()
            nursery.cancel_scope.cancel()


@pytest.mark.parametrize("path", ["/present", "/missing"])
@pytest.mark.parametrize("read", READS)
async def test_a_cancelled_read_leaves_no_watch(autojump_clock, read, path):
    async with open_world(1) as world:
        await world.zk.create("/present")
        await cancel_in_flight(world.members[0], read, path)
        world.members[0].proxy.let_pass()
        assert await left_on(world) == []


@pytest.mark.parametrize("when", ["before", "after"])
async def test_a_cancelled_read_spares_the_watch_of_another_caller(autojump_clock, when):
    async with open_world(1) as world:
        (member,) = world.members
        await world.zk.create("/present")
        with member.zk.watch() as watch, trio.fail_after(5):
            if when == "before":
                await member.zk.get("/present", watch=watch)
            await cancel_in_flight(member, "get", "/present")
            member.proxy.let_pass()
            if when == "after":
                await member.zk.get("/present", watch=watch)
            assert await left_on(world) == ["watch /present"]
            await world.zk.set("/present", b"changed")
            await watch.wait()


async def test_a_removal_that_waits_for_another_read_is_not_forgotten(autojump_clock):
    async with open_world(1) as world:
        (member,) = world.members
        await world.zk.create("/present")
        with member.zk.watch() as first:
            await member.zk.get("/present", watch=first)
            await cancel_in_flight(member, "children", "/present")
        member.proxy.let_pass()
        assert await left_on(world) == []


@pytest.mark.parametrize("is_closed_early", [False, True])
async def test_a_deletion_watch_on_a_missing_znode_leaves_no_watch(autojump_clock, is_closed_early):
    async with open_world(1) as world:
        (member,) = world.members
        held = member.proxy.hold(Op.EXISTS)
        watch = DeletionWatch(member.zk, "/missing")
        await held.wait()
        if is_closed_early:
            watch.close()
        member.proxy.let_pass()
        await wait_all_tasks_blocked()
        assert await left_on(world) == []
