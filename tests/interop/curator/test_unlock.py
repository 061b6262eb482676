"""`coord unlock` with holders that use Curator."""

from __future__ import annotations

import trio

from coord import Client
from coord.tools.locks.release import force_unlock, unlock
from tests.integration.cli.recorder import Recorder
from tests.interop.curator.driver import Curator, CuratorClient, needs_curator, until_waiting
from tests.support.waiting import time_limit

pytestmark = needs_curator

PATH = "/stuck"


async def test_a_revocable_mutex_sees_the_request(zk: Client, java: CuratorClient) -> None:
    mutex = await java.mutex(PATH)
    await mutex.make_revocable()
    assert await mutex.acquire() is not None
    async with trio.open_nursery() as nursery:
        nursery.start_soon(unlock, zk, Recorder(), PATH)
        assert await mutex.event() == ["revoke"]
        nursery.cancel_scope.cancel()
    await mutex.release()


async def test_force_passes_a_permit_to_the_waiter(
    zk: Client, java: CuratorClient, curator: Curator, hosts: str
) -> None:
    """Curator's waiter has already created its permit, which must not be deleted."""
    holder = await java.semaphore(PATH, 1)
    assert await holder.acquire() is not None
    (held,) = await zk.children(f"{PATH}/leases")
    async with curator.client(hosts) as other:
        waiter = await other.semaphore(PATH, 1)
        with time_limit("the waiter gets the permit"):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(waiter.acquire)
                await until_waiting(zk, f"{PATH}/leases", 2)
                await force_unlock(zk, Recorder(), PATH)
        (remaining,) = await zk.children(f"{PATH}/leases")
        assert remaining != held
