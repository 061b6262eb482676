"""A thread waits for the trio thread only to acquire and release a lock, and never for a value in memory."""

from __future__ import annotations

import asyncio
import cProfile
import pstats
import time

import pytest
import trio

from coord import ClientClosed, aio, blocking, recipes
from coord.bridge.portal import Portal, as_default
from coord.bridge.thread_grants import FRESH_GRANT_SECONDS
from tests.support.waiting import wait_until


@pytest.fixture
def zk(world):
    with blocking.connect(world.hosts) as zk:
        yield zk


@pytest.fixture
def posted(world, monkeypatch):
    """Record the functions that are scheduled in the trio thread."""
    functions, post = [], world.portal.post

    def recording_post(fn, *args):
        functions.append(fn)
        return post(fn, *args)

    monkeypatch.setattr(world.portal, "post", recording_post)
    return functions


@pytest.mark.parametrize(
    "construct",
    [
        lambda zk: blocking.Lock(zk, "/a"),
        lambda zk: blocking.MultiLock(blocking.Lock(zk, "/a"), blocking.Lock(zk, "/b")),
        lambda zk: blocking.ReadWriteLock(zk, "/a").write,
        lambda zk: blocking.Semaphore(zk, "/a", 2),
    ],
)
def test_a_new_lock_takes_two_switches(zk, posted, construct):
    with construct(zk):
        pass
    assert len(posted) == 2


def test_an_election_is_constructed_without_a_switch(zk, posted):
    blocking.Election(zk, "/a")
    assert posted == []


def test_a_users_subclass_is_constructed_in_the_trio_thread(zk):
    class Stamped(recipes.Lock):
        def __init__(self, zk):
            super().__init__(zk, "/a")
            self.in_trio = trio.lowlevel.in_trio_run()

    assert blocking.wrap_recipe(Stamped)(zk).in_trio


def test_a_lock_cannot_be_constructed_once_the_portal_is_closed(world):
    with Portal() as portal, as_default(portal):
        zk = blocking.connect(world.hosts).start()
    with pytest.raises(ClientClosed):
        blocking.Lock(zk, "/a")


def test_entering_a_fresh_grant_takes_no_further_switch(zk, posted):
    lock = blocking.Lock(zk, "/a")

    def takes_two_switches():  # on a busy machine, the grant may be too old already
        posted.clear()
        with lock.acquire(timeout=5):
            pass
        return len(posted) == 2

    wait_until(takes_two_switches)


def test_entering_an_older_grant_gives_the_trio_thread_a_turn(zk, posted):
    grant = blocking.Lock(zk, "/a").acquire()
    time.sleep(2 * FRESH_GRANT_SECONDS)
    posted.clear()
    with grant:
        assert len(posted) == 1


def test_a_thread_reads_a_setting_without_a_switch(zk, posted):
    zk.create("/setting", b"1")
    with blocking.watch_config(zk, "/setting") as config:
        zk.set("/setting", b"2")
        config.wait_value(lambda value: value == 2)
        posted.clear()
        assert (config.stat.version, config.value) == (1, 2)
        assert posted == []


def test_asyncio_reads_a_setting_without_a_switch(world, posted):
    async def main():
        async with aio.connect(world.hosts) as zk, aio.watch_config(zk, "/setting", default=1) as config:
            await zk.create("/setting", b"2")
            await config.wait_value(lambda value: value == 2)
            assert posted, "the client should use the portal whose switches are recorded"
            posted.clear()
            assert (config.stat.version, config.value) == (0, 2)
            assert posted == []

    asyncio.run(main())


def test_a_thread_finds_a_leader_without_a_switch_and_with_little_work(zk, posted):
    with blocking.Topics(zk).router("orders") as router:
        posted.clear()
        with cProfile.Profile() as profile:
            assert router.leader(recipes.TopicPartition("orders", 0)) is None
        assert posted == []
    assert "unwrap_arguments" not in pstats.Stats(profile).get_stats_profile().func_profiles
