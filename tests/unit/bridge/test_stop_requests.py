"""Every request to stop lets a threaded callback finish its piece of work, within a grace period."""

from __future__ import annotations

import math
import signal
import threading
from functools import partial

import pytest
import trio

from coord.blocking import (
    Barrier,
    BrokerInfo,
    BrokerRegistry,
    Election,
    Lock,
    Timetable,
    TooSlowError,
    Topics,
    assign,
)
from coord.bridge.calls import current_call
from coord.bridge.thread_side import call
from tests.support.threaded_service import (
    CHECKS,
    GRACE,
    MARGIN,
    SIGNALS,
    catch_error_of_ensure,
    for_each_request,
    for_each_signal,
)
from tests.support.waiting import wait_until

# -- each kind of request against each state of the callback ------------------------------------------


@pytest.mark.sampled
@for_each_request
def test_a_callback_that_is_idle_in_take_ends_at_once(service, kind):
    assert service.run(lambda _: service.take(), service.request_when_idle, kind=kind) == "cancelled"
    assert service.warnings == []
    assert service.zk.exists(service.grant.path) is None


@pytest.mark.sampled
@for_each_request
@pytest.mark.parametrize("wait", ["wait_lost", "wait_stopping"])
def test_a_callback_that_waits_for_the_request_ends_at_once(service, kind, wait):
    def work(grant):
        assert getattr(grant, wait)()
        assert grant.lost
        assert grant.stopping

    assert service.run(work, service.request, kind=kind) == "returned"
    assert service.warnings == []


@pytest.mark.sampled
@for_each_request
def test_a_callback_in_its_own_code_finishes_its_piece_of_work(service, kind):
    def work(grant):
        service.request()
        service.pass_time(2 * GRACE)
        service.record()
        assert not service.has_moved.is_set()

    assert service.run(work, kind=kind) == "returned"
    assert service.zk.exists("/recorded")
    assert service.warnings == []


@pytest.mark.sampled
@for_each_request
def test_a_callback_in_a_plain_request_finishes_its_piece_of_work(service, kind):
    began = threading.Event()
    may_reply = trio.Event()

    async def slow_request():
        began.set()
        await may_reply.wait()
        await service.zk._real.create("/requested")

    def work(grant):
        call(service.world.portal, slow_request)
        service.pass_time(2 * GRACE)  # the pending call has not started the shared period
        service.record()

    def operate():
        wait_until(began.is_set)
        wait_until(lambda: service.grant._callback._pending_call)
        service.request()
        service.pass_time(0.5 - MARGIN)
        service.world.portal.call_sync(may_reply.set)

    assert service.run(work, operate, kind=kind) == "returned"
    assert service.zk.exists("/requested")
    assert service.zk.exists("/recorded")
    assert service.warnings == []


@pytest.mark.sampled
@for_each_request
def test_a_callback_that_waits_for_a_busy_lock_is_cancelled_after_its_period(service, kind):
    lock = Lock(service.zk, "/busy")
    seconds = 0.5 if kind in SIGNALS else GRACE

    def work(grant):
        with lock:
            pass

    def operate():
        wait_until(lambda: len(lock.contenders()) == 2)
        service.request()
        service.expect_cancellation_after(seconds)

    with Lock(service.zk, "/busy"):
        assert service.run(work, operate, kind=kind) == "cancelled"
        wait_until(lambda: len(lock.contenders()) == 1)
    service.assert_one_warning(seconds)


@pytest.mark.sampled
@for_each_request
def test_a_callback_that_never_checks_its_grant_is_cancelled_after_the_shared_period(service, kind):
    calls = []

    def work(grant):
        service.request()
        try:
            for _ in range(4):
                calls.append(service.zk.get("/"))
                service.pass_time(GRACE * 0.3)
            while True:
                service.zk.get("/")
        finally:
            for _ in range(5):
                service.zk.get("/")
            service.zk.create("/cleaned")

    assert service.run(work, kind=kind) == "cancelled"
    assert len(calls) == 4
    assert service.zk.exists("/cleaned")
    service.assert_one_warning(GRACE)


# -- the grace period ---------------------------------------------------------------------------------


@pytest.mark.parametrize("check", CHECKS)
def test_no_call_is_cancelled_in_a_callback_that_has_seen_the_request(service, check):
    def work(grant):
        service.request()
        service.zk.get("/")
        CHECKS[check](grant)
        service.block()

    def operate():
        service.wait_until_watching("/barrier")
        service.pass_time(2 * GRACE)
        service.zk.delete("/barrier")

    assert service.run(work, operate) == "returned"
    assert service.warnings == []


def test_ensure_keeps_an_item_that_is_left_early_in_the_queue(service):
    def work(term):
        assert not term.stopping
        with service.queue.take():
            service.request()
            term.ensure()

    service.queue.put(b"invoice")
    service.run(work)
    assert service.queue.size() == 1


