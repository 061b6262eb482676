"""coord's contenders pass each other in a semaphore that they share with kazoo's or Curator's, on a coord
server and on Apache ZooKeeper, which does not know the selector `FRONT`."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from functools import partial
from typing import NamedTuple
from uuid import uuid4

import pytest
import trio

from coord import Client
from coord.recipes.semaphore.demand import Demand
from coord.recipes.semaphore.layout import semaphore_paths
from recipes import CURATOR, KAZOO, Layout, Semaphore
from tests.interop.curator.driver import Curator, needs_curator, until_waiting
from tests.support.kazoo_client import kazoo_client
from tests.support.servers import Implementation, ServerProcess, missing_zookeeper
from tests.support.tools import require
from tests.support.waiting import WAIT_SECONDS

pytestmark = needs_curator

PATH = "/licences"
LIMIT = 6


class Library(NamedTuple):
    """A semaphore of kazoo or Curator, for one permit."""

    layout: Layout
    acquire: Callable[[], Awaitable[object]]
    release: Callable[[], Awaitable[object]]


@pytest.fixture(scope="module", params=list(Implementation), ids=lambda kind: kind.name.lower())
def server(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[ServerProcess]:
    if request.param is Implementation.ZOOKEEPER:
        require(missing_zookeeper())
    with ServerProcess(tmp_path_factory.mktemp("server"), implementation=request.param) as process:
        yield process


@pytest.fixture(params=["kazoo", "curator"])
async def theirs(request: pytest.FixtureRequest, curator: Curator, hosts: str) -> AsyncIterator[Library]:
    if request.param == "curator":
        async with curator.client(hosts) as java:
            semaphore = await java.semaphore(PATH, LIMIT)
            yield Library(CURATOR, semaphore.acquire, semaphore.release)
        return
    with kazoo_client(hosts) as client:
        leases = client.Semaphore(PATH, max_leases=LIMIT)
        acquire = partial(trio.to_thread.run_sync, partial(leases.acquire, timeout=WAIT_SECONDS))
        yield Library(KAZOO, acquire, partial(trio.to_thread.run_sync, leases.release))


async def test_a_semaphore_lets_coord_pass_its_own_contenders_and_no_others(
    zk: Client, theirs: Library
) -> None:
    ours = Semaphore(zk, PATH, LIMIT, layout=theirs.layout)
    queue = semaphore_paths(theirs.layout, PATH).queue
    assert await theirs.acquire()
    prefix = theirs.layout.prefix(Demand(2).in_guid(uuid4()))
    slow = await zk.create(f"{queue}/{prefix}", ephemeral=True, sequential=True, make_parents=True)
    async with ours.acquire(3, timeout=WAIT_SECONDS):
        with pytest.raises(trio.TooSlowError):  # The other library has one permit, and two are left free.
            async with ours.acquire(timeout=0.3):
                pytest.fail("granted")
    await theirs.release()
    await until_waiting(zk, queue, 1)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(theirs.acquire)
        await until_waiting(zk, queue, 2)
        with pytest.raises(trio.TooSlowError):
            async with ours.acquire(timeout=0.3):
                pytest.fail("granted")
        await zk.delete(slow)
    assert len(await ours.holders()) == 1
    await theirs.release()


async def test_a_semaphore_keeps_its_limit_while_coord_passes_and_wakes(zk: Client, theirs: Library) -> None:
    ours = Semaphore(zk, PATH, LIMIT, layout=theirs.layout)
    held: list[int] = []

    async def hold(permits: int) -> None:
        held.append(permits)
        assert sum(held) <= LIMIT
        await trio.sleep(0.03)
        held.remove(permits)

    async def we(permits: int) -> None:
        for _ in range(8):
            async with ours.acquire(permits, timeout=WAIT_SECONDS):
                await hold(permits)

    async with trio.open_nursery() as nursery:
        for permits in (1, 1, 1, 1, 1, 1, 2, LIMIT):
            nursery.start_soon(we, permits)
        for _ in range(8):
            assert await theirs.acquire()
            await hold(1)
            await theirs.release()
    assert await ours.contenders() == []
