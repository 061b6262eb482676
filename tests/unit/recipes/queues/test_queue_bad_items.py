"""An item that hangs, cannot be read or ends in a panic does not stop the other items of `Queue.run`."""

from __future__ import annotations

import logging
import math
import signal
from collections import Counter
from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio

import coord
from coord.recipes.base.timeouts import LONG_WAIT_SECONDS
from coord.recipes.queues.front import UNREADABLE_SECONDS
from coord.testing import embedded_server
from coord.wire.records import Op
from recipes import Queue
from tests.support.faulty_relay import open_relay
from tests.support.recording import Recorder
from tests.support.signals import SPARE_SIGNAL

pytestmark = pytest.mark.usefixtures("autojump_clock")

NO_READ = [coord.ACL(coord.Perms.ALL & ~coord.Perms.READ, coord.Id("world", "anyone"))]


@pytest.fixture
async def server(autojump_clock):
    async with embedded_server(tick_time=5) as server:
        yield server


@pytest.fixture
async def zk(server):
    async with coord.connect(server.connect_string, timeout=12) as zk:
        yield zk


class Work:
    """Hangs on items that start with "hang", as a thread would, until `end` is set."""

    def __init__(self):
        self.hung = Counter()
        self.done = []
        self.end = trio.Event()

    async def __call__(self, item):
        if item.data.startswith(b"hang") and not self.end.is_set():
            self.hung[item.data] += 1
            with trio.CancelScope(shield=True):
                await self.end.wait()
        item.ensure()
        self.done.append(item.data)


@asynccontextmanager
async def running(queue, **options):
    work = Work()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(partial(queue.run, work, **options))
        try:
            yield work
        finally:
            work.end.set()
        queue.stop()


def logged(caplog, text, level=logging.ERROR):
    return [record for record in caplog.records if text in record.getMessage() and record.levelno == level]


# -- hung items -----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("concurrency", "calls"),
    [(2, 1), *(pytest.param(*case, marks=pytest.mark.slow) for case in [(3, 2), (4, 2), (16, 2)])],
)
async def test_a_hung_item_leaves_slots_for_the_others(zk, caplog, concurrency, calls):
    queue = Queue(zk, "/queue", tries=5)
    async with running(queue, concurrency=concurrency, hold_at_most=1) as work:
        await queue.put(b"hang")
        await trio.sleep(20)
        await queue.put_all([b"healthy"] * 2)
        await trio.sleep(0.5)
        assert work.hung == {b"hang": calls}
        assert work.done == [b"healthy"] * 2
        assert len(logged(caplog, "cannot retry it")) == 1
        assert not logged(caplog, "takes no item")
        work.end.set()
        await trio.sleep(0.5)
        assert work.done[2:] == [b"hang"]


@pytest.mark.slow
async def test_items_that_hang_at_the_same_time_are_not_all_retried(zk):
    queue = Queue(zk, "/queue")
    await queue.put_all([b"hang 1", b"hang 2", b"hang 3"])
    async with running(queue, concurrency=6, hold_at_most=1) as work:
        await trio.sleep(60)
        assert work.hung.total() == 5
        assert sum(item.tries for item in await queue.pending()) == 5
        await queue.put(b"healthy")
        await trio.sleep(0.5)
        assert work.done == [b"healthy"]


@pytest.mark.slow
async def test_one_error_says_that_all_slots_hang(zk, caplog):
    queue = Queue(zk, "/queue")
    await queue.put_all([b"hang 1", b"hang 2"])
    async with running(queue, concurrency=2, hold_at_most=1):
        await trio.sleep(120)
        assert len(logged(caplog, "all workers of /queue")) == 1
        assert len(logged(caplog, "cannot retry it")) == 2


@pytest.mark.slow
async def test_a_function_that_ends_after_its_loss_is_retried_without_an_error(zk, caplog):
    async def work(item):
        if item.tries < 5:
            await trio.sleep_forever()
        queue.stop()

    queue = Queue(zk, "/queue")
    await queue.put(b"slow")
    with trio.fail_after(10):
        await queue.run(work, concurrency=2, hold_at_most=1)
    assert not logged(caplog, "")


