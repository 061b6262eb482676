"""A tracker's reports and waits outside trio. `scenarios.follower_tracking` covers its ordinary use."""

from __future__ import annotations

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from coord import aio
from coord.blocking import BrokerInfo, BrokerRegistry, LeadershipLost, Topics
from coord.recipes.kafka.records import state_path
from tests.support.waiting import until, wait_until


@pytest.fixture
def run_leader(service):
    """Leads a partition whose follower is in sync, but never reports."""
    registry = BrokerRegistry(service.zk)
    topics = Topics(service.zk)
    with registry.register(BrokerInfo(1), disk_id="first") as me, registry.register(BrokerInfo(2)):
        topics.create("orders", {0: [1, 2]})
        registry.run_controller(1, lambda term: topics.settle(term, [1, 2], caught_up=()))
        yield lambda fn: registry.run_leader(me, lambda _, grant: fn(grant))


class Done(Exception):
    """Ends `run_leader`."""


@contextmanager
def busy(portal):
    """Keep the trio thread busy during the block. Fails if the block has waited for that thread."""
    is_busy = threading.Event()
    may_continue = threading.Event()
    timeouts = []

    def occupy():
        is_busy.set()
        if not may_continue.wait(10):
            timeouts.append("the block has waited for the trio thread")

    portal.post(occupy)
    assert is_busy.wait(10)
    try:
        yield
    finally:
        may_continue.set()
    assert timeouts == []


def report_while_busy(portal, tracker, follower):
    with busy(portal):
        tracker.report_length(5)
        with pytest.raises(ValueError, match="at most the leader's, 5, got 6"):
            tracker.report_follower(2, 6, broker_epoch=follower.epoch, leader_epoch=0)
        tracker.report_follower(2, 4, broker_epoch=follower.epoch, leader_epoch=0)
        assert (tracker.high_watermark, tracker.isr, tracker.followers) == (4, (1, 2), {2: follower})


def lead_in_asyncio(world, lead):
    """Like `run_leader`, for an async function that raises `Done`."""

    async def main():
        async with aio.connect(world.hosts) as zk:
            registry = aio.BrokerRegistry(zk)
            topics = aio.Topics(zk)

            async def settle(term):
                await topics.settle(term, [1, 2], caught_up=())

            async with (
                registry.register(BrokerInfo(1), disk_id="first") as me,
                registry.register(BrokerInfo(2)),
            ):
                await topics.create("orders", {0: [1, 2]})
                await registry.run_controller(1, settle)
                await asyncio.wait_for(registry.run_leader(me, lead), 60)

    with pytest.raises(Done):
        asyncio.run(main())


@pytest.mark.slow
def test_reports_and_properties_do_not_block_the_event_loop(world):
    async def lead(_, grant):
        async with grant.track_followers(1) as tracker:
            followers = await tracker.wait_followers({})
            earlier_write = asyncio.create_task(tracker.wait_replicated(1))
            await until(lambda: tracker._real._length_waits._events)
            report_while_busy(world.portal, tracker, followers[2])
            await earlier_write
            await tracker.wait_replicated(4)
        raise Done

    lead_in_asyncio(world, lead)


def test_reports_and_properties_do_not_block_a_thread(world, run_leader):
    def lead(grant):
        with grant.track_followers(1) as tracker:
            report_while_busy(world.portal, tracker, tracker.wait_followers({})[2])
            tracker.wait_replicated(4)
        raise Done

    with pytest.raises(Done):
        run_leader(lead)


@pytest.mark.slow
def test_a_signal_handler_can_use_coord_while_it_interrupts_a_report(service, run_leader):
    def lead(grant):
        with grant.track_followers(1) as tracker:
            follower = tracker.wait_followers({})[2]
            with tracker._real._lock:  # A report holds this lock.
                tracker.report_follower(2, 1, broker_epoch=follower.epoch, leader_epoch=0)
                assert service.zk.exists("/", timeout=10)
                with BrokerRegistry(service.zk).register(BrokerInfo(3)):
                    wait_until(lambda: tracker._real._pending_changes)
            wait_until(lambda: not tracker._real._pending_changes)
            tracker.wait_replicated(1, timeout=10)
        raise Done

    with pytest.raises(Done):
        run_leader(lead)


@pytest.mark.slow
def test_every_write_of_concurrent_threads_is_acknowledged(run_leader):
    def lead(grant):
        def write(length):
            tracker.report_length(length)
            tracker.report_follower(2, length, broker_epoch=follower.epoch, leader_epoch=0)
            assert tracker.high_watermark >= length
            tracker.wait_replicated(length, timeout=30)

        with grant.track_followers(0) as tracker, ThreadPoolExecutor(4) as pool:
            follower = tracker.wait_followers({})[2]
            list(pool.map(write, range(1, 500)))
        raise Done

    with pytest.raises(Done):
        run_leader(lead)


def test_a_request_to_stop_ends_the_wait_for_followers_but_not_a_write(service, run_leader):
    waiting = []

    def work(grant):
        with grant.track_followers(1) as tracker:
            known = tracker.wait_followers({})
            waiting.append(grant._callback._pending_call)
            with pytest.raises(LeadershipLost, match="asked to stop"):
                tracker.wait_followers(known)
            tracker.report_follower(2, 1, broker_epoch=known[2].epoch, leader_epoch=grant.leader_epoch)
            tracker.wait_replicated(1)

    def operate():
        wait_until(lambda: waiting and service.grant._callback._pending_call is not waiting[0])
        service.request()

    assert service.run(work, operate, kind="SystemExit", recipe=run_leader) == "returned"
    assert service.warnings == []


@pytest.mark.parametrize("is_write", [False, True])
def test_the_loss_of_the_grant_ends_a_wait_with_its_error(service, run_leader, is_write):
    waiting = []

    def work(grant):
        with grant.track_followers(1) as tracker:
            known = tracker.wait_followers({})
            wait, argument = (tracker.wait_replicated, 1) if is_write else (tracker.wait_followers, known)
            waiting.append(tracker._real)
            try:
                with pytest.raises(LeadershipLost, match="orders-0 in epoch 0 lost: the"):
                    wait(argument)
            finally:
                service.request()

    def is_waiting(tracker):
        return tracker._length_waits._events or tracker._followers_changed.statistics().tasks_waiting

    def operate():
        wait_until(lambda: waiting and is_waiting(waiting[0]))
        service.zk.delete(state_path("orders", 0))

    assert service.run(work, operate, kind="SystemExit", recipe=run_leader) == "returned"