def test_ensure_agrees_with_lost_immediately_after_a_stop(service):
    seen = []

    def work(grant):
        def stop():
            service.election._real.stop()
            seen.append(grant._stop_requested)  # what `ensure` reads, before any task has had a turn

        service.world.portal.call_sync(stop)
        catch_error_of_ensure(grant)

    assert service.run(work) == "returned"
    assert seen == [True]


@pytest.mark.parametrize(("kind", "own_seconds"), [("Election.stop", GRACE), ("SystemExit", 0.5)])
def test_a_fresh_shared_period_follows_the_period_of_a_pending_call(service, kind, own_seconds):
    Barrier(service.zk, "/first").close()

    def work(grant):
        Barrier(service.zk, "/first").wait()
        service.block()

    def operate():
        service.wait_until_watching("/first")
        service.request()
        service.pass_time(own_seconds - MARGIN)
        service.zk.delete("/first")
        service.wait_until_watching("/barrier")
        service.expect_cancellation_after(GRACE)

    assert service.run(work, operate, kind=kind) == "cancelled"
    service.assert_one_warning(GRACE)


def test_the_first_signal_does_not_shorten_a_shared_period(service):
    def work(grant):
        service.request()
        service.block()

    def operate():
        service.wait_until_watching("/barrier")
        service.send_signal(signal.SIGINT)
        wait_until(lambda: service.grant._callback._waiting_task.context[current_call].is_cancelled_by_caller)
        service.expect_cancellation_after(GRACE)

    assert service.run(work, operate, raises=KeyboardInterrupt) == "cancelled"


def test_the_end_of_a_block_is_not_cancelled_after_the_period(service):
    service.queue.put(b"ready")

    def work(grant):
        with service.queue.take(), grant.transaction() as transaction:
            service.request()
            service.zk.get("/")
            service.pass_time(2 * GRACE)
            transaction.create("/recorded")

    assert service.run(work) == "returned"
    assert service.zk.exists("/recorded")
    assert service.queue.size() == 0
    assert service.warnings == []


@pytest.mark.parametrize("is_pending", [True, False], ids=["own period", "shared period"])
def test_a_loss_ends_the_period_without_a_warning(service, is_pending):
    def work(grant):
        if not is_pending:
            service.request()
        service.block()

    def operate():
        service.wait_until_watching("/barrier")
        service.request()
        service.zk.delete(service.grant.path)

    assert service.run(work, operate, grace=math.inf) == "cancelled"
    assert service.warnings == []


@for_each_signal
def test_a_second_signal_ends_the_period(service, kind):
    def work(grant):
        service.request()
        service.block()

    def operate():
        service.wait_until_watching("/barrier")
        service.send_signal(SIGNALS[kind])

    service.run(work, operate, kind=kind, grace=math.inf)
    assert wait_until(lambda: service.outcome) in (kind, "cancelled")
    wait_until(lambda: service.election.contenders() == [])
    assert service.warnings == []


@pytest.mark.parametrize("end", ["loss", "loss in the inner period", "second signal"])
def test_the_period_of_a_nested_run_ends_with_the_outer_one(service, end):
    inner = Election(service.zk, "/inner")
    inner_grants = []
    has_ended = threading.Event()

    def inner_work(grant):
        inner_grants.append(grant)
        try:
            wait_until(grant._callback.stop_requested.is_set if end != "loss" else lambda: True)
            service.block()
        finally:
            has_ended.set()

    def operate():
        wait_until(lambda: inner_grants)
        service.request()
        if end != "loss":
            service.pass_time(GRACE + MARGIN)  # the outer call is cancelled, which is the inner request
        service.wait_until_watching("/barrier")
        assert not has_ended.is_set()
        if end == "second signal":
            service.send_signal(signal.SIGINT)
        else:
            service.zk.delete(service.grant.path)

    kind = "KeyboardInterrupt" if end == "second signal" else "Election.stop"
    service.run(lambda _: inner.run(inner_work, grace=math.inf), operate, kind=kind)
    wait_until(has_ended.is_set)
    wait_until(lambda: inner.contenders() == [])
    assert service.warnings == []


# -- the option `grace` -------------------------------------------------------------------------------


@pytest.mark.parametrize("kind", ["Election.stop", "Partitioner.stop", "move"])
def test_a_long_period(service, kind):
    def operate():
        service.request_when_blocked()
        service.expect_cancellation_after(8)

    assert service.run(service.block, operate, kind=kind, grace=8) == "cancelled"
    service.assert_one_warning(8)


@pytest.mark.parametrize("kind", ["Election.stop", "Partitioner.stop", "SystemExit"])
def test_a_period_of_zero_cancels_a_call_at_once(service, kind):
    assert service.run(service.block, service.request_when_blocked, kind=kind, grace=0) == "cancelled"
    service.assert_one_warning(0)


