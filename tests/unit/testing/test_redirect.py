"""`redirect` points a module-level `LazyClient` at a test server, whatever earlier tests did with it."""

import asyncio

import pytest
import trio

import coord
import recipes
from coord import aio, blocking
from coord.bridge.portal import default_portal
from coord.testing import redirect, server_in_thread

UNUSED = "127.0.0.1:1/app"

zk = blocking.LazyClient(UNUSED)
limiter = blocking.RateLimiter(zk, "/rate", 1, 60, monotonic_only=True)


@blocking.with_lock(zk, "/orders/{order}")
def pay(order):
    zk.create(f"/paid{order}")


@pytest.mark.parametrize("repetition", range(3))
def test_each_test_starts_afresh_after_one_that_closed_the_client(coord_server, repetition):
    with redirect(zk, coord_server.connect_string):
        pay(13)
        limiter.acquire(wait=False)
        assert coord_server.sessions() == (zk.session.id,)
        zk.close()
    assert (zk.hosts, zk.chroot) == (UNUSED, "/app")


@pytest.mark.slow
def test_a_client_that_was_used_elsewhere_gets_the_servers_data_and_clock(coord_server):
    used = blocking.LazyClient(coord_server.connect_string)
    used.create("/old")
    for _ in range(2):
        with server_in_thread() as server, redirect(used, server.connect_string):
            assert coord_server.sessions() == ()
            assert used.exists("/old") is None
            with pytest.raises(blocking.LockLost), blocking.Lock(used, "/lock"), server.partition():
                server.advance(60)
        assert used.exists("/old")


@pytest.mark.slow
def test_chroots_of_a_shared_server_leave_nothing_behind(coord_server):
    for _ in range(3):
        with redirect(zk, coord_server.new_chroot()):
            pay(13)
        assert coord_server.sessions() == ()
    coord_server.advance(1)
    assert default_portal().blocks == {}


def test_other_clients_keep_their_locks(coord_server):
    with blocking.connect(coord_server.connect_string) as other:
        lock = blocking.Lock(other, "/lock", reentrant=True)
        with lock as grant, redirect(zk, coord_server.connect_string):
            pay(13)
            with redirect(zk, coord_server.new_chroot()), lock.acquire(wait=False):
                pay(13)
            assert zk.exists(grant.path)


@pytest.mark.slow
def test_options_and_credentials_last_only_for_the_block(coord_server):
    secure = aio.LazyClient(coord_server.connect_string, tls=True)

    async def schemes():
        return [identity.scheme for identity in await secure.who_am_i()]

    for _ in range(2):
        with redirect(secure, coord_server.connect_string, tls=None):
            assert "digest" not in asyncio.run(schemes())
            asyncio.run(secure.add_auth("digest", "me:secret"))
            assert "digest" in asyncio.run(schemes())


@pytest.mark.slow
async def test_trio(coord_trio_server, autojump_clock):
    trio_zk = coord.LazyClient(UNUSED)

    @recipes.with_lock(trio_zk, "/lock")
    async def session():
        return trio_zk.session.id

    for _ in range(2):
        with redirect(trio_zk, coord_trio_server.connect_string):
            assert (await session(),) == coord_trio_server.sessions()
        await trio.sleep(2)
        assert (trio_zk.hosts, coord_trio_server.sessions()) == (UNUSED, ())


def test_mistakes_change_nothing(coord_server):
    with pytest.raises(TypeError, match="expects a LazyClient"), redirect(limiter, UNUSED):
        pytest.fail("it is a recipe")
    with pytest.raises(coord.BadArguments, match="hosts must be"), redirect(zk, coord_server):
        pytest.fail("it is no connection string")
    assert zk.hosts == UNUSED


def test_other_lazy_clients_keep_their_sessions_and_locks(coord_server):
    other = blocking.LazyClient(coord_server.connect_string)
    with blocking.Lock(other, "/lock") as grant:
        with redirect(zk, coord_server.connect_string):
            pay(13)
        with server_in_thread() as server, redirect(zk, server.connect_string):
            pay(13)
            assert other.ephemerals() == [grant.path]
        assert coord_server.sessions() == (other.session.id,)
        assert not grant.lost


class Pair:
    def __init__(self, first, second):
        self._clients = first, second

    async def sessions(self):
        for client in self._clients:
            await client.exists("/")
        return {client.session.id for client in self._clients}


def test_a_recipe_of_two_clients_needs_both_on_one_portal(coord_server):
    first, second = (blocking.LazyClient(coord_server.connect_string) for _ in range(2))
    pair = blocking.wrap_recipe(Pair)(first, second)
    assert pair.sessions() == set(coord_server.sessions())
    with server_in_thread() as server, redirect(second, server.connect_string):
        with pytest.raises(ValueError, match="redirect all"):
            pair.sessions()
        with redirect(first, server.connect_string):
            assert pair.sessions() == set(server.sessions())
    assert pair.sessions() == set(coord_server.sessions())


def test_the_end_of_another_clients_server_leaves_the_session_open(coord_server):
    with redirect(zk, coord_server.connect_string):
        zk.create("/mine", ephemeral=True)
        with server_in_thread() as server:
            assert blocking.LazyClient(server.connect_string).exists("/mine") is None
        assert zk.ephemerals() == ["/mine"]
