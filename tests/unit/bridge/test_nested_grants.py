"""Nested read locks and permits in threads and asyncio, where blocks can also end out of order."""

from __future__ import annotations

import asyncio
import threading
from contextlib import ExitStack, aclosing

import pytest
from trio.testing import wait_all_tasks_blocked

from coord import aio, blocking
from coord.blocking import LockLost, ReadWriteLock, Semaphore, connect
from tests.support.waiting import WAIT_SECONDS, wait_until
from tests.unit.bridge.world import join

PATH = "/nested"


@pytest.fixture
def zk(world):
    with connect(world.hosts, timeout=30) as zk:
        yield zk


class Rival:
    """A thread with its own client that waits for a recipe."""

    def __init__(self, world, zk):
        self._world, self._zk = world, zk
        self._entered = threading.Event()
        self.thread = None

    def wait_to_write(self):
        lock = ReadWriteLock(self._zk, PATH)
        self._wait_for(lock.write, lock.write.acquire)

    def wait_for_permits(self, permits):
        semaphore = Semaphore(self._zk, PATH)
        self._wait_for(semaphore, lambda: semaphore.acquire(permits))

    def _wait_for(self, recipe, acquire):
        def run():
            with acquire():
                self._entered.set()

        before = len(recipe.contenders())
        self.thread = threading.Thread(target=run, daemon=True)
        self.thread.start()
        wait_until(lambda: len(recipe.contenders()) > before, "the rival waits")

    def assert_is_excluded(self):
        self._world.portal.call(wait_all_tasks_blocked)
        lock = ReadWriteLock(self._zk, PATH).write
        assert [holder.kind for holder in lock.contenders()][-1] is not blocking.Kind.READ
        assert not lock.contenders()[0].mine
        assert not self._entered.is_set()

    def assert_enters(self):
        assert self._entered.wait(WAIT_SECONDS)
        join(self.thread)


@pytest.fixture
def rival(world):
    with connect(world.hosts, timeout=30) as zk:
        yield Rival(world, zk)


# -- read locks ---------------------------------------------------------------------------------------


@pytest.mark.parametrize("is_same_object", [True, False])
@pytest.mark.parametrize("first_to_end", [0, 1], ids=["outer first", "inner first"])
def test_a_writer_waits_for_the_last_read_grant_of_a_thread(zk, rival, is_same_object, first_to_end):
    lock = ReadWriteLock(zk, PATH)
    outer = lock.read.acquire()
    rival.wait_to_write()
    grants = [outer, (lock if is_same_object else ReadWriteLock(zk, PATH)).read.acquire(wait=False)]
    grants.pop(first_to_end).release()
    (last,) = grants
    with last.transaction() as transaction:
        transaction.create("/fenced")
    with lock.read.acquire(wait=False) as third:
        assert third.token == outer.token
    rival.assert_is_excluded()
    last.release()
    rival.assert_enters()


def test_a_nested_read_outlives_the_generator_that_has_the_outer_block(zk, rival):
    def rows():
        with ReadWriteLock(zk, PATH).read:
            yield

    generator = rows()
    next(generator)
    rival.wait_to_write()
    with ReadWriteLock(zk, PATH).read.acquire(wait=False) as inner:
        generator.close()
        inner.verify()
        rival.assert_is_excluded()
    rival.assert_enters()


def test_a_nested_read_outlives_the_client_of_the_outer_block(world, zk, rival):
    with ExitStack() as outer_client:
        first = outer_client.enter_context(connect(world.hosts))
        outer_client.enter_context(ReadWriteLock(first, PATH).read)
        rival.wait_to_write()
        inner = ReadWriteLock(zk, PATH).read.acquire(wait=False)
    with inner:
        rival.assert_is_excluded()
    rival.assert_enters()


def test_a_nested_read_outlives_the_hold_time_of_the_outer_block(world, zk, rival):
    """The nested block even begins after the loss, while the writer still waits for the outer znode."""
    lock = ReadWriteLock(zk, PATH)
    outer = lock.read.acquire(hold_at_most=1)
    rival.wait_to_write()
    world.pass_time_until(lambda: outer._real.lost)
    with lock.read.acquire(wait=False) as inner:
        world.pass_time(zk.session.timeout / 6)
        wait_until(lambda: zk.exists(outer.path) is None, "the overdue znode is deleted")
        inner.verify()
        rival.assert_is_excluded()
    rival.assert_enters()
    with pytest.raises(LockLost, match="maximum hold time"):
        outer.release()


