"""Which children of their paths a `Partitioner` and a `DoubleBarrier` count as members."""

from uuid import UUID

import pytest
import trio

from recipes import KAZOO, DoubleBarrier, Partitioner
from tests.support.waiting import time_limit

GUID = "f" * 32
OTHER_RECIPES = [f"{GUID}__lock__0000000001", f"_c_{UUID(GUID)}-latch-0000000001", f"{GUID}__party__"]
OTHER_IDS = ["lock", "latch", "party"]
ITEMS = range(12)


async def share_beside(zk, name, *, ephemeral, sticky=False):
    """Return the items that a running partitioner keeps after the child `name` has appeared."""
    active = set()

    async def work(item, grant):
        active.add(item)
        try:
            await trio.sleep_forever()
        finally:
            active.remove(item)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(Partitioner(zk, "/group", ITEMS, name="me", sticky=sticky, settle=1).run, work)
        await trio.sleep(5)
        assert active == set(ITEMS)
        await zk.create(f"/group/party/{name}", ephemeral=ephemeral)
        await trio.sleep(5)
        share = set(active)
        nursery.cancel_scope.cancel()
    return share


@pytest.mark.parametrize(("name", "sticky"), [("README", False), ("sticky-notes", True)])
async def test_a_persistent_znode_gets_no_items(zk, autojump_clock, caplog, name, sticky):
    assert await share_beside(zk, name, ephemeral=False, sticky=sticky) == set(ITEMS)
    assert caplog.text.count(f"ignores /group/party/{name}, which is not a member") == 1


@pytest.mark.parametrize("name", OTHER_RECIPES, ids=OTHER_IDS)
async def test_the_znode_of_another_recipe_gets_no_items(zk, autojump_clock, name):
    assert await share_beside(zk, name, ephemeral=True) == set(ITEMS)


@pytest.mark.parametrize(
    "name", [f"{GUID}-", f"{GUID}-x__party__", f"{GUID}-x-lock-0000000001", "host7", "sticky-x__party__"]
)
async def test_a_member_with_any_identifier_gets_items(zk, autojump_clock, caplog, name):
    share = await share_beside(zk, name, ephemeral=True, sticky=name.startswith("sticky-"))
    assert set() < share < set(ITEMS)
    assert "not a member" not in caplog.text


@pytest.mark.parametrize("name", OTHER_RECIPES, ids=OTHER_IDS)
async def test_a_double_barrier_ignores_the_znode_of_another_recipe(zk, autojump_clock, name):
    async def member():
        async with barrier.enter():
            assert len(await barrier.participants()) == 2
            await trio.sleep(1)

    barrier = DoubleBarrier(zk, "/job", 2, layout=KAZOO)
    await zk.create(f"/job/{name}", ephemeral=True, make_parents=True)
    with pytest.raises(trio.TooSlowError, match="1 arrived"):
        async with barrier.enter(timeout=2):
            pytest.fail("the barrier has opened for one member")
    with time_limit("both members leave"):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(member)
            nursery.start_soon(member)
    assert list(await zk.children("/job")) == [name]


@pytest.mark.parametrize(
    "name",
    [
        GUID,
        "123e4567-e89b-12d3-a456-421234567890",  # Curator's, whose end looks like a sequence number
        f"member-{GUID}-x__party__",
        f"member-{GUID}-x-lock-0000000001",
        "host-0000000001",
    ],
)
async def test_a_double_barrier_counts_a_member_with_any_name(zk, autojump_clock, name):
    await zk.create(f"/job/{name}", ephemeral=True, make_parents=True)
    async with DoubleBarrier(zk, "/job", 2, layout=KAZOO).enter(timeout=2):
        await zk.delete(f"/job/{name}")
