"""The commands and `Semaphore.holders` tell Curator's holders from its waiters."""

from __future__ import annotations

import pytest
import trio

from coord.tools.locks.listing import locks
from coord.tools.locks.release import CannotUnlock, find_holders, force_unlock
from recipes import CURATOR, Semaphore
from tests.integration.cli.recorder import Recorder
from tests.integration.cli.status_lines import only_line
from tests.interop.curator.driver import needs_curator, until_waiting
from tests.support.waiting import time_limit, until

pytestmark = needs_curator

PATH = "/x"
LEASES = "/x/leases"


async def listing(zk):
    """Return the exit status of `coord locks`, the holders' paths, and the number of waiters."""
    out = Recorder()
    status = await locks(zk, out, PATH)
    result = out.results[-1].json()
    return status, [holder["path"] for holder in result["holders"]], len(result["waiting"])


async def assert_holders(zk, held, waiting):
    paths = [each.path for each in held]
    assert await listing(zk) == (0, paths, waiting)
    details = (await only_line(zk)).details
    assert ([holder["path"] for holder in details["holders"]], details["waiting"]) == (paths, waiting)
    assert [holder.path for holder in await find_holders(zk, PATH)] == paths
    assert [holder.path for holder in await Semaphore(zk, PATH, 1, layout=CURATOR).holders()] == paths


async def test_a_waiter_of_another_session_is_not_a_holder(zk, java, curator, hosts):
    held = await (await java.semaphore(PATH, 1)).acquire()
    async with curator.client(hosts) as other, trio.open_nursery() as nursery:
        nursery.start_soon((await other.semaphore(PATH, 1)).acquire)
        await until_waiting(zk, LEASES, 2)
        await assert_holders(zk, [held], waiting=1)
        await force_unlock(zk, Recorder(), PATH)


async def test_a_thread_holds_its_leases_while_it_waits_for_another(zk, java):
    semaphore = await java.semaphore(PATH, 2)
    held = [await semaphore.acquire() for _ in range(2)]
    await assert_holders(zk, held, waiting=0)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(semaphore.acquire)
        await until_waiting(zk, LEASES, 3)
        await assert_holders(zk, held, waiting=1)
        await zk.delete(held[0].path)


async def test_a_thread_holds_a_lease_that_is_newer_than_the_waiters_of_its_session(zk, java):
    first, second, third = [await java.semaphore(PATH, 1) for _ in range(3)]
    blocker = await zk.create(
        f"{PATH}/locks/lock-", ephemeral=True, sequential=True, make_parents=True
    )  # all threads join the queue before one creates its lease
    held = []

    async def acquire(semaphore):
        held.append(await semaphore.acquire())

    async with trio.open_nursery() as nursery:
        for count, semaphore in enumerate([first, second, third], 2):
            nursery.start_soon(acquire, semaphore)
            await until_waiting(zk, f"{PATH}/locks", count)
        await zk.delete(blocker)
        await until_waiting(zk, LEASES, 2)
        await until(lambda: held)
        await assert_holders(zk, held, waiting=2)
        await first.release()
        await second.release()
    await assert_holders(zk, held[-1:], waiting=0)


async def test_a_semaphore_with_only_a_waiter_has_no_holder(zk, java):
    ours = Semaphore(zk, PATH, layout=CURATOR, shared_count="/limit")
    await ours.set_limit(0)
    theirs = await java.counted_semaphore(PATH, "/limit", 0)
    with time_limit("the watchers see the holder"):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(theirs.acquire)
            await until_waiting(zk, LEASES, 1)
            assert await listing(zk) == (1, [], 1)
            line = await only_line(zk)
            assert (line.state, line.details["holders"]) == ("waiting", [])
            with pytest.raises(CannotUnlock, match="no permit of the semaphore /x is held"):
                await force_unlock(zk, Recorder(), PATH)

            out = Recorder()
            nursery.start_soon(lambda: locks(zk, out, PATH, watch=True))
            await until(lambda: out.results)
            async with ours.watch_holders() as holders:
                assert await holders.receive() == ()
                await ours.set_limit(1)  # no lease changes
                assert len(await holders.receive()) == 1
            await until(lambda: out.results[-1].holders)
            nursery.cancel_scope.cancel()


async def test_a_reader_waits_for_a_writer_in_another_thread_of_its_session(zk, java):
    _, write = await java.read_write(PATH)
    read, _ = await java.read_write(PATH)
    held = await write.acquire()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(read.acquire)
        await until_waiting(zk, PATH, 2)
        assert await listing(zk) == (0, [held.path], 1)
        await write.release()