@pytest.mark.parametrize("is_pending", [True, False])
def test_a_period_of_zero_does_not_change_the_rule_for_take(service, is_pending):
    def work(grant):
        if not is_pending:
            service.request()
        with pytest.raises(TooSlowError):
            service.take(timeout=600)
        service.take()

    assert service.run(work, service.request_when_idle if is_pending else None, grace=0) == "cancelled"
    assert service.warnings == []


def test_an_infinite_period_never_ends(service):
    def operate():
        service.request_when_blocked()
        service.pass_time(50)
        service.zk.delete("/barrier")

    assert service.run(service.block, operate, grace=math.inf) == "returned"
    assert service.warnings == []


@pytest.mark.parametrize(("grace", "seconds"), [(None, 10), (30, 30)])
def test_a_slow_callback_is_reported_after_ten_seconds_or_its_period(service, grace, seconds):
    def work(grant):
        service.request()
        service.pass_time(seconds - MARGIN)
        assert service.warnings == []
        service.pass_time(2 * MARGIN)

    assert service.run(work, grace=grace) == "returned"
    (warning,) = service.warnings
    assert warning.startswith("still waiting")


@pytest.mark.parametrize("grace", [-1, math.nan])
def test_an_invalid_period_is_refused(service, grace):
    for run in (service.election.run, service.partitioner.run):
        with pytest.raises(ValueError, match="grace must be at least 0"):
            run(print, grace=grace)


# -- other recipes ------------------------------------------------------------------------------------


@pytest.fixture(params=["controller", "partition leader"])
def run_broker(request, service):
    registry = BrokerRegistry(service.zk)
    if request.param == "controller":
        yield partial(registry.run_controller, 1)
        return
    topics = Topics(service.zk)
    with registry.register(BrokerInfo(1, [("PLAINTEXT", "host1", 9092)])) as me:
        topics.create("orders", assign([1], partitions=1, replication=1))
        registry.run_controller(1, lambda term: topics.settle(term, [1], caught_up=()))
        yield lambda fn: registry.run_leader(me, lambda _, grant: fn(grant))


def test_an_idle_function_of_a_broker_ends_at_once(service, run_broker):
    outcome = service.run(
        lambda _: service.take(), service.request_when_idle, kind="SystemExit", recipe=run_broker
    )
    assert outcome == "cancelled"
    assert service.warnings == []


@pytest.mark.slow
def test_a_function_of_a_broker_has_the_default_period(service, run_broker):
    def work(grant):
        service.request()
        service.pass_time(GRACE + 1)
        service.record()
        service.block()

    def operate():
        service.wait_until_watching("/barrier")
        service.expect_cancellation_after(GRACE)

    assert service.run(work, operate, kind="SystemExit", recipe=run_broker) == "cancelled"
    assert service.zk.exists("/recorded")
    (warning,) = service.warnings
    assert "grace period of 3 s" in warning


@pytest.mark.slow
@pytest.mark.parametrize("is_inside_leader", [False, True])
def test_a_scheduled_job_takes_items_and_has_no_shared_period(service, in_thread, is_inside_leader):
    service.queue.put_all([b"1", b"2"])
    timetable = Timetable(service.zk, "/jobs")

    has_begun = threading.Event()

    def job(run):
        has_begun.set()
        service.send_signal(signal.SIGTERM)
        service.world.pass_time_until(run._callback.stop_requested.is_set)
        for _ in range(2):
            service.take()
            service.pass_time(GRACE + 1)

    def run_timetable(term=None):
        timetable.add("report", job, every=1)
        timetable.run()

    run = partial(service.election.run, run_timetable) if is_inside_leader else run_timetable
    in_thread(lambda: service.world.pass_time_until(has_begun.is_set))
    with pytest.raises(SystemExit):
        run()
    assert service.queue.size() == 0
    assert "done" in [entry.outcome for entry in timetable.history("report")]


# -- regressions --------------------------------------------------------------------------------------


def test_sigterm_does_not_cut_the_piece_of_work_of_a_partitioners_worker(service):
    mails = []

    def work(grant):
        while not grant.lost:
            mails.append("invoice")
            service.request()
            service.pass_time(1.5)  # the mail server answers
            for _ in range(3):
                service.zk.get("/")
            service.record()

    assert service.run(work, kind="SystemExit", recipe=service.run_partitioner) == "returned"
    assert mails == ["invoice"]
    assert service.zk.exists("/recorded")


def test_a_stopped_leader_does_not_start_a_piece_of_work_and_drop_it(service):
    mails = []

    def serve(term):
        while not term.lost:
            with service.queue.take() as item:
                mails.append(item.data)
                service.pass_time(2.5)  # the mail server answers
                service.record()

    def operate():
        service.wait_until_watching("/queue/entries")
        service.election.stop()
        service.pass_time(1)
        service.queue.put(b"invoice")

    service.run(serve, operate, again=True)
    assert mails == []
    assert service.tries_of_next_item() == 1
