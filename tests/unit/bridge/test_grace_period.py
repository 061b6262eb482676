"""A threaded callback that has to stop can finish its piece of work while it holds its grant."""

from __future__ import annotations

import signal
import threading
from contextlib import nullcontext

import pytest
from trio.testing import wait_all_tasks_blocked

from coord.blocking import (
    Barrier,
    BrokerRegistry,
    Election,
    LeadershipLost,
    Partitioner,
    connect,
    move_on_after,
)
from coord.bridge.calls import current_call
from coord.bridge.grace_period import GRACE_SECONDS, SIGNAL_SECONDS
from coord.bridge.thread_callback import thread_state
from tests.support.signals import signal_main_thread
from tests.support.waiting import wait_until

PATH = "/leader"

RECIPES = {
    "election": lambda zk, fn: Election(zk, PATH).run(fn),
    "controller": lambda zk, fn: BrokerRegistry(zk).run_controller(1, fn),
    "partitioner": lambda zk, fn: Partitioner(zk, PATH, ["a"], settle=0).run(lambda _, grant: fn(grant)),
}


@pytest.fixture
def zk(world):
    with connect(world.hosts, timeout=20) as zk:
        Barrier(zk, "/gate").close()
        yield zk


def wait_for_stop():
    """Wait without looking at the grant, which would count as the callback's notification."""
    wait_until(thread_state.callback.stop_requested.is_set)


def wait_until_at_gate(world, zk):
    wait_until(lambda: world.portal.call_sync(zk._real._connector.watches.kinds, "/gate"))
    world.portal.call(wait_all_tasks_blocked)


@pytest.mark.parametrize("run", RECIPES.values(), ids=RECIPES)
def test_the_period_starts_at_the_first_call_and_allows_a_fenced_write(world, zk, run):
    def work(grant):
        world.pass_time(1)
        wait_for_stop()
        world.pass_time(GRACE_SECONDS + 1)
        for _ in range(20):
            zk.get("/")
        with grant.transaction() as transaction:
            transaction.create("/sent")
        assert grant.lost

    with move_on_after(0.5):
        run(zk, work)
    assert zk.exists("/sent")


def test_all_calls_share_one_period(world, zk):
    election = Election(zk, PATH)
    calls = []

    def serve(term):
        election.stop()
        wait_for_stop()
        for _ in range(3):
            calls.append(zk.get("/"))
            calls.append(zk.get("/"))
            world.pass_time(GRACE_SECONDS * 0.4)
        Barrier(zk, "/gate").wait()

    assert election.run(serve) is None
    assert len(calls) == 6


@pytest.mark.parametrize("end", ["time", "loss", "Ctrl-C", "Ctrl-C without a stop"])
def test_a_pending_call_is_cancelled_when_the_period_ends(world, zk, in_thread, end):
    election = Election(zk, PATH)
    has_ended = threading.Event()
    callbacks = []

    def serve(term):
        callbacks.append(thread_state.callback)
        try:
            Barrier(zk, "/gate").wait()
        finally:
            has_ended.set()

    def stop():
        wait_until_at_gate(world, zk)
        if end != "Ctrl-C without a stop":
            election.stop()
        world.portal.call(wait_all_tasks_blocked)
        world.pass_time(GRACE_SECONDS - 0.1)
        (leader,) = election.contenders()
        assert not has_ended.is_set()
        if end == "time":
            world.pass_time(0.2)
        elif end == "loss":
            zk.delete(leader.path)
        else:
            signal_main_thread(signal.SIGINT)
            wait_until(lambda: callbacks[0]._waiting_task.context[current_call].is_cancelled_by_caller)
            world.portal.call(wait_all_tasks_blocked)
            assert callbacks[0].cancelled_call is None
            world.pass_time(0.2 if end == "Ctrl-C" else SIGNAL_SECONDS)  # a signal never extends the period

    in_thread(stop)
    with pytest.raises(KeyboardInterrupt) if "Ctrl-C" in end else nullcontext():
        election.run(serve)
    assert has_ended.is_set()


def test_a_renewal_fails_after_the_limit_but_not_after_a_stop(world, zk):
    election = Election(zk, PATH)

    def serve(term):
        election.stop()
        wait_for_stop()
        term.renew()
        world.pass_time(1)
        try:
            term.renew()
        except LeadershipLost:
            for _ in range(5):  # it has been notified, so no call is cancelled
                zk.get("/")
            zk.create("/cleaned")

    election.run(serve, hold_at_most=1)
    assert zk.exists("/cleaned")
