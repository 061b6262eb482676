"""Async code accepts `even_if_ending`, so that one function works in all three flavors."""

import asyncio

import pytest

import coord
from coord import aio
from coord.testing import embedded_server, server_in_thread
from recipes import Lock, LockLost


async def check_grant(lock):
    async with lock.acquire() as grant:
        grant.ensure(even_if_ending=True)
        await grant.verify(even_if_ending=True)
    with pytest.raises(LockLost):
        grant.ensure(even_if_ending=True)
    with pytest.raises(LockLost):
        await grant.verify(even_if_ending=True)


async def test_it_has_no_effect_in_trio():
    async with embedded_server() as server, coord.connect(server.connect_string) as zk:
        await check_grant(Lock(zk, "/lock"))


@pytest.mark.slow
def test_it_has_no_effect_in_asyncio():
    async def program(hosts):
        async with aio.connect(hosts) as zk:
            await check_grant(aio.Lock(zk, "/lock"))

    with server_in_thread() as server:
        asyncio.run(program(server.connect_string))
