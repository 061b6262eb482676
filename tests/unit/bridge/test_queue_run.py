"""`Queue.run` with threads.

`tests/unit/recipes/queues/test_queue_run.py` tests the rules that all flavors share.
"""

from __future__ import annotations

import sys
import threading
from contextvars import copy_context
from functools import partial

import pytest
import trio

from coord.blocking import ClientClosed, ItemLost, Queue, connect
from coord.bridge.calls import INTERRUPT_GRACE_SECONDS
from coord.recipes.base.exit_status import RECORD_SECONDS
from coord.recipes.queues.workers import START_PAUSE_SECONDS
from tests.support.threaded_service import GRACE, SIGNALS, for_each_request, for_each_signal
from tests.support.waiting import wait_until
from tests.unit.bridge.world import join

for_each_stop = pytest.mark.parametrize("kind", ["Queue.stop", "timeout", *SIGNALS])


def run(service, fn, operate=None, *, kind="Queue.stop", **options):
    """Run `fn` for the items of the service's queue until a request of this `kind`."""
    return service.run(fn, operate, kind=kind, recipe=service.queue.run, **options)


@for_each_stop
def test_the_current_item_is_finished_without_a_limit_and_sees_no_loss(service, kind):
    service.queue.put_all([b"1", b"2"])

    def work(item):
        service.block()
        assert not item.lost
        item.ensure()
        item.renew()
        service.record()

    def operate():
        service.request_when_blocked()
        service.pass_time(50)
        service.zk.delete("/barrier")

    assert run(service, work, operate, kind=kind) == "returned"
    assert [(item.data, item.tries) for item in service.queue.pending()] == [(b"2", 0)]
    assert service.warnings == []


@for_each_stop
def test_the_end_of_the_grace_period_cancels_a_call_and_releases_the_item(service, kind):
    service.queue.put(b"1")

    def operate():
        service.request_when_blocked()
        service.expect_cancellation_after(8)

    assert run(service, service.block, operate, kind=kind, grace=8) == "cancelled"
    assert service.tries_of_next_item() == 2
    (warning,) = service.warnings
    assert "grace period of 8 s" in warning


@for_each_signal
def test_a_second_signal_interrupts_the_item_and_does_not_consume_it(service, kind):
    service.queue.put(b"1")

    def work(item):
        service.request()
        service.send_signal(SIGNALS[kind])
        wait_until(lambda: False, "the interruption")

    run(service, work, kind=kind)
    assert wait_until(lambda: service.outcome) == kind
    assert service.tries_of_next_item() == 2


def test_after_ctrl_c_a_finished_item_is_consumed_despite_a_short_outage(service, world):
    service.queue.put(b"1")

    def work(item):
        service.request()
        world.portal.call(world.server.kill)

    def operate():
        wait_until(lambda: service.outcome)
        wait_until(service.grant._callback.ended.is_set)
        service.settle()
        world.pass_time(RECORD_SECONDS + 1)
        service.settle()
        world.portal.call(world.server.restart)
        world.pass_time_until(lambda: service.grant._real.consumed)

    assert run(service, work, operate, kind="KeyboardInterrupt") == "returned"
    assert service.queue.size() == 0


@pytest.mark.slow
def test_threads_are_reused_and_end_with_run(service):
    together = threading.Barrier(3)
    threads = []
    service.queue.put_all([b"1"] * 30)

    def work(item):
        threads.append(threading.current_thread())
        together.wait()
        if len(threads) == 30:
            service.queue.stop()

    service.queue.run(work, concurrency=3)
    assert service.queue.size() == 0
    assert len(set(threads)) == 3
    for thread in threads:
        join(thread)


def test_a_thread_is_replaced_after_a_failure(service):
    local = threading.local()
    queue = Queue(service.zk, "/queue", tries=1)
    queue.put_all([b"breaks the connection", b"healthy"])

    def work(item):
        assert not hasattr(local, "is_broken")
        if item.data != b"healthy":
            local.is_broken = True
            raise ConnectionError
        queue.stop()

    queue.run(work, timeout=60)
    assert len(queue.aside()) == 1


def generate(item):
    yield item


async def work_later(item):
    pass


@pytest.mark.parametrize("fn", [generate, lambda item: work_later(item)], ids=["generator", "coroutine"])
def test_a_function_that_only_returns_its_work_ends_run(service, fn):
    service.queue.put_all([b"1", b"2"])
    with pytest.raises(TypeError, match="does its work before it returns"):
        service.queue.run(fn)
    assert [item.tries for item in service.queue.pending()] == [1, 0]


def test_an_exit_or_an_error_is_the_outcome_of_its_item(service, caplog):
    queue = Queue(service.zk, "/queue", tries=1)
    queue.put_all([b"0", b"3", b"error", b"stop"])

    def work(item):
        if item.data == b"stop":
            queue.stop()
            sys.exit()
        sys.exit(int(item.data))

    queue.run(work)
    assert queue.size() == 0
    assert [node.data for node in queue.aside().values()] == [b"3", b"error"]
    assert [type(record.exc_info[1]) for record in caplog.records if record.exc_info] == [
        RuntimeError,
        ValueError,
    ]


def test_a_hung_thread_loses_its_item_keeps_its_slot_and_does_not_delay_the_end(service, in_thread):
    may_return = threading.Event()
    items = []
    service.queue.put_all([b"hung", b"next"])

    def work(item):
        items.append(item)
        may_return.wait()

    runner = in_thread(partial(service.queue.run, work, hold_at_most=5))
    wait_until(lambda: items)
    service.pass_time(30)
    assert items[0].lost
    with pytest.raises(ItemLost, match="maximum hold time"):
        items[0].renew()
    assert service.tries_of_next_item() == 2
    assert len(items) == 1
    assert any("still waiting for work" in warning for warning in service.warnings)
    service.queue.stop()
    service.pass_time(INTERRUPT_GRACE_SECONDS + 0.1)
    join(runner)
    may_return.set()
    assert [item.data for item in service.queue.pending()] == [b"next"]


