"""`Queue.run` in trio and asyncio. `tests/unit/bridge/test_queue_run.py` tests it with threads.

Virtual time passes only in `advance`, so whatever `wait` observes has happened at once.
"""

from __future__ import annotations

import asyncio
import logging
import math
import sys
from contextlib import suppress
from functools import partial

import pytest
import trio

import coord
import recipes
from coord.recipes.base.exit_status import RECORD_SECONDS
from coord.recipes.queues.workers import LOGGED_FAILURES
from coord.testing.scene import SESSION_SECONDS
from tests.conformance import adapters
from tests.conformance.scene import Scene, open_world
from tests.unit.recipes.async_service import GRACE, Service


class Consumer(Service):
    """Its items name the seconds that the work on them takes."""

    async def work(self, item):
        self.events.append(f"began {item.data.decode()}")
        await self.sleep(float(item.data))
        item.ensure()
        self.events.append(f"finished {item.data.decode()}")

    def use_queue(self, **options):
        self.queue = self.build(self.api.Queue, self.zk, self.queue.path, **options)

    def consume(self, fn=None, **options):
        async def run():
            self.results.append(await self.queue.run(fn or self.work, **options))

        self.actor = self.spawn(run)

    def stop_queue(self):
        self.build(self.queue.stop)
        self.settle()

    def wait_for(self, event, count=1):
        self.wait(lambda: self.events.count(event) == count)
        self.settle()

    def wait_until_empty(self):
        self.scene.wait(lambda: self.scene.portal.call(self.peer_queue.size) == 0, "an empty queue")

    def assert_returns(self):
        self.wait(lambda: self.actor.done)
        assert self.results == [None]

    def error_of_run(self):
        self.scene.wait(lambda: self.actor.done, "the end of run")
        return self.actor.error

    @property
    def failures(self):
        return [record for record in self._log if record.levelno == logging.ERROR]


@pytest.fixture(scope="module")
def world():
    with open_world() as world:
        yield world


@pytest.fixture(params=["trio", "asyncio"])
def scene(world, request):
    with Scene(world, adapters.Lock, request.param) as scene:
        yield scene


@pytest.fixture
def kind():
    return "Election.stop"


@pytest.fixture
def consumer(scene, kind):
    return Consumer(scene, kind)


only_asyncio = pytest.mark.parametrize("scene", ["asyncio"], indirect=True)

# -- the outcome of an item -----------------------------------------------------------------------------


@pytest.mark.slow
def test_items_are_processed_in_up_to_concurrency_tasks(consumer):
    consumer.put(*["2"] * 5)
    consumer.consume(concurrency=3)
    consumer.wait_for("began 2", 3)
    assert consumer.events == ["began 2"] * 3
    consumer.advance(2.5)
    consumer.wait_for("began 2", 5)
    consumer.advance(2.5)
    consumer.wait_until_empty()
    assert consumer.events.count("finished 2") == 5
    assert consumer.warnings == []


def test_the_function_can_consume_an_item_or_set_it_aside(consumer, scene):
    async def work(item):
        if item.data == b"bad":
            await item.set_aside()
        else:
            async with item.consume() as transaction:
                transaction.create(f"{scene.root}/result")

    consumer.put("bad", "good")
    consumer.consume(work)
    consumer.wait_until_empty()
    consumer.stop_queue()
    consumer.assert_returns()
    assert [node.data for node in scene.portal.call(consumer.peer_queue.aside).values()] == [b"bad"]
    assert "result" in consumer.children(scene.root)
    (warning,) = consumer.warnings
    assert "to the dead letters" in warning


def fail(error):
    raise error


