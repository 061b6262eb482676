"""Tests the watch that reports the deletion of a znode."""

import trio

from coord.client.deletion_watch import DeletionWatch
from tests.support.leftovers import leftovers
from tests.unit.recipes.faults import open_world


async def test_closing_in_the_callback_leaves_no_watch_on_a_missing_znode(autojump_clock):
    """The server watches for the creation of the znode, which may never happen."""
    async with open_world(1) as world:
        (member,) = world.members
        watch = DeletionWatch(member.zk, "/missing")
        watch.set_callback(watch.close)
        await trio.sleep(0.1)
        assert watch.deleted
        assert leftovers(world.server.server.replica) == []
