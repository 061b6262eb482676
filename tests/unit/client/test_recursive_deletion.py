"""`Client.delete_recursive` works in batches, with the errors and the results of single deletions."""

from __future__ import annotations

import pytest
import trio

import coord
from coord import ACL, Id, Perms
from coord.testing import embedded_server
from tests.support.latency import distant_clients
from tests.support.subtrees import create_all

ROUND_TRIP = 0.1


@pytest.fixture
async def clients(autojump_clock):
    async with distant_clients(2, ROUND_TRIP) as clients:
        yield clients


def leaves(parent, count):
    return [parent, *(f"{parent}/{number:04}" for number in range(count))]


def without(permission):
    return [ACL(Perms.ALL & ~permission, Id("world", "anyone"))]


@pytest.mark.parametrize(("count", "limit"), [(0, 2), (1, 4), (2, 4), (2000, 25)])
async def test_the_round_trips_for_leaves(clients, count, limit):
    zk, _ = clients
    await create_all(zk, leaves("/a", count))
    began = trio.current_time()
    await zk.delete_recursive("/a")
    assert round((trio.current_time() - began) / ROUND_TRIP) <= limit
    assert await zk.exists("/a") is None


async def test_an_unreadable_leaf_and_its_later_siblings_stay(clients):
    zk, _ = clients
    await create_all(zk, leaves("/a", 100))
    names = await zk.children("/a")
    hidden = f"/a/{names[40]}"
    await zk.set_acl(hidden, without(Perms.READ))
    with pytest.raises(coord.NoAuth) as caught:
        await zk.delete_recursive("/a")
    assert (caught.value.path, caught.value.operation) == (hidden, "children")
    assert await zk.children("/a") == names[40:]


async def test_the_error_names_the_first_leaf_that_may_not_be_deleted(clients):
    zk, _ = clients
    await create_all(zk, leaves("/a", 10))
    await zk.set_acl("/a", without(Perms.DELETE))
    names = await zk.children("/a")
    with pytest.raises(coord.NoAuth) as caught:
        await zk.delete_recursive("/a")
    assert (caught.value.path, caught.value.operation) == (f"/a/{names[0]}", "delete")


@pytest.mark.parametrize("round_trips", range(1, 5))
@pytest.mark.parametrize("change", ["create", "delete"])
async def test_another_client_changes_a_listed_leaf(clients, change, round_trips):
    zk, other = clients
    await create_all(zk, leaves("/a", 60))
    last = f"/a/{(await zk.children('/a'))[-1]}"
    async with trio.open_nursery() as nursery:
        nursery.start_soon(zk.delete_recursive, "/a")
        await trio.sleep((round_trips - 0.5) * ROUND_TRIP)
        await (other.create(f"{last}/new") if change == "create" else other.delete(last))
    assert await zk.exists("/a") is None


async def test_long_names_stay_below_the_limit_of_a_request(clients):
    zk, _ = clients
    await create_all(zk, ["/a", *(f"/a/{number:05000}" for number in range(700))])
    session = zk.session.connected_at
    await zk.delete_recursive("/a")
    assert (await zk.exists("/a"), zk.session.connected_at) == (None, session)


async def test_a_deep_chain_is_deleted(clients):
    zk, _ = clients
    await create_all(zk, ["/a" * depth for depth in range(1, 700)])
    await zk.delete_recursive("/a")
    assert await zk.exists("/a") is None


async def test_a_server_with_a_low_limit_for_requests_keeps_the_connection(autojump_clock):
    async with embedded_server(jute_maxbuffer=1024) as server, coord.connect(server.connect_string) as zk:
        for path in leaves("/a-parent-with-a-long-name", 800):
            await zk.create(path)
        connected_at = zk.session.connected_at
        with trio.fail_after(10):
            await zk.delete_recursive("/a-parent-with-a-long-name")
        assert zk.session.connected_at == connected_at