@pytest.mark.sampled
@pytest.mark.parametrize(
    "end",
    [
        partial(fail, KeyError("own")),
        partial(fail, trio.TooSlowError()),
        partial(fail, coord.ClientClosed()),
        partial(fail, coord.NoAuth()),
        partial(fail, recipes.ItemLost("another item")),
        partial(sys.exit, 3),
    ],
    ids=["KeyError", "TooSlowError", "ClientClosed", "NoAuth", "ItemLost", "exit"],
)
def test_a_failure_counts_as_a_try_and_is_logged(consumer, scene, end):
    async def work(item):
        consumer.events.append((item.data, item.tries))
        if item.data == b"bad":
            end()

    consumer.use_queue(tries=2)
    consumer.put("bad", "good")
    name = min(consumer.children(f"{consumer.queue.path}/entries"))
    consumer.consume(work)
    consumer.wait_until_empty()
    assert consumer.events == [(b"bad", 1), (b"bad", 2), (b"good", 1)]
    assert len(scene.portal.call(consumer.peer_queue.aside)) == 1
    assert [name in record.getMessage() and bool(record.exc_info) for record in consumer.failures] == [
        True
    ] * 2
    assert not consumer.actor.done


def test_an_exit_with_status_0_consumes_the_item_and_run_continues(consumer):
    async def work(item):
        consumer.events.append(item.data)
        sys.exit()

    consumer.put("1", "2")
    consumer.consume(work)
    consumer.wait_until_empty()
    assert consumer.events == [b"1", b"2"]
    assert consumer.warnings == []
    assert not consumer.actor.done


@only_asyncio
def test_a_cancellation_from_elsewhere_is_a_failure_of_the_item(consumer):
    async def work(item):
        if item.tries == 1:
            raise asyncio.CancelledError

    consumer.put("1")
    consumer.consume(work)
    consumer.wait_until_empty()
    assert len(consumer.failures) == 1


@pytest.mark.slow
def test_an_item_that_fails_in_a_tight_loop_does_not_flood_the_log(consumer):
    async def work(item):
        if item.tries == 30:
            consumer.events.append("pausing")
            await consumer.sleep(61)
        if item.tries < 40:
            raise KeyError

    consumer.use_queue(longest_delay=0)
    consumer.put("1")
    consumer.consume(work)
    consumer.wait_for("pausing")
    assert len(consumer.failures) == LOGGED_FAILURES
    consumer.advance(62)
    consumer.wait_until_empty()
    assert len(consumer.failures) == LOGGED_FAILURES + 1
    assert "try 30" in consumer.failures[-1].getMessage()


# -- stopping -------------------------------------------------------------------------------------------


def test_stop_lets_the_current_items_finish_without_a_limit(consumer):
    consumer.put("2", "100", "3")
    consumer.consume(concurrency=2)
    consumer.wait(lambda: len(consumer.events) == 2)
    consumer.stop_queue()
    consumer.advance(99)
    assert not consumer.actor.done
    consumer.advance(2)
    consumer.assert_returns()
    assert consumer.drain() == {"3": 1}
    assert consumer.warnings == []


def test_stop_is_permanent_and_does_not_affect_take(consumer):
    consumer.put("1")
    consumer.stop_queue()
    consumer.consume()
    consumer.assert_returns()
    assert consumer.events == []
    consumer.spawn(consumer.take)
    consumer.wait_for("finished 1")


@pytest.mark.parametrize("grace", [0, GRACE])
def test_the_end_of_the_grace_period_releases_the_item(consumer, grace):
    consumer.put("inf")
    consumer.consume(grace=grace)
    consumer.wait_for("began inf")
    consumer.stop_queue()
    assert consumer.actor.done == (grace == 0)
    consumer.advance(grace + 1)
    consumer.assert_returns()
    assert consumer.drain() == {"inf": 2}
    assert len(consumer.warnings) == (grace > 0)


@only_asyncio
def test_a_function_that_catches_its_cancellation_has_not_finished(consumer):
    async def work(item):
        with suppress(asyncio.CancelledError):
            await consumer.work(item)

    consumer.put("inf")
    consumer.consume(work, grace=0)
    consumer.wait_for("began inf")
    consumer.stop_queue()
    consumer.assert_returns()
    assert consumer.drain() == {"inf": 2}


