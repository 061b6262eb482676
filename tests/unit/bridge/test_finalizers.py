"""What a finalizer may do besides ending one block, and that a failed callback harms nothing else.

tests/conformance/test_finalizers.py ends every kind of block in a finalizer.
"""

from __future__ import annotations

import _thread
import asyncio
import gc
import logging
import sys
import threading
from contextlib import ExitStack
from functools import partial
from unittest.mock import patch

import pytest
import trio

from coord import aio, blocking
from coord.bridge import rebinding
from coord.bridge.garbage_collection import collector
from coord.bridge.thread_grants import THREAD_RETRY_SECONDS
from tests.support.waiting import WAIT_SECONDS, wait_until
from tests.unit.bridge.world import join


@pytest.fixture
def zk(world):
    """A client. Meanwhile, garbage stays young until the test collects it."""
    with blocking.connect(world.hosts) as zk:
        gc.disable()
        try:
            yield zk
        finally:
            gc.enable()


class Garbage:
    """Only the collector frees this object, and with it the `payload`."""

    def __init__(self, payload):
        self.cycle, self.payload = self, payload


def abandon(generator):
    """Run `generator` up to its first `yield`, leave it to the collector, and return the value."""
    Garbage(generator)
    return next(generator)


def collect_in_trio(world):
    collected = threading.Event()
    world.portal.post(lambda: (gc.collect(0), collected.set()))
    assert collected.wait(WAIT_SECONDS), "the trio thread waits for itself"


def finalizing(cleanup, outcomes):
    """A generator that calls `cleanup` when it is closed, and records the result or the error."""
    try:
        yield
    finally:
        try:
            outcomes.append(cleanup())
        except Exception as error:
            outcomes.append(error)


@pytest.mark.slow
def test_only_the_collecting_thread_counts_as_a_finalizer():
    seen = []

    def look():
        thread = threading.Thread(target=lambda: seen.append(collector.is_running))
        thread.start()
        join(thread)
        return collector.is_running

    abandon(finalizing(look, seen))
    gc.collect()
    assert seen == [False, True]
    assert not collector.is_running


@pytest.mark.slow
def test_ctrl_c_during_a_collection_is_not_lost():
    class Interrupter(Garbage):
        __del__ = staticmethod(_thread.interrupt_main)

    with ExitStack() as stack:
        stack.callback(gc.callbacks.__setitem__, slice(None), gc.callbacks[:])
        gc.callbacks[:] = [fn for fn in gc.callbacks if "hypothesis" not in getattr(fn, "__module__", "")]
        gc.collect()  # so that no other finalizer receives the interruption
        Interrupter(None)
        with pytest.raises(KeyboardInterrupt):
            gc.collect()


def enter(manager):
    with manager:
        pass


@pytest.mark.parametrize(
    "call",
    [
        lambda zk: zk.exists("/"),
        lambda zk: zk.ensure_path("/a"),
        lambda zk: zk.janitor.delete("/a"),
        lambda zk: enter(blocking.Lock(zk, "/lock")),
        lambda zk: blocking.Lock(zk, "/lock").acquire(),
        lambda zk: enter(zk.transaction()),
        lambda zk: blocking.Lease(zk, "/lease", 60, holder="me").release(),
        lambda zk: blocking.connect(zk.hosts).start(),
    ],
)
def test_any_other_blocking_call_in_the_trio_thread_raises(world, zk, call):
    outcomes = []
    abandon(finalizing(partial(call, zk), outcomes))
    collect_in_trio(world)
    (error,) = outcomes
    assert isinstance(error, RuntimeError)
    assert "not allowed in a callback or a finalizer" in str(error)
    assert zk.children("/") == ["zookeeper"]


def test_a_finalizer_in_another_thread_can_still_make_calls(zk):
    outcomes = []
    abandon(finalizing(lambda: zk.create("/a"), outcomes))
    gc.collect(0)
    assert outcomes == ["/a"]


