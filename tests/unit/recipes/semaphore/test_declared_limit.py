"""A function with `with_semaphore` follows the limit across sessions and after a loss of data."""

from __future__ import annotations

import pytest

import coord
from coord.testing import embedded_server
from recipes import Semaphore, SemaphoreMismatch, with_semaphore
from tests.support.data_loss import client_of_server_that_loses_its_data
from tests.support.waiting import until

pytestmark = pytest.mark.usefixtures("autojump_clock")


def new_function(zk):
    @with_semaphore(zk, "/api/{tenant}", 5)
    async def stored_limit(tenant):
        data, _ = await zk.get(f"/api/{tenant}")
        return int(data)

    return stored_limit


async def advance_zxid(zk, writes):
    for _ in range(writes):
        await zk.set("/", b"")


async def wait_for_new_session(zk, old_id):
    await until(lambda: zk.session.id not in (0, old_id), interval=1)


async def store_limits_on_second_server(zk, number):
    if number == 2:
        await Semaphore(zk, "/api/a").set_limit(2)
        await Semaphore(zk, "/api/b").set_limit(3)


@pytest.mark.slow
async def test_a_function_in_use_follows_the_limits_of_a_new_server():
    async with client_of_server_that_loses_its_data(store_limits_on_second_server) as (zk, lose_data):
        in_use = new_function(zk)
        assert await in_use("a") == 5
        old_id = zk.session.id
        await lose_data()
        await wait_for_new_session(zk, old_id)
        assert [await in_use(tenant) for tenant in "cab"] == [5, 2, 3]

        unused = new_function(zk)
        assert await unused("c") == 5
        with pytest.raises(SemaphoreMismatch):
            await unused("a")


async def test_the_first_path_follows_a_new_server_that_has_overtaken_the_client():
    """Such a server does not refuse the client, which therefore sees only an expired session."""

    async def set_up(zk, number):
        await store_limits_on_second_server(zk, number)
        await advance_zxid(zk, 100 if number == 2 else 0)

    async with client_of_server_that_loses_its_data(set_up) as (zk, lose_data):
        await zk.sync()
        in_use = new_function(zk)
        assert await in_use("a") == 5
        await lose_data()
        await until(lambda: zk.session.generation > 1, interval=1)
        assert await in_use("a") == 2


async def test_an_expiry_changes_neither_what_is_refused_nor_what_is_followed():
    async with embedded_server() as server, coord.connect(server.connect_string) as zk:
        await Semaphore(zk, "/api/old").set_limit(4)
        in_use = new_function(zk)
        assert await in_use("a") == 5
        await Semaphore(zk, "/api/before").set_limit(2)
        old_id = zk.session.id
        await server.expire_session(old_id)
        await wait_for_new_session(zk, old_id)
        await Semaphore(zk, "/api/a").set_limit(1)
        await Semaphore(zk, "/api/after").set_limit(3)
        assert [await in_use(tenant) for tenant in ("a", "before", "after")] == [1, 2, 3]
        with pytest.raises(SemaphoreMismatch, match="the stored limit is 4, but 5 was given"):
            await in_use("old")
