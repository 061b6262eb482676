"""A closed persistent watch leaves the server once no other watch on its path needs it."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest

import coord
from coord.testing import EmbeddedServer, embedded_ensemble, embedded_server
from recipes import Cache
from tests.support.ensemble.lag import lagging_for
from tests.support.waiting import time_limit, until


@pytest.fixture
async def server(autojump_clock) -> AsyncIterator[EmbeddedServer]:
    async with embedded_server() as server:
        yield server


@pytest.fixture
async def zk(server: EmbeddedServer) -> AsyncIterator[coord.Client]:
    async with coord.connect(server.connect_string) as zk:
        await zk.create("/a")
        yield zk


def watch_count(server: EmbeddedServer) -> int:
    return len(server.server.replica.watches)


@pytest.mark.parametrize("read", ["get", "children", "exists"])
@pytest.mark.parametrize("has_fired", [False, True])
async def test_it_leaves_with_the_last_one_shot_watch(server, zk, read, has_fired):
    path = "/missing" if read == "exists" else "/a"
    with zk.watch() as watch:
        await getattr(zk, read)(path, watch=watch)
        async with zk.add_watch(path, recursive=read != "children"):
            pass
        if has_fired:
            await (zk.create(path) if read == "exists" else zk.delete(path))
            with time_limit("the one-shot watch fires"):
                await watch.wait()
        else:
            watch.close()
        await until(lambda: watch_count(server) == 0)


async def test_a_persistent_watch_that_is_opened_meanwhile_stays(server, zk):
    with zk.watch() as watch:
        await zk.get("/a", watch=watch)
        async with Cache(zk, "/a"):
            pass
        async with zk.add_watch("/a", recursive=False) as events:
            for _ in range(3):
                await zk.set("/a", b"")
                with time_limit("the event arrives"):
                    await events.receive()
    await until(lambda: watch_count(server) == 0)


async def test_the_server_forgets_the_acl_notice_of_a_closed_cache(server, zk):
    notified = server.server.replica.watches.resuming
    async with zk.add_watch("/b"):
        async with Cache(zk, "/a"):
            pass
        async with zk.add_watch("/a"):
            await zk.set_acl("/a", coord.OPEN_ACL)
            assert list(notified.values()) == [{"/a"}]
        await until(lambda: not any(notified.values()))


@pytest.mark.slow
@pytest.mark.parametrize("reconnects", [False, True])
async def test_an_open_watch_misses_no_change_on_a_lagging_member(autojump_clock, reconnects):
    async with embedded_ensemble() as ensemble:
        leader = await ensemble.wait_leader()
        follower = next(member for member in ensemble.members if member is not leader)
        async with (
            coord.connect(leader.connect_string) as writer,
            coord.connect(follower.connect_string) as zk,
        ):
            await zk.create("/a", b"0")
            async with zk.watch_data("/a") as states:
                await states.receive()
                for number in range(1, 6):
                    data = b"%d" % number
                    async with lagging_for(follower, 1):
                        await writer.set("/a", b"intermediate")
                        async with zk.add_watch("/a"):
                            await writer.set("/a", data)
                        if reconnects and number % 2:
                            follower.drop_connections()
                        with time_limit("the change arrives"):
                            while (await states.receive()).data != data:
                                pass
                    await until(lambda: watch_count(follower) == 1)
            await until(lambda: watch_count(follower) == 0)