@pytest.mark.slow
@pytest.mark.parametrize("hold_at_most", [100, math.inf])
async def test_another_loss_is_reported_only_after_a_minute(zk, caplog, hold_at_most):
    queue = Queue(zk, "/queue")
    name = await queue.put(b"hang")
    async with running(queue, hold_at_most=hold_at_most):
        await trio.sleep(1)
        assert await queue.force_release(name)
        await trio.sleep(55)
        assert not logged(caplog, "")
        await trio.sleep(10)
        assert len(logged(caplog, "")) == 2


@pytest.mark.slow
async def test_a_skipped_item_does_not_make_all_idle_slots_watch(server):
    seen = Recorder()
    async with coord.connect(server.connect_string, timeout=12, observer=seen) as zk:
        queue = Queue(zk, "/queue")
        async with running(queue, concurrency=32, hold_at_most=1) as work:
            await queue.put(b"hang")
            await trio.sleep(20)
            before = len(seen.of("request_ended"))
            for _ in range(20):
                await queue.put(b"healthy")
                await trio.sleep(0.5)
            assert len(work.done) == 20
            assert len(seen.of("request_ended")) - before < 20 * 25
            await queue.put_all([b"hang %d" % number for number in range(30)])
            await trio.sleep(0.5)
            assert work.hung.total() == 32


@pytest.mark.slow
@pytest.mark.parametrize("processes", [1, 3])
async def test_a_hung_item_is_set_aside_when_its_tries_are_used(server, zk, processes):
    async def serve():
        async with (
            coord.connect(server.connect_string, timeout=12) as client,
            running(Queue(client, "/queue", tries=2 * processes), concurrency=4, hold_at_most=1),
        ):
            await trio.sleep(100)

    queue = Queue(zk, "/queue")
    await queue.put(b"hang")
    async with trio.open_nursery() as nursery:
        for _ in range(processes):
            nursery.start_soon(serve)
        await trio.sleep(90)
        assert (await queue.size(), len(await queue.aside())) == (0, 1)


@pytest.mark.slow
async def test_a_consumer_behind_the_idle_slots_gets_the_hung_item(server, zk):
    """Both runs have one session, so they share a wait queue, in which the first run's slots are ahead."""
    first = Queue(zk, "/queue")
    second = Queue(zk, "/queue")
    taken = []

    async def work(item):
        taken.append(item.data)

    async def wake_without_an_item():
        await trio.sleep(1)
        async with zk.transaction() as transaction:
            transaction.create("/queue/entries/wake")
            transaction.delete("/queue/entries/wake")
        await trio.sleep(1)

    async with running(first, concurrency=6, hold_at_most=10) as hanging, trio.open_nursery() as nursery:
        await wake_without_an_item()
        nursery.start_soon(second.run, work)
        await wake_without_an_item()
        await first.put(b"hang")
        await trio.sleep(30)
        assert (hanging.hung, taken) == ({b"hang": 2}, [b"hang"])
        second.stop()


# -- unreadable items -----------------------------------------------------------------------------------


async def put_unreadable(zk, count=1):
    await zk.ensure_path("/queue/entries")
    await zk.ensure_path("/queue/taken")
    return await Queue(zk, "/queue", acl=NO_READ).put_all([b"secret"] * count)


@pytest.mark.slow
@pytest.mark.parametrize("longest_delay", [0, 3600])
async def test_an_unreadable_item_is_skipped_and_tried_again_each_minute(zk, caplog, longest_delay):
    names = await put_unreadable(zk, 3)
    queue = Queue(zk, "/queue", tries=1, longest_delay=longest_delay)
    await queue.put(b"ordinary")
    async with running(queue, concurrency=4) as work:
        await trio.sleep(1)
        assert work.done == [b"ordinary"]
        await trio.sleep(2.5 * UNREADABLE_SECONDS)
        assert len(logged(caplog, "may not read it", logging.WARNING)) == 3
        await zk.set_acl(f"/queue/entries/{names[1]}", coord.OPEN_ACL)
        await trio.sleep(UNREADABLE_SECONDS)
        assert work.done == [b"ordinary", b"secret"]
    with pytest.raises(coord.NoAuth):
        async with queue.take():
            pass