def test_a_hung_take_loses_its_item(service):
    service.queue.put(b"1")
    with pytest.raises(ItemLost), service.queue.take(hold_at_most=5) as item:  # noqa: PT012  # a block is tested
        service.pass_time(4)
        item.renew()
        service.pass_time(4)
        assert not item.lost
        service.pass_time(10)
        assert service.tries_of_next_item() == 2


def test_run_ends_when_its_client_is_closed(world, in_thread):
    def consume():
        with pytest.raises(ClientClosed):
            queue.run(items.append, concurrency=3)

    items = []
    with connect(world.hosts) as zk:
        queue = Queue(zk, "/queue")
        queue.put(b"1")
        runner = in_thread(consume)
        wait_until(lambda: queue.size() == 0)
    join(runner)


# -- inside the function of an election or a partitioner ----------------------------------------------------


@pytest.mark.sampled
@for_each_request
def test_an_idle_run_returns_at_the_request(service, kind):
    def serve(grant):
        service.queue.run(print, concurrency=3)
        service.queue.run(print)

    assert service.run(serve, service.request_when_idle, kind=kind) == "returned"
    assert service.warnings == []


@pytest.mark.sampled
@for_each_request
def test_the_current_item_gets_the_whole_outer_period(service, kind):
    service.queue.put_all([b"1", b"2"])

    def operate():
        service.request_when_blocked()
        service.pass_time(7)
        service.zk.delete("/barrier")

    assert service.run(lambda _: service.queue.run(service.block), operate, kind=kind, grace=8) == "returned"
    assert [(item.data, item.tries) for item in service.queue.pending()] == [(b"2", 0)]
    assert service.warnings == []


@pytest.mark.sampled
@for_each_request
def test_the_outer_period_starts_with_the_first_call_of_an_item(service, kind):
    service.queue.put(b"1")

    def work(item):
        service.request()
        service.pass_time(2 * GRACE)
        service.record()

    assert service.run(lambda _: service.queue.run(work), kind=kind) == "returned"
    assert service.queue.size() == 0
    assert service.warnings == []


@pytest.mark.parametrize("end", ["period", "period after Queue.stop", "loss"])
def test_the_end_of_the_outer_period_cancels_the_calls_of_the_items(service, end):
    service.queue.put(b"1")

    def operate():
        service.wait_until_watching("/barrier")
        if end == "period after Queue.stop":
            service.queue.stop()
            service.pass_time(2 * GRACE)
        service.request()
        if end == "loss":
            service.zk.delete(service.grant.path)
        else:
            service.expect_cancellation_after(GRACE)

    outcome = service.run(lambda _: service.queue.run(service.block), operate)
    assert outcome == ("cancelled" if end == "loss" else "returned")
    assert service.tries_of_next_item() == 2
    assert len(service.warnings) == (end != "loss")


def test_a_function_that_keeps_calling_run_is_cancelled_after_its_period(service):
    def serve(term):
        while True:
            service.queue.run(print)
            service.pass_time(1)

    assert service.run(serve, service.request_when_idle) == "cancelled"
    service.assert_one_warning(GRACE)


def test_run_takes_no_item_in_a_function_that_has_seen_its_loss(service):
    service.queue.put(b"1")

    def serve(term):
        service.world.portal.call(service.zk._real.delete, term.path)
        term.wait_lost()
        service.queue.run(print)
        service.election.stop()

    assert service.run(serve) == "returned"
    assert service.tries_of_next_item() == 1


def test_a_request_does_not_reach_a_run_in_a_thread_that_the_function_has_started(service, in_thread):
    service.queue.put(b"1")

    def serve(term):
        service.request()
        join(in_thread(partial(copy_context().run, service.queue.run, lambda _: service.queue.stop())))

    assert service.run(serve) == "returned"
    assert service.queue.size() == 0


@pytest.mark.slow
def test_an_item_loses_no_try_while_no_thread_can_start(service, in_thread, monkeypatch, caplog):
    queue = Queue(service.zk, "/queue", tries=1)
    queue.put(b"1")
    attempts = []
    tries = []
    start = threading.Thread.start

    def start_unless_limited(thread):
        if thread.name == "coord work" and len(attempts) < 5:
            attempts.append(trio.current_time())
            raise RuntimeError("can't start new thread")
        start(thread)

    def work(item):
        tries.append(item.tries)
        queue.stop()

    monkeypatch.setattr(threading.Thread, "start", start_unless_limited)
    in_thread(partial(queue.run, work))
    service.world.pass_time_until(lambda: tries or "dead letters" in caplog.text)
    queue.stop()
    assert tries == [1]
    assert attempts[-1] - attempts[0] >= 4 * START_PAUSE_SECONDS
    (warning,) = caplog.messages
    assert "can't start new thread" in warning


def test_a_panic_ends_run_after_the_other_threads_have_finished(service, caplog):
    class Panic(BaseException):
        pass

    together = threading.Barrier(2)
    service.queue.put_all([b"panic", b"healthy"])

    def work(item):
        together.wait()
        if item.data == b"panic":
            raise Panic
        wait_until(lambda: "has raised Panic" in caplog.text)
        service.zk.exists("/")

    with pytest.raises(Panic):
        service.queue.run(work, concurrency=2)
    assert [item.data for item in service.queue.pending()] == [b"panic"]
