"""An item or a turn does not count as done if its block has seen that the enclosing function has to stop."""

from __future__ import annotations

import asyncio
import math
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, suppress
from contextvars import copy_context
from functools import partial

import pytest
import trio

import coord
import recipes
from coord import aio, blocking
from tests.support.threaded_server import ThreadedServer
from tests.support.waiting import WAIT_SECONDS, wait_until

WARNING = "does not count as done"

each_kind = pytest.mark.parametrize("kind", ["take", "Queue.run", "turn", "Once.run"])
each_block = pytest.mark.parametrize("kind", ["take", "turn"])


@pytest.fixture
def address():
    with ThreadedServer() as server:
        yield server.address


@pytest.fixture
def zk(address):
    with blocking.connect(address, timeout=40) as zk:
        blocking.Queue(zk, "/queue").put(b"invoices")
        yield zk


def is_done(zk, kind):
    if kind in ("take", "Queue.run"):
        return blocking.Queue(zk, "/queue").size() == 0
    return blocking.Once(zk, "/once").run(lambda _: "ran", "today") is None


class Done(Exception):
    """Ends a call that runs until it is cancelled."""


# -- threads --------------------------------------------------------------------------------------------


def work_in_thread(zk, kind, body):
    queue, once = blocking.Queue(zk, "/queue"), blocking.Once(zk, "/once")
    if kind == "Queue.run":
        queue.run(lambda _: (queue.stop(), body()))
    elif kind == "Once.run":
        once.run(lambda _: body(), "today")
    else:
        with queue.take() if kind == "take" else once.turn("today"):
            body()


def stop_leader_in_thread(zk, kind, last_step):
    election = blocking.Election(zk, "/election")

    def serve(term):
        work_in_thread(zk, kind, lambda: (election.stop(), last_step(term)))
        assert term.stopping

    election.run(serve, grace=math.inf)


def catch_loss(check):
    with pytest.raises(blocking.GrantLost):
        check()


def read_in_pool(term):
    with ThreadPoolExecutor() as pool:
        assert pool.submit(lambda: term.stopping).result()


REPORTS_IN_THREADS = {
    "stopping": lambda term: term.stopping,
    "lost": lambda term: term.lost,
    "wait_stopping": lambda term: term.wait_stopping(),
    "wait_lost": lambda term: term.wait_lost(),
    "ensure": lambda term: catch_loss(term.ensure),
    "verify": lambda term: catch_loss(term.verify),
}
NO_REPORTS_IN_THREADS = {
    "only a request": repr,
    "ensure": lambda term: term.ensure(even_if_ending=True),
    "verify": lambda term: term.verify(even_if_ending=True),
    "renew": lambda term: term.renew(),
    "a pool's thread": read_in_pool,
}


@each_kind
@pytest.mark.parametrize("report", REPORTS_IN_THREADS.values(), ids=REPORTS_IN_THREADS)
def test_a_thread_that_has_seen_the_request(zk, kind, report, caplog):
    stop_leader_in_thread(zk, kind, report)
    assert not is_done(zk, kind)
    assert caplog.text.count(WARNING) == 1


@each_kind
@pytest.mark.parametrize("step", NO_REPORTS_IN_THREADS.values(), ids=NO_REPORTS_IN_THREADS)
def test_a_thread_that_finishes_its_work(zk, kind, step, caplog):
    stop_leader_in_thread(zk, kind, step)
    assert is_done(zk, kind)
    assert WARNING not in caplog.text


@each_kind
def test_a_thread_that_tests_its_grant_before_any_request(zk, kind):
    def serve(term):
        work_in_thread(zk, kind, lambda: (term.stopping, term.lost, term.wait_stopping(0), term.ensure()))

    blocking.Election(zk, "/election").run(serve)
    assert is_done(zk, kind)


@pytest.mark.parametrize("consume", [lambda item: item.consume().commit(), blocking.Item.consume])
def test_an_explicit_consumption_counts(zk, consume, caplog):
    election = blocking.Election(zk, "/election")

    def serve(term):
        with blocking.Queue(zk, "/queue").take() as item:
            election.stop()
            assert term.stopping
            consume(item)

    election.run(serve)
    assert is_done(zk, "take")
    assert WARNING not in caplog.text