@pytest.mark.slow
@pytest.mark.parametrize("grace", [0, math.inf])
def test_a_stop_at_any_request_neither_repeats_an_item_nor_costs_a_try(scene, grace):
    async def work(item):
        consumer.events.append("worked")

    outcomes = []
    for index in range(30):
        consumer = Consumer(scene, "Election.stop")
        consumer.put("1")
        held = scene.hold_request(after=index)
        consumer.consume(work, grace=grace)
        scene.wait(held.is_set, "the request")
        consumer.stop_queue()
        scene.release_request()
        consumer.assert_returns()
        outcomes.append(bool(consumer.events))
        assert consumer.drain() == ({} if consumer.events else {"1": 1})
        if outcomes.count(True) == 2:  # the request that consumes the item, and the next one
            break
        scene.reset()
    assert outcomes.count(False) > 2


def test_cancelling_run_cancels_its_calls(consumer, scene):
    consumer.put("inf", "inf")
    consumer.consume(concurrency=3)
    consumer.wait_for("began inf", 2)
    consumer.actor.stop()
    assert isinstance(consumer.error_of_run(), asyncio.CancelledError | None)
    assert consumer.results == []
    assert consumer.drain() == {"inf": 2}


@pytest.mark.parametrize("is_answered", [True, False])
def test_a_cancellation_waits_briefly_for_the_consumption_of_a_finished_item(consumer, scene, is_answered):
    consumer.put("1")
    consumer.consume()
    consumer.wait_for("began 1")
    consumer.advance(0.9)
    held = scene.hold_request()
    consumer.advance(0.2)
    consumer.wait(held.is_set)
    consumer.actor.stop()
    consumer.advance(1)
    assert not consumer.actor.done
    if is_answered:
        scene.release_request()
    else:
        consumer.advance(RECORD_SECONDS + 1)
    assert isinstance(consumer.error_of_run(), asyncio.CancelledError | None)
    scene.release_request()
    consumer.wait_until_empty()


# -- outages and errors of the queue ----------------------------------------------------------------------


@pytest.mark.slow
def test_an_idle_run_returns_while_no_server_answers(consumer, scene):
    consumer.consume(concurrency=4)
    scene.disconnect()
    consumer.advance(3 * SESSION_SECONDS)
    consumer.stop_queue()
    consumer.assert_returns()


@pytest.mark.slow
def test_run_returns_when_a_finished_item_is_lost_in_an_outage(consumer, scene):
    consumer.put("1")
    consumer.consume()
    consumer.wait_for("began 1")
    scene.disconnect()
    consumer.stop_queue()
    consumer.advance(2)
    assert not consumer.actor.done
    consumer.advance(SESSION_SECONDS)
    consumer.assert_returns()


def test_run_continues_after_its_session_has_expired(consumer, scene):
    async def work(item):
        consumer.events.append(item.tries)
        if item.tries == 1:
            await consumer.sleep()

    consumer.put("1")
    consumer.consume(work)
    consumer.wait_for(1)
    scene.expire_session()
    scene.run_until(lambda: consumer.events == [1, 2], "the second try")
    consumer.wait_until_empty()
    assert consumer.failures == []


def test_an_error_of_the_queue_ends_run_after_the_current_items(consumer, scene):
    consumer.put("5")
    consumer.consume(concurrency=2)
    consumer.wait_for("began 5")
    other = scene.call(partial(recipes.Queue, scene.world.zk, consumer.queue.path))
    scene.portal.call(partial(scene.world.zk.create, f"{other.path}/queue-0000000001"))
    consumer.advance(3)
    assert not consumer.actor.done
    assert any("LayoutConflict" in warning for warning in consumer.warnings)
    consumer.advance(3)
    assert isinstance(consumer.error_of_run(), recipes.LayoutConflict)
    assert consumer.events == ["began 5", "finished 5"]
    assert consumer.children(f"{other.path}/entries") == []


def test_run_ends_if_it_may_not_consume_items(consumer, scene):
    consumer.put("0", "0")
    acl = [coord.ACL(coord.Perms.ALL & ~coord.Perms.DELETE, coord.Id("world", "anyone"))]
    entries = f"{consumer.queue.path}/entries"
    scene.portal.call(scene.world.zk.set_acl, entries, acl)
    consumer.consume()
    assert isinstance(consumer.error_of_run(), coord.NoAuth)
    assert consumer.events == ["began 0", "finished 0"]
    scene.portal.call(
        scene.world.zk.set_acl, entries, [coord.ACL(coord.Perms.ALL, coord.Id("world", "anyone"))]
    )