def test_a_finalizer_in_the_trio_thread_can_check_a_grant(world, zk):
    outcomes = []
    with blocking.Lock(zk, "/lock") as grant:
        abandon(finalizing(lambda: (grant.lost, grant.ensure()), outcomes))
        collect_in_trio(world)
    assert outcomes == [(False, None)]


def hold(manager):
    with manager as value:
        yield value


def test_closing_a_generator_still_waits_for_the_release(zk):
    generator = hold(blocking.Lock(zk, "/lock"))
    grant = next(generator)
    generator.close()
    assert zk.exists(grant.path) is None


def test_a_finalizer_ends_its_own_block_and_not_that_of_the_interrupted_thread(zk):
    semaphore = blocking.Semaphore(zk, "/permits", 2)
    abandoned = abandon(hold(semaphore))
    with semaphore as own:
        gc.collect(0)
        wait_until(lambda: zk.exists(abandoned.path) is None or zk.exists(own.path) is None)
        own.verify()


def test_a_finalizer_ends_its_own_block_and_not_that_of_the_interrupted_task(world, zk):
    async def main():
        async with aio.connect(world.hosts) as client:
            semaphore = aio.Semaphore(client, "/permits", 2)
            granted = asyncio.Future()

            async def hold_forever():
                asyncio.current_task()._log_destroy_pending = False
                async with semaphore as grant:
                    granted.set_result(grant.path)
                    await asyncio.Future()

            Garbage(asyncio.ensure_future(hold_forever()))
            abandoned = await granted
            async with semaphore as own:
                gc.collect(0)
                while await client.exists(abandoned) and await client.exists(own.path):
                    pass
                await own.verify()

    asyncio.run(asyncio.wait_for(main(), WAIT_SECONDS))


@pytest.mark.parametrize("reentrant", [False, True])
def test_a_thread_acquires_again_after_its_abandoned_block_was_finalized(zk, reentrant):
    lock = blocking.Lock(zk, "/lock", reentrant=reentrant)
    abandoned = abandon(hold(lock))
    gc.collect(0)
    with lock as grant:
        assert grant.token > abandoned.token


def test_an_event_loop_acquires_again_after_its_abandoned_block_was_finalized(zk):
    async def main():
        abandoned = abandon(hold(blocking.Lock(zk, "/lock")))
        gc.collect(0)
        with blocking.Lock(zk, "/lock") as grant:
            assert grant.token > abandoned.token

    asyncio.run(main())


def test_nested_blocks_end_from_the_inside_out(world, zk):
    with ExitStack() as stack:
        client = stack.enter_context(blocking.connect(world.hosts))
        grant = stack.enter_context(blocking.Lock(client, "/lock"))
        stack.enter_context(grant.transaction()).create("/result")
        abandon(finalizing(stack.pop_all().close, []))
    collect_in_trio(world)
    wait_until(lambda: len(world.portal.call_sync(world.server.sessions)) == 1, "the end of the client")
    assert zk.exists("/result")


def test_an_error_of_an_exit_in_a_finalizer_is_logged(world, zk, caplog):
    with ExitStack() as stack:
        stack.enter_context(zk.transaction()).delete("/missing")
        abandon(finalizing(stack.pop_all().close, []))
    collect_in_trio(world)
    wait_until(lambda: "a cleanup that a finalizer or a callback began has failed" in caplog.text)
    assert "/missing" in caplog.text


def test_the_release_in_a_generator_finds_the_grant_of_that_generator(world, zk):
    semaphore = blocking.Semaphore(zk, "/permits", 2)

    def rows():
        grant = semaphore.acquire()
        try:
            yield grant
        finally:
            semaphore.release()

    abandoned = abandon(rows())
    with semaphore.acquire() as own:
        collect_in_trio(world)
        wait_until(lambda: zk.exists(abandoned.path) is None)
        own.verify()


