"""After a request to stop, `Queue.take` gives a threaded callback no new work."""

from __future__ import annotations

from contextlib import suppress
from contextvars import copy_context
from functools import partial

import pytest
import trio

from coord.blocking import (
    Barrier,
    Queue,
    TooSlowError,
    WouldBlock,
    fail_after,
    move_on_after,
)
from coord.recipes.base.stopping import REFUSALS_MAX
from tests.support.threaded_service import (
    CHECKS,
    GRACE,
    REOPENING_CHECKS,
    SIGNALS,
    for_each_request,
    for_each_signal,
)
from tests.support.waiting import wait_until


@pytest.mark.sampled
@for_each_request
def test_a_ready_item_is_not_taken_and_costs_no_try(service, kind):
    service.queue.put(b"ready")

    def work(grant):
        service.request()
        service.take()

    assert service.run(work, kind=kind) == "cancelled"
    assert service.tries_of_next_item() == 1
    assert service.warnings == []


def test_a_claim_in_progress_costs_no_try(service):
    """The request arrives while the transaction that claims the item is in flight."""
    name = service.queue.put(b"ready")

    def is_claiming():
        tasks = service.world.portal._nursery.child_tasks - {trio.lowlevel.current_task()}
        return any(
            frame.f_code.co_name == "_create_lock" for task in tasks for frame, _ in task.iter_await_frames()
        )

    async def stop_during_claim():
        while not is_claiming():
            await trio.lowlevel.checkpoint()
        service.election._real.stop()
        service.grant._callback.stop()  # `run` does this a step later, when the reply may have arrived

    def work(grant):
        service.world.portal.submit(stop_during_claim)
        service.take()

    assert service.run(work) == "cancelled"
    assert service.zk.exists(f"/queue/entries/{name}").version == 1
    assert service.tries_of_next_item() == 1
    assert service.warnings == []


BOUNDED_TAKES = {
    "timeout": ({"timeout": 600}, TooSlowError),
    "timeout of 0": ({"timeout": 0}, TooSlowError),
    "wait=False": ({"wait": False}, WouldBlock),
}
for_each_bounded_take = pytest.mark.parametrize(
    ("options", "error"), BOUNDED_TAKES.values(), ids=BOUNDED_TAKES
)


@for_each_bounded_take
def test_ten_bounded_takes_raise_their_usual_error_and_the_next_is_cancelled(service, options, error):
    service.queue.put(b"ready")

    def work(grant):
        service.request()
        for _ in range(10):
            with pytest.raises(error, match="asked to stop"):
                service.take(**options)
        service.zk.create("/continued")
        service.take(**options)

    assert service.run(work) == "cancelled"
    assert service.zk.exists("/continued")
    assert service.tries_of_next_item() == 1
    (warning,) = service.warnings
    assert "kept calling take() on /queue" in warning


@pytest.mark.sampled
@for_each_request
@for_each_bounded_take
def test_a_loop_over_many_queues_reaches_its_cleanup(service, kind, options, error):
    queues = [Queue(service.zk, f"/queue-{number}") for number in range(3 * REFUSALS_MAX)]

    def work(grant):
        while not grant.lost:
            service.request()
            for queue in queues:
                with pytest.raises(error), queue.take(**options):
                    pass

    assert service.run(work, kind=kind) == "returned"
    assert service.warnings == []


def test_a_bounded_take_is_cancelled_when_the_shared_period_is_over(service):
    refusals = []

    def work(grant):
        while True:
            with suppress(TooSlowError):
                service.take(timeout=600)
            refusals.append("refused")
            service.pass_time(GRACE + 1)

    assert service.run(work, service.request_when_idle) == "cancelled"
    assert len(refusals) == 2  # the pending call, and the one that starts the shared period
    (warning,) = service.warnings
    assert "return when `stopping` is true" in warning


@pytest.mark.sampled
@for_each_request
def test_a_polling_loop_sees_lost_at_once(service, kind):
    def work(grant):
        while not grant.lost:
            with suppress(TooSlowError):
                service.take(timeout=600)

    assert service.run(work, service.request_when_idle, kind=kind) == "returned"
    assert service.warnings == []


def test_move_on_after_around_take_expires_early(service):
    scopes = []

    def work(grant):
        while True:
            with move_on_after(600) as scope:
                scopes.append(scope)
                service.take()

    assert service.run(work, service.request_when_idle) == "cancelled"
    assert [scope.cancelled_caught for scope in scopes] == [True] * REFUSALS_MAX + [False]
    (warning,) = service.warnings
    assert "kept calling take() on /queue" in warning