@each_block
@pytest.mark.parametrize("report", ["stopping", "wait_stopping"])
def test_a_helper_thread_that_sees_the_failure_of_its_function(zk, kind, report):
    helpers = []
    is_inside, has_failed = threading.Event(), threading.Event()

    def body(term):
        is_inside.set()
        assert has_failed.wait(WAIT_SECONDS)
        assert REPORTS_IN_THREADS[report](term)

    def serve(term):
        helpers.append(pool.submit(copy_context().run, work_in_thread, zk, kind, partial(body, term)))
        assert is_inside.wait(WAIT_SECONDS)
        raise Done

    with ThreadPoolExecutor() as pool:
        with pytest.raises(Done):
            blocking.Election(zk, "/election").run(serve)
        has_failed.set()
        helpers[0].result()
    assert not is_done(zk, kind)


def test_the_repetition_counts_as_a_try(zk):
    stop_leader_in_thread(zk, "take", lambda term: term.stopping)
    with blocking.Queue(zk, "/queue").take(wait=False) as item:
        assert item.tries == 2


@each_block
def test_a_thread_may_drain_after_it_has_seen_the_request_outside_the_block(zk, kind):
    election = blocking.Election(zk, "/election")

    def serve(term):
        election.stop()
        assert term.lost
        work_in_thread(zk, kind, lambda: None)

    election.run(serve)
    assert is_done(zk, kind)


@each_block
def test_the_grant_of_a_function_inside_the_block_does_not_count(zk, kind):
    election = blocking.Election(zk, "/election")
    work_in_thread(zk, kind, partial(election.run, lambda term: (election.stop(), term.stopping)))
    assert is_done(zk, kind)


def lose(zk, path, is_lost):
    zk.delete(path)
    wait_until(is_lost)


@each_block
def test_the_grant_of_a_lead_block_does_not_count(zk, kind):
    with blocking.Election(zk, "/election").lead(on_loss="move_on") as term:
        work_in_thread(zk, kind, partial(lose, zk, term.path, lambda: term.lost))
    assert is_done(zk, kind)


def in_partitioner(zk, fn):
    blocking.Partitioner(zk, "/shards", ["a"], "own", settle=0).run(lambda _, grant: fn(grant, grant.path))


def in_controller(zk, fn):
    blocking.BrokerRegistry(zk).run_controller(1, lambda term: fn(term, term.path))


def in_partition_leader(zk, fn):
    registry, topics = blocking.BrokerRegistry(zk), blocking.Topics(zk)
    with registry.register(blocking.BrokerInfo(1)) as me:
        topics.create("orders", {0: [1]})
        registry.run_controller(1, lambda term: topics.settle(term, [1], caught_up=()))
        registry.run_leader(me, lambda _, grant: fn(grant, grant.path))


def in_job(zk, fn):
    blocking.Once(zk, "/outer").run(lambda grant: fn(grant, grant.path), "today")


def in_consumer(zk, fn):
    queue = blocking.Queue(zk, "/outer")
    queue.put(b"")
    queue.run(lambda item: (queue.stop(), fn(item, item._real._grant.path)))


def in_timetable(zk, fn):
    timetable = blocking.Timetable(zk, "/jobs")
    timetable.add("job", lambda run: (timetable.stop(), fn(run, run._real.grant.path)), every=1)
    timetable.run()


@each_block
@pytest.mark.parametrize("step", ["sees the loss", "logs after the loss", "sees no loss"])
@pytest.mark.parametrize(
    "call", [in_partitioner, in_controller, in_partition_leader, in_job, in_consumer, in_timetable]
)
def test_the_loss_of_each_kind_of_function(zk, kind, call, step):
    has_ended = threading.Event()

    def function(held, path):
        def body():
            if step != "sees no loss":
                zk._portal.call(zk._real.delete, path)  # the loss may cancel an ordinary call
                wait_until(lambda: "lost" in repr(held))
            if step != "logs after the loss":
                assert held.lost == (step == "sees the loss")

        work_in_thread(zk, kind, body)
        has_ended.set()
        raise Done

    with suppress(Done, ExceptionGroup):
        call(zk, function)
    assert has_ended.is_set()
    assert is_done(zk, kind) == (step != "sees the loss")


@each_block
@pytest.mark.parametrize(
    ("step", "counts"),
    [(repr, True), (lambda term: catch_loss(partial(term.ensure, even_if_ending=True)), False)],
)
def test_a_loss_counts_only_if_it_is_reported(zk, kind, step, counts):
    election = blocking.Election(zk, "/election")

    def serve(term):
        def body():
            zk._portal.call(zk._real.delete, term.path)
            wait_until(lambda: "lost" in repr(term))
            election.stop()
            step(term)

        work_in_thread(zk, kind, body)

    election.run(serve)
    assert is_done(zk, kind) == counts


