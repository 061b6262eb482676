"""A closed `LazyClient` is freed, while its trio run or the background thread continues."""

from __future__ import annotations

import asyncio
import gc
import pickle
import weakref
from contextlib import ExitStack

import pytest
import trio

import coord
import recipes
from coord import aio, blocking
from coord.testing import embedded_server, redirect
from tests.support.waiting import until, wait_until

pytestmark = pytest.mark.slow  # a full garbage collection takes long


def is_freed(reference: weakref.ref[object]) -> bool:
    gc.collect()
    return reference() is None


def session_of(zk) -> weakref.ref[object]:
    """Return a weak reference to the real session behind a threaded or an asyncio client."""
    return weakref.ref(zk._real.session)


@pytest.mark.parametrize("method", ["aclose", "detach"])
async def test_a_closed_trio_client_is_freed(method):
    async with embedded_server() as server:
        zk = coord.LazyClient(server.connect_string)
        async with recipes.Lock(zk, "/lock"):
            session = weakref.ref(zk.session)
        zk.session.owner = zk  # a callback of the program can form such a cycle
        await getattr(zk, method)()
        gc.collect()
        with pytest.raises(coord.ClientClosed):
            await zk.exists("/")
        assert len(server.sessions()) == (method == "detach")
        del zk
        await until(lambda: is_freed(session), timeout=20)


async def test_detach_returns_the_handle_without_waiting_for_the_close():
    """The client's locks are lost meanwhile, which cancels an asyncio task that waits for the handle."""
    async with embedded_server() as server, coord.LazyClient(server.connect_string) as zk:
        handle = await zk.detach()
        assert not zk._connector.stopped.is_set()
        assert server.sessions() == (handle.id,)


@pytest.mark.parametrize("ending", ["close", "detach", "block"])
def test_a_closed_threaded_client_is_freed(coord_server, ending):
    zk = blocking.LazyClient(coord_server.connect_string)
    with blocking.Lock(zk, "/lock"):
        session = session_of(zk)
    if ending == "block":
        with zk:
            pass
    else:
        getattr(zk, ending)()
    gc.collect()
    with pytest.raises(coord.ClientClosed):
        zk.exists("/")
    del zk
    wait_until(lambda: is_freed(session), timeout=20)


@pytest.mark.parametrize("ending", ["close", "detach", "block", "stack"])
def test_a_started_threaded_client_is_closed_and_freed(coord_server, ending):
    zk = blocking.LazyClient(coord_server.connect_string).start()
    session = session_of(zk)
    if ending == "block":
        with zk.start():
            pass
    elif ending == "stack":
        with ExitStack() as stack:
            stack.push(zk.start())
    else:
        getattr(zk, ending)()
    assert len(coord_server.sessions()) == (ending == "detach")
    with pytest.raises(coord.ClientClosed):
        zk.start()
    del zk
    wait_until(lambda: is_freed(session), timeout=20)


def test_a_stack_closes_only_the_session_that_was_started(coord_server):
    zk = blocking.LazyClient(coord_server.connect_string)
    with ExitStack() as stack:
        with redirect(zk, coord_server.connect_string):
            stack.push(zk.start())
        assert zk.exists("/")
    assert zk.exists("/")


def test_a_closed_asyncio_client_is_freed(coord_server):
    async def use_and_close():
        async with aio.LazyClient(coord_server.connect_string) as zk, aio.Lock(zk, "/lock"):
            session = session_of(zk)
        with pytest.raises(coord.ClientClosed):
            await zk.exists("/")
        return session

    async def main():
        session = await use_and_close()
        await until(lambda: is_freed(session), timeout=20)

    asyncio.run(main())


def test_the_threaded_client_of_a_redirect_is_freed(coord_server):
    zk = blocking.LazyClient(coord_server.connect_string)
    with redirect(zk, coord_server.connect_string):
        zk.exists("/")
        session = session_of(zk)
    wait_until(lambda: is_freed(session), timeout=20)
    assert zk.exists("/")


async def test_the_trio_client_of_a_redirect_is_freed():
    async with embedded_server() as server, coord.LazyClient(server.connect_string) as zk:
        with redirect(zk, server.connect_string):
            await zk.exists("/")
            session = weakref.ref(zk.session)
        await until(lambda: is_freed(session), timeout=20)
        assert await zk.exists("/")


def test_a_lazy_client_keeps_nothing_of_a_finished_run(coord_server):
    zk = coord.LazyClient(coord_server.connect_string)

    async def use():
        await zk.exists("/")
        assert pickle.loads(pickle.dumps(zk)).hosts == zk.hosts
        return weakref.ref(zk.session)

    assert is_freed(trio.run(use))