def take_within_fail_after(service):
    with fail_after(600):
        service.take()


@pytest.mark.parametrize("kind", ["Election.stop", "move"])
@pytest.mark.parametrize(
    ("take", "outcome"),
    [
        (lambda service: service.take(timeout=600), "TooSlowError"),
        (lambda service: service.take(wait=False), "WouldBlock"),
        (take_within_fail_after, "TooSlowError"),
    ],
    ids=["timeout", "wait=False", "fail_after"],
)
def test_an_uncaught_early_timeout_does_not_fail_run(service, kind, take, outcome):
    def work(grant):
        service.request()
        take(service)

    assert service.run(work, kind=kind) == outcome
    assert service.warnings == []


def test_another_timeout_after_an_early_one_fails_run(service):
    def work(grant):
        service.request()
        with suppress(TooSlowError):
            service.take(timeout=600)
        Barrier(service.zk, "/barrier").wait(timeout=0)

    assert service.run(work, raises=TooSlowError) == "TooSlowError"


def test_a_take_inside_the_block_of_an_item_is_an_ordinary_call(service):
    service.queue.put_all([b"1", b"2", b"3"])
    taken = []

    def work(grant):
        with service.queue.take():
            service.request()
            taken.append(service.take())
        taken.append(service.take())

    assert service.run(work) == "cancelled"
    assert taken == [b"2"]
    assert service.queue.size() == 1


def test_a_waiting_take_inside_the_block_of_an_item_has_the_grace_period(service):
    service.queue.put(b"1")

    def work(grant):
        with service.queue.take(), Queue(service.zk, "/replies").take():
            pass

    def operate():
        service.wait_until_watching("/replies/entries")
        service.request()
        service.expect_cancellation_after(GRACE)

    assert service.run(work, operate) == "cancelled"
    service.assert_one_warning(GRACE)


@for_each_signal
@pytest.mark.parametrize("is_inside", [True, False], ids=["inside", "after"])
def test_a_signal_shortens_a_pending_call_only_outside_the_block_of_an_item(service, kind, is_inside):
    service.queue.put(b"1")
    seconds = 8 if is_inside else 0.5

    def work(grant):
        with service.queue.take():
            if is_inside:
                service.block()
        service.block()

    def operate():
        service.request_when_blocked()
        service.expect_cancellation_after(seconds)

    assert service.run(work, operate, kind=kind, grace=8) == "cancelled"
    service.assert_one_warning(seconds)
    assert ("call `stop()` in the signal handler" in service.warnings[0]) == (not is_inside)


def test_a_second_exit_in_a_handler_does_not_consume_the_item_of_a_thread(service):
    service.queue.put(b"half done")

    def work(grant):
        with service.queue.take():
            service.request()
            service.send_signal(SIGNALS["SystemExit"])
            wait_until(lambda: False, "the exit in this thread")

    service.run(work, kind="SystemExit")
    assert wait_until(lambda: service.outcome) == "SystemExit"
    assert service.queue.size() == 1


def test_a_take_in_another_thread_is_an_ordinary_call(service, in_thread):
    service.queue.put(b"ready")
    taken = []

    def work(grant):
        service.request()
        in_thread(partial(copy_context().run, lambda: taken.append(service.take())))
        wait_until(lambda: taken)

    assert service.run(work) == "returned"
    assert taken == [b"ready"]


@pytest.mark.sampled
@pytest.mark.parametrize("check", CHECKS)
def test_only_a_callback_that_has_seen_lost_can_drain_a_queue(service, check):
    service.queue.put_all([b"1", b"2"])

    def work(grant):
        service.request()
        CHECKS[check](grant)
        with suppress(WouldBlock):
            while True:
                service.take(wait=False)

    assert service.run(work) == "returned"
    assert service.queue.size() == (0 if check in REOPENING_CHECKS else 2)


@pytest.mark.parametrize(("check", "size"), [("wait_lost", 0), ("wait_stopping", 1)])
def test_wait_stopping_does_not_reopen_take_after_a_loss_either(service, check, size):
    service.queue.put(b"ready")

    def work(grant):
        service.world.portal.call(service.zk._real.delete, grant.path)
        CHECKS[check](grant)
        service.election.stop()
        service.take()

    service.run(work)
    assert service.queue.size() == size