# -- trio and asyncio -----------------------------------------------------------------------------------


class AsyncLeader:
    def __init__(self, api, zk):
        self.api = api
        self.election = api.Election(zk, "/election")
        self.queue = api.Queue(zk, "/queue")
        self.once = api.Once(zk, "/once")

    def event(self):
        return trio.Event() if self.api is recipes else asyncio.Event()

    @asynccontextmanager
    async def beside(self, fn):
        async with trio.open_nursery() if self.api is recipes else asyncio.TaskGroup() as group:
            _ = group.start_soon(fn) if self.api is recipes else group.create_task(fn())
            yield

    async def work(self, kind, body):
        if kind == "Queue.run":
            await self.queue.run(lambda _: body())
        elif kind == "Once.run":
            await self.once.run(lambda _: body(), "today")
        else:
            async with self.queue.take() if kind == "take" else self.once.turn("today"):
                await body()


@pytest.fixture(params=["trio", "asyncio"])
def run_leader(request, address):
    """Runs ``serve(leader, term)`` as the function of an election."""

    async def main(connect, api, serve, grace):
        async with connect(address, timeout=40) as zk:
            leader = AsyncLeader(api, zk)
            await leader.election.run(partial(serve, leader), grace=grace)

    def run(serve, grace=WAIT_SECONDS):
        if request.param == "trio":
            trio.run(main, coord.connect, recipes, serve, grace)
        else:
            asyncio.run(main(aio.connect, aio, serve, grace))

    return run


async def read_stopping(_, term):
    assert term.stopping


async def wait_stopping(_, term):
    assert await term.wait_stopping()


async def wait_in_helper_task(leader, term):
    async with leader.beside(term.wait_stopping):
        pass


async def check_for_loss(_, term):
    assert not term.lost
    term.ensure()
    await term.verify()


@each_kind
@pytest.mark.parametrize(
    ("step", "counts"),
    [(read_stopping, False), (wait_stopping, False), (wait_in_helper_task, False), (check_for_loss, True)],
)
def test_async_work_in_a_grace_period(zk, run_leader, kind, step, counts, caplog):
    async def serve(leader, term):
        async def body():
            leader.election.stop()
            await step(leader, term)

        await leader.work(kind, body)

    run_leader(serve)
    assert is_done(zk, kind) == counts
    assert caplog.text.count(WARNING) == (not counts)


@each_kind
def test_async_work_that_sees_the_request_before_its_cancellation(zk, run_leader, kind):
    async def serve(leader, term):
        async def body():
            leader.election.stop()
            assert term.stopping

        await leader.work(kind, body)

    run_leader(serve, grace=None)
    assert not is_done(zk, kind)


@pytest.mark.parametrize("kind", ["turn", "Once.run"])
def test_a_turn_that_ends_by_stopping_its_election_is_recorded(zk, run_leader, kind):
    async def serve(leader, _):
        async def body():
            leader.election.stop()

        await leader.work(kind, body)

    run_leader(serve, grace=None)
    assert is_done(zk, kind)


@each_kind
def test_a_task_outside_the_block_may_see_the_request(zk, run_leader, kind):
    async def serve(leader, term):
        has_seen = leader.event()

        async def watch():
            assert await term.wait_stopping()
            assert term.stopping
            has_seen.set()

        async def body():
            leader.election.stop()
            await has_seen.wait()

        async with leader.beside(watch):
            await leader.work(kind, body)

    run_leader(serve)
    assert is_done(zk, kind)


async def read_lost(term):
    assert term.lost


async def catch_ensure(term):
    with pytest.raises(recipes.LeadershipLost):
        term.ensure()


@pytest.mark.parametrize("step", [read_lost, catch_ensure])
def test_an_async_turn_that_sees_a_loss_before_its_cancellation(zk, run_leader, step):
    async def serve(leader, term):
        async def body():
            lose_term = partial(getattr(term, "_real", term)._guard.lose, "the test has ended it")
            _ = lose_term() if leader.api is recipes else term._portal.call_sync(lose_term)
            leader.election.stop()
            await step(term)

        await leader.work("turn", body)

    run_leader(serve)
    assert not is_done(zk, "turn")


def test_a_long_term_keeps_nothing_of_its_items(zk, run_leader):
    async def serve(leader, term):
        with pytest.raises(Done):
            async with leader.queue.take():
                raise Done
        async with leader.queue.take(wait=False):
            pass
        assert not getattr(term, "_real", term).stop_request.listeners

    run_leader(serve)
    assert is_done(zk, "take")
