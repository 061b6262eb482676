"""A thread repeats a grant's check without a switch, and still sees everything that the client knows."""

import os

import pytest
import trio
from trio.testing import MockClock

from coord import ForkedClient, blocking
from coord.bridge import grant_checks
from coord.bridge.portal import Portal, as_default
from coord.client.connection import session_guard
from coord.internal.guest import embedded_servers
from coord.testing import embedded_server, server_in_thread
from recipes import ItemLost, LockLost
from tests.support.waiting import wait_until


@pytest.fixture(autouse=True)
def real_time(monkeypatch):
    """The clock that limits the repeated checks. It stands still, so that they never end by chance."""
    clock = MockClock()
    monkeypatch.setattr(grant_checks, "continuous_seconds", clock.current_time)
    return clock


@pytest.fixture
def zk(world):
    """A client that behaves as it does with a real server."""
    with pytest.MonkeyPatch.context() as patch, blocking.connect(world.hosts) as zk:
        patch.setattr(embedded_servers, "running", set())
        yield zk


@pytest.fixture
def grant(zk):
    with blocking.Lock(zk, "/a").acquire(on_loss="move_on") as grant:
        grant.ensure()
        yield grant


def switches_of(proxy, check):
    """Return how often `check` schedules a function in the trio thread."""
    portal = proxy._portal
    wait_until(lambda: portal.is_caught_up)
    posted = []
    post = portal.post
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(portal, "post", lambda *call: posted.append(call) or post(*call))
        assert not check()
    return len(posted)


def test_two_grants_and_an_item_are_checked_without_a_switch(zk, grant):
    queue = blocking.Queue(zk, "/queue")
    queue.put(b"")
    with blocking.Lock(zk, "/b") as other, queue.take() as item:
        for held in (grant, other, item, grant):
            assert switches_of(held, lambda held=held: held.ensure() or held.lost or other.stopping) == 0
    with pytest.raises(ItemLost):
        item.ensure()
    with pytest.raises(LockLost):
        other.ensure()


def test_a_run_of_a_job_has_the_checks_of_an_item():
    assert blocking.Run.ensure is blocking.Item.ensure
    assert blocking.Run.lost is blocking.Item.lost


def test_repeated_checks_give_the_trio_thread_a_turn_every_millisecond(grant, real_time):
    counts = []
    for _ in range(4):
        real_time.jump(0.0006)
        counts.append(switches_of(grant, grant.ensure))
    assert counts == [0, 1, 0, 1]


def test_the_switch_of_one_thread_does_not_count_for_another(grant, in_thread):
    counts = []
    in_thread(lambda: counts.append(switches_of(grant, grant.ensure)))
    wait_until(lambda: counts)
    assert counts == [1]


@pytest.mark.parametrize("event", ["deadline", "suspend", "deletion"])
def test_a_repeated_check_sees_a_loss(world, zk, grant, monkeypatch, event):
    if event == "deadline":
        world.portal._clock.jump(60)
    elif event == "suspend":
        suspended = session_guard.suspended_seconds()
        monkeypatch.setattr(session_guard, "suspended_seconds", lambda: suspended + 60)
    else:
        zk.delete(grant.path)
    with pytest.raises(LockLost):
        grant.ensure()
    assert grant.lost
    assert grant.stopping
    # The release may wait for a reply on a dropped connection, and only the clock ends that wait.
    world.portal.call_sync(setattr, world.portal._clock, "rate", 1)


def test_a_repeated_check_sees_a_closed_client(zk, grant):
    zk.close()
    assert grant.lost


def test_a_repeated_check_sees_a_fork(grant, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(os, "getpid", lambda: 0)
        with pytest.raises(ForkedClient):
            grant.ensure()


def test_a_repeated_check_sees_a_request_to_stop(zk):
    election = blocking.Election(zk, "/election")
    seen = []

    def lead(term):
        seen.append(term.stopping)
        election.stop()
        seen.append(term.stopping)

    election.run(lead)
    assert seen == [False, True]


def test_a_check_does_not_overtake_a_posted_call(world, grant):
    def lose_when_the_check_waits():
        wait_until(lambda: len(world.portal._inbox.pending) > 1)
        grant._real._mark_lost("the test says so")

    world.portal.post(lose_when_the_check_waits)
    assert grant.lost


def test_with_a_test_server_every_check_takes_a_switch():
    with (
        server_in_thread() as server,
        blocking.connect(server.connect_string) as zk,
        blocking.Lock(zk, "/a") as grant,
    ):
        assert [switches_of(grant, grant.ensure) for _ in range(2)] == [1, 1]


async def test_with_a_test_server_in_another_event_loop_every_check_takes_a_switch():
    def check_twice(hosts):
        with (
            Portal() as portal,
            as_default(portal),
            blocking.connect(hosts) as zk,
            blocking.Lock(zk, "/a") as grant,
        ):
            return [switches_of(grant, grant.ensure) for _ in range(2)]

    before = set(embedded_servers.running)
    async with embedded_server() as server:
        assert await trio.to_thread.run_sync(check_twice, server.connect_string) == [1, 1]
    assert embedded_servers.running == before