def test_nested_reads_are_lost_with_their_session(world, zk, rival):
    lock = ReadWriteLock(zk, PATH)
    grants = [lock.read.acquire()]
    rival.wait_to_write()
    grants.append(lock.read.acquire(wait=False))
    world.expire(zk)
    rival.assert_enters()
    for grant in grants:
        with pytest.raises(LockLost):
            grant.release()


def test_another_thread_does_not_pass_the_writer(zk, rival):
    lock, results = ReadWriteLock(zk, PATH), []
    with lock.read:
        rival.wait_to_write()
        thread = threading.Thread(target=lambda: results.append(bool(lock.read.acquire(wait=False))))
        thread.start()
        join(thread)
    assert results == [False]
    rival.assert_enters()


def test_an_asyncio_task_reads_again_but_its_child_task_waits(world, rival):
    async def attempt(lock):
        async with lock.read.acquire(wait=False):
            pass

    async def rows(lock):
        async with lock.read.acquire():
            yield

    async def main():
        async with aio.connect(world.hosts) as zk:
            lock = aio.ReadWriteLock(zk, PATH)
            async with aclosing(rows(lock)) as generator:
                await anext(generator)
                await asyncio.to_thread(rival.wait_to_write)
                with pytest.raises(aio.WouldBlock):
                    await asyncio.create_task(attempt(lock))
                async with lock.read as inner:
                    await generator.aclose()
                    await inner.verify()
                    await asyncio.to_thread(rival.assert_is_excluded)

    asyncio.run(asyncio.wait_for(main(), WAIT_SECONDS))
    rival.assert_enters()


# -- permits ------------------------------------------------------------------------------------------


def test_a_thread_does_not_wait_behind_a_waiter_that_needs_its_permit(zk, rival):
    semaphore = Semaphore(zk, PATH, 2)
    with semaphore:
        rival.wait_for_permits(2)
        with pytest.raises(RuntimeError, match="an earlier waiter needs those permits"), semaphore:
            pytest.fail("entered")
    rival.assert_enters()


def test_a_permit_that_another_thread_may_release_only_causes_a_warning(zk, rival, caplog):
    semaphore = Semaphore(zk, PATH, 2)
    permit = semaphore.acquire()
    rival.wait_for_permits(2)

    def release_after_the_warning():
        wait_until(lambda: "unless another thread releases it" in caplog.text, "the warning")
        permit.release()

    thread = threading.Thread(target=release_after_the_warning)
    thread.start()
    with semaphore:
        rival.assert_enters()
    join(thread)


def test_an_asyncio_task_only_gets_a_warning_because_it_may_have_a_deadline(world, rival, caplog):
    async def main():
        async with aio.connect(world.hosts) as zk, aio.Semaphore(zk, PATH, 2):
            await asyncio.to_thread(rival.wait_for_permits, 2)

            async def expire_after_the_warning():
                await asyncio.to_thread(wait_until, lambda: "an earlier waiter" in caplog.text, "the warning")
                deadline.reschedule(0)

            expiry = asyncio.create_task(expire_after_the_warning())
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(WAIT_SECONDS) as deadline, aio.Semaphore(zk, PATH, 2):
                    pytest.fail("entered")
            await expiry

    asyncio.run(main())
    rival.assert_enters()


# -- grants that another thread has entered -----------------------------------------------------------


@pytest.mark.parametrize("with_multi_lock", [False, True])
def test_a_read_grant_encloses_only_the_thread_that_has_entered_it(zk, rival, in_thread, with_multi_lock):
    read = ReadWriteLock(zk, PATH).read
    grant = (blocking.MultiLock(read) if with_multi_lock else read).acquire()
    has_entered, may_continue = threading.Event(), threading.Event()

    def job():
        with grant:
            has_entered.set()
            assert may_continue.wait(WAIT_SECONDS)
            with read.acquire(wait=False):
                rival.assert_is_excluded()

    rival.wait_to_write()
    with read.acquire(wait=False):  # the grant is still this thread's
        rival.assert_is_excluded()
    in_thread(job)
    assert has_entered.wait(WAIT_SECONDS)
    has_passed_the_writer = bool(read.acquire(wait=False))
    may_continue.set()
    assert not has_passed_the_writer
    rival.assert_enters()


def test_a_reentrant_lock_is_not_shared_with_the_thread_that_has_entered_its_grant(zk, in_thread):
    lock = blocking.Lock(zk, PATH, reentrant=True)
    grant = lock.acquire()
    join(in_thread(grant.__enter__))
    assert not lock.acquire(wait=False)
    grant.release()