@pytest.mark.slow
async def test_many_unreadable_items_are_read_in_batches(server, zk):
    await put_unreadable(zk, 2000)
    async with open_relay(server.connect_string) as relay, coord.connect(relay.hosts, timeout=60) as client:
        queue = Queue(client, "/queue")
        async with running(queue, concurrency=4) as work:
            for minute in range(1, 4):
                await queue.put(b"ordinary")
                await trio.sleep(1)
                assert len(work.done) == minute
                assert relay.count(Op.GET_DATA) + relay.count(Op.MULTI_READ) < 250 * minute
                await trio.sleep(UNREADABLE_SECONDS)


@pytest.mark.slow
async def test_a_run_is_idle_again_once_the_unreadable_item_is_removed(server, zk):
    (name,) = await put_unreadable(zk)
    seen = Recorder()
    async with (
        coord.connect(server.connect_string, observer=seen) as client,
        running(Queue(client, "/queue"), concurrency=4),
    ):
        await trio.sleep(1)
        assert await Queue(zk, "/queue").remove(name)
        await trio.sleep(LONG_WAIT_SECONDS + UNREADABLE_SECONDS)
        requests = len(seen.of("request_ended"))
        await trio.sleep(300)
        assert len(seen.of("request_ended")) == requests


@pytest.mark.slow
@pytest.mark.parametrize(
    ("parent", "denied"),
    [("entries", coord.Perms.READ), ("taken", coord.Perms.READ), ("taken", coord.Perms.CREATE)],
)
async def test_a_refusal_that_concerns_all_items_is_raised(zk, parent, denied):
    queue = Queue(zk, "/queue")
    await queue.put(b"ordinary")
    await zk.set_acl(f"/queue/{parent}", [coord.ACL(coord.Perms.ALL & ~denied, coord.Id("world", "anyone"))])
    with trio.fail_after(10), pytest.raises(coord.NoAuth):
        await queue.run(Work())


# -- panics ---------------------------------------------------------------------------------------------


class Panic(BaseException):
    pass


async def put_slow_and_failing(zk, fail, failures=1):
    """Return a function that runs the queue, and the list of its finished items."""
    queue = Queue(zk, "/queue")
    await queue.put_all([b"slow", *[b"fail"] * failures, b"later"])
    finished = []

    async def work(item):
        await trio.sleep(1)
        if item.data == b"fail":
            fail()
        await trio.sleep(10)
        finished.append(item.data)

    return partial(queue.run, work, concurrency=1 + failures), finished


def throw(error):
    raise error


@pytest.mark.slow
@pytest.mark.parametrize("failures", [1, 2])
async def test_a_panic_ends_run_after_the_other_items(zk, caplog, failures):
    run, finished = await put_slow_and_failing(zk, partial(throw, Panic), failures)
    with pytest.raises(Panic):
        await run()
    assert finished == [b"slow"]
    pending = await Queue(zk, "/queue").pending()
    assert [(item.data, item.tries) for item in pending] == [*[(b"fail", 1)] * failures, (b"later", 0)]
    assert len(logged(caplog, "has raised Panic")) == failures


@pytest.mark.slow
async def test_a_cancellation_does_not_hide_a_panic(zk):
    run, finished = await put_slow_and_failing(zk, partial(throw, Panic))
    with pytest.raises(Panic), trio.move_on_after(5):
        await run()
    assert finished == []


@pytest.mark.slow
async def test_ctrl_c_cancels_the_other_items_at_once(zk):
    run, finished = await put_slow_and_failing(zk, partial(throw, KeyboardInterrupt))
    with pytest.raises(KeyboardInterrupt):
        await run()
    assert finished == []


@pytest.mark.slow
@pytest.mark.parametrize("kind", [SystemExit, Panic])
async def test_the_exception_of_a_signal_handler_cancels_the_other_items_at_once(zk, kind):
    run, finished = await put_slow_and_failing(zk, partial(signal.raise_signal, SPARE_SIGNAL))
    previous = signal.signal(SPARE_SIGNAL, lambda number, frame: throw(kind))
    try:
        with pytest.raises(kind):
            await run()
    finally:
        signal.signal(SPARE_SIGNAL, previous)
    assert finished == []
