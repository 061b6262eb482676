"""The fixtures of `pytest_coord` on Windows, with their faults and virtual time."""

from __future__ import annotations

import asyncio

import pytest
import trio

import coord
import recipes
from coord import aio, blocking
from tests.support.waiting import until, wait_until

TIMEOUT = 20
pytestmark = pytest.mark.coord(max_session_timeout=TIMEOUT)


@pytest.fixture(params=["coord_server", "coord_server_session", "coord_ensemble", "coord_ensemble_session"])
def any_service(request):
    return request.getfixturevalue(request.param)


def test_an_expired_session_loses_its_lock(any_service):
    def work(zk):
        with blocking.Lock(zk, "/lock") as grant:
            any_service.expire_session(zk)
            grant.ensure()

    with blocking.connect(any_service.new_chroot()) as zk, pytest.raises(blocking.LockLost):
        work(zk)


def test_an_expired_session_cancels_an_asyncio_task(coord_server):
    async def work():
        async with aio.connect(coord_server.connect_string) as zk, aio.Lock(zk, "/lock"):
            coord_server.expire_session(zk)
            await asyncio.Event().wait()

    with pytest.raises(aio.LockLost):
        asyncio.run(work())


def test_a_session_survives_dropped_connections(any_service):
    with blocking.connect(any_service.new_chroot(), timeout=TIMEOUT) as zk:
        zk.create("/mine", ephemeral=True)
        any_service.drop_connections()
        assert zk.exists("/mine")


def test_a_chroot_is_empty_and_on_the_shared_server(coord_chroot, coord_server_session):
    with blocking.connect(coord_chroot) as zk:
        assert zk.children("/") == []
        assert zk.session.id in coord_server_session.sessions()


@pytest.mark.parametrize("fault", ["stop", "kill"])
def test_a_lock_survives_the_end_of_the_server(coord_server, fault):
    with (
        blocking.connect(coord_server.connect_string, timeout=TIMEOUT) as zk,
        blocking.Lock(zk, "/lock") as grant,
    ):
        getattr(coord_server, fault)()
        assert not coord_server.running
        coord_server.start()
        assert zk.exists(grant.path)
        grant.ensure()


def test_the_data_survives_a_restart(coord_server):
    with blocking.connect(coord_server.connect_string) as zk:
        zk.create("/kept")
    coord_server.restart()
    with blocking.connect(coord_server.connect_string) as zk:
        assert zk.exists("/kept")


@pytest.mark.parametrize("fixture", ["coord_server", "coord_ensemble"])
def test_a_connected_client_keeps_its_lock_in_virtual_time(request, fixture):
    """A client shares the clock of the newest test server. A shared server may be older than another one."""
    service = request.getfixturevalue(fixture)
    with (
        blocking.connect(service.connect_string, timeout=TIMEOUT) as zk,
        blocking.Lock(zk, "/lock") as grant,
    ):
        service.advance(TIMEOUT + 1)
        assert zk.exists(grant.path)
        grant.ensure()


@pytest.mark.parametrize(("fault", "repair"), [("partition", "heal"), ("stop", "start")])
def test_a_disconnected_client_loses_its_lock_in_virtual_time(coord_server, fault, repair):
    def work(zk):
        with blocking.Lock(zk, "/lock") as grant:
            getattr(coord_server, fault)()
            coord_server.advance(2 * TIMEOUT)
            getattr(coord_server, repair)()
            grant.ensure()

    with (
        blocking.connect(coord_server.connect_string, timeout=TIMEOUT) as zk,
        pytest.raises(blocking.LockLost),
    ):
        work(zk)


def test_a_lock_survives_a_killed_leader(coord_ensemble):
    with (
        blocking.connect(coord_ensemble.connect_string, timeout=TIMEOUT) as zk,
        blocking.Lock(zk, "/lock") as grant,
    ):
        killed = coord_ensemble.kill_leader()
        assert coord_ensemble.wait_leader().id != killed.id
        assert zk.exists(grant.path)
        grant.ensure()


def test_a_partitioned_leader_is_replaced(coord_ensemble):
    first = coord_ensemble.wait_leader()
    with coord_ensemble.partition(first):
        second = wait_until(lambda: (leader := coord_ensemble.leader) and leader.id != first.id and leader)
        with blocking.connect(second.connect_string) as zk:
            zk.create("/meanwhile")
    with blocking.connect(first.connect_string) as zk:
        zk.sync("/")
        assert zk.exists("/meanwhile")


async def test_a_partition_costs_a_lock_in_trios_virtual_time(coord_trio_server, autojump_clock):
    async def work(zk):
        async with recipes.Lock(zk, "/lock"):
            with coord_trio_server.partition():
                await trio.sleep_forever()

    async with coord.connect(coord_trio_server.connect_string, timeout=TIMEOUT) as zk:
        began = trio.current_time()
        with pytest.raises(recipes.LockLost):
            await work(zk)
        assert trio.current_time() - began < TIMEOUT


@pytest.mark.parametrize("fault", ["stop", "kill"])
async def test_a_lock_survives_a_short_outage_in_trios_virtual_time(coord_trio_server, autojump_clock, fault):
    async with (
        coord.connect(coord_trio_server.connect_string, timeout=TIMEOUT) as zk,
        recipes.Lock(zk, "/lock") as grant,
    ):
        await getattr(coord_trio_server, fault)()
        await trio.sleep(1)
        await coord_trio_server.start()
        await trio.sleep(2 * TIMEOUT)
        assert await zk.exists(grant.path)


async def test_a_session_expires_on_a_trio_server(coord_trio_server):
    async with coord.connect(coord_trio_server.connect_string) as zk:
        await zk.create("/mine", ephemeral=True)
        await coord_trio_server.expire_session(zk)
    async with coord.connect(coord_trio_server.connect_string) as zk:
        assert not await zk.exists("/mine")


async def test_a_lock_survives_a_killed_leader_in_trios_virtual_time(coord_trio_ensemble, autojump_clock):
    async with (
        coord.connect(coord_trio_ensemble.connect_string, timeout=TIMEOUT) as zk,
        recipes.Lock(zk, "/lock") as grant,
    ):
        killed = await coord_trio_ensemble.kill_leader()
        assert (await coord_trio_ensemble.wait_leader()).id != killed.id
        await trio.sleep(2 * TIMEOUT)
        assert await zk.exists(grant.path)
        await killed.start()
        await until(lambda: killed.serves, "the killed member's return")
