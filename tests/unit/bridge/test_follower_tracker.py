"""How a tracker's waits end in a thread. `scenarios.follower_tracking` covers its ordinary use."""

from __future__ import annotations

import pytest

from coord.blocking import BrokerInfo, BrokerRegistry, LeadershipLost, Topics
from coord.recipes.kafka.records import state_path
from tests.support.waiting import wait_until


@pytest.fixture
def run_leader(service):
    """Leads a partition whose follower is in sync, but never reports."""
    registry = BrokerRegistry(service.zk)
    topics = Topics(service.zk)
    with registry.register(BrokerInfo(1)) as me, registry.register(BrokerInfo(2)):
        topics.create("orders", {0: [1, 2]})
        registry.run_controller(1, lambda term: topics.settle(term, [1, 2]))
        yield lambda fn: registry.run_leader(me, lambda _, grant: fn(grant))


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