def test_an_object_releases_its_own_lock_in_any_thread(world, zk):
    class Export(Garbage):
        def __del__(self):
            self.payload.release()

    export = Export(blocking.Lock(zk, "/lock"))
    path = export.payload.acquire().path
    del export
    collect_in_trio(world)
    wait_until(lambda: zk.exists(path) is None)


def test_a_finalizer_cannot_release_a_shared_lock_that_another_thread_holds(world, zk):
    lock, outcomes = blocking.Lock(zk, "/lock"), []
    with lock.acquire() as grant:
        abandon(finalizing(lock.release, outcomes))
        collect_in_trio(world)
        grant.verify()
    assert "this thread does not hold it" in str(*outcomes)


def test_a_deadline_ends_with_its_abandoned_block(world, zk):
    abandon(hold(blocking.fail_after(1)))
    collect_in_trio(world)
    world.pass_time(2)
    assert zk.exists("/")


def test_closing_an_unused_lazy_client_starts_no_portal(world, zk):
    wait_until(lambda: not rebinding._shared, "the end of the previous test's portal")
    outcomes = []
    abandon(finalizing(blocking.LazyClient(world.hosts).close, outcomes))
    gc.collect(0)
    assert outcomes == [None]
    assert not rebinding._shared


def test_a_callback_in_the_trio_thread_can_release_a_grant(zk):
    grant = blocking.Lock(zk, "/lock").acquire()
    blocking.Counter(zk, "/counter").update(lambda value: grant.release() or 1)
    wait_until(lambda: zk.exists(grant.path) is None)


# -- failing callbacks ----------------------------------------------------------------------------------


@pytest.fixture
def no_threads():
    """Return a block in which a new thread cannot get its stack, as at a container's limit."""

    def block():
        stack = ExitStack()
        if sys.platform == "win32":  # Python limits a stack to 256 MiB there, which a thread can get.
            error = RuntimeError("can't start new thread")
            stack.enter_context(patch.object(threading.Thread, "start", side_effect=error))
        else:
            stack.callback(threading.stack_size, threading.stack_size(1 << 47))
        return stack

    return block


def test_on_lost_is_called_once_a_thread_can_start(world, zk, no_threads, caplog):
    called = threading.Event()
    grant = blocking.Lock(zk, "/first").acquire(on_lost=lambda _: called.set())
    with blocking.connect(world.hosts) as other, blocking.Lock(other, "/second") as unrelated:
        with no_threads():
            other.delete(grant.path)
            wait_until(lambda: "cannot start a thread for on_lost" in caplog.text)
        unrelated.verify()
        world.pass_time(THREAD_RETRY_SECONDS)
        assert called.wait(WAIT_SECONDS)
    with pytest.raises(blocking.LockLost):
        grant.release()


def test_a_function_without_a_thread_fails_only_its_own_call(zk, no_threads):
    with no_threads(), pytest.raises(RuntimeError, match="can't start new thread"):
        blocking.Election(zk, "/election").run(lambda term: None)
    assert blocking.Election(zk, "/election").run(lambda term: "led") == "led"


@pytest.mark.parametrize("logging_fails", [False, True])
def test_a_failed_done_callback_does_not_end_the_trio_thread(world, zk, logging_fails, caplog):
    logger = logging.getLogger("coord.client")
    called = threading.Event()
    may_end = trio.Event()
    call = world.portal.submit(may_end.wait)
    call.add_done_callback(lambda _: 1 / 0)
    call.add_done_callback(lambda _: called.set())
    with ExitStack() as stack:
        if logging_fails:
            logger.addFilter(broken := lambda record: 1 / 0)
            stack.callback(logger.removeFilter, broken)
        world.portal.post(may_end.set)
        assert called.wait(WAIT_SECONDS)
    assert zk.exists("/")
    assert logging_fails or "unexpected error in coord's background thread" in caplog.text