def test_a_function_with_other_parameters_is_refused_before_it_costs_a_try(consumer):
    async def work(zk, item):
        pass

    consumer.put("1")
    consumer.consume(work)
    assert "takes one item" in str(consumer.error_of_run())
    assert consumer.drain() == {"1": 1}


# -- hold_at_most ---------------------------------------------------------------------------------------


@pytest.mark.sampled
@pytest.mark.parametrize("method", ["run", "take"])
@pytest.mark.parametrize("renews", [True, False])
def test_an_item_is_lost_after_its_hold_limit_unless_it_is_renewed(consumer, method, renews):
    async def work(item):
        consumer.events.append(item.tries)
        for _ in range(5):
            await consumer.sleep(3)
            if renews:
                item.renew()

    async def take():
        with suppress(recipes.ItemLost):
            async with consumer.queue.take(hold_at_most=4) as item:
                await work(item)

    consumer.put("1")
    if method == "run":
        consumer.consume(work, hold_at_most=4)
    else:
        consumer.actor = consumer.spawn(take)
    consumer.wait_for(1)
    consumer.stop_queue()
    for _ in range(16):
        consumer.advance(1)
    consumer.wait(lambda: consumer.actor.done)
    assert consumer.drain() == ({} if renews else {"1": 2})
    assert ["maximum hold time" in warning for warning in consumer.warnings] == ([] if renews else [True])


# -- inside the function of an election or a partitioner ----------------------------------------------------

each_request = pytest.mark.parametrize("kind", ["Election.stop", "Partitioner.stop", "move"])


@pytest.mark.sampled
@each_request
def test_a_request_to_stop_the_function_stops_only_this_call_of_run(consumer):
    consumer.put("5", "0")
    consumer.start(lambda _: consumer.queue.run(consumer.work))
    consumer.wait_for("began 5")
    consumer.request()
    consumer.advance(4)
    consumer.assert_running()
    consumer.advance(2)
    consumer.assert_ends("returned")
    assert "finished 5" in consumer.events
    assert "began 0" not in consumer.events
    consumer.consume()
    consumer.wait_for("finished 0")


@pytest.mark.sampled
@each_request
def test_the_outer_period_limits_the_items(consumer):
    consumer.put("inf")
    consumer.start(lambda _: consumer.queue.run(consumer.work))
    consumer.wait_for("began inf")
    consumer.request()
    consumer.advance(GRACE + 1)
    consumer.assert_ends("cancelled", warnings=1)
    assert consumer.drain() == {"inf": 2}


def test_a_take_inside_the_function_of_run_is_an_ordinary_call(consumer):
    async def work(item):
        await consumer.grants[0].wait_stopping()
        await consumer.take(wait=False)
        await item.consume().commit()

    consumer.put("1", "2")
    consumer.start(lambda _: consumer.queue.run(work))
    consumer.wait(lambda: consumer.children(f"{consumer.queue.path}/taken"))
    consumer.settle()
    consumer.request()
    consumer.assert_ends("returned")
    assert consumer.events == ["began 2", "finished 2"]
    assert consumer.drain() == {}


def test_an_idle_take_does_not_cancel_the_items_of_a_run_in_another_task(consumer, scene):
    async def take_reply():
        async with consumer.api.Queue(consumer.zk, f"{scene.root}/replies").take():
            pass

    consumer.put("5")
    consumer.start(lambda _: consumer.with_tasks(take_reply, partial(consumer.queue.run, consumer.work)))
    consumer.wait_for("began 5")
    consumer.request()
    consumer.advance(6)
    consumer.assert_ends("cancelled")
    assert consumer.drain() == {}


@pytest.mark.slow
def test_the_queue_runs_again_in_the_next_term(consumer, scene):
    consumer.start(lambda _: consumer.queue.run(consumer.work))
    scene.expire_session()
    scene.run_until(lambda: len(consumer.grants) == 2, "the next term")
    consumer.put("0")
    consumer.wait_for("finished 0")
