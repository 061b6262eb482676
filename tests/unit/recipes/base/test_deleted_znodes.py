"""If another client deletes a recipe's znode, the holder is cancelled at once and the queue stays in
order."""

# ruff: noqa: PT012, SIM117 (the whole `async with` block is expected to raise)

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager

import pytest
import trio

import coord
from coord import Client
from recipes import (
    KAZOO,
    CyclicBarrier,
    DoubleBarrier,
    Election,
    Grant,
    GrantLost,
    Lock,
    Queue,
    ReadWriteLock,
    Semaphore,
)
from tests.support.waiting import until

Held = Callable[[Client], AbstractAsyncContextManager[Grant]]


@asynccontextmanager
async def item(zk: Client) -> AsyncIterator[Grant]:
    """The znode of the only item that is taken."""
    queue = Queue(zk, "/queue")
    if not await queue.size():
        await queue.put(b"work")
    async with queue.take() as taken:
        yield taken._grant


HELD: dict[str, Held] = {
    "lock": lambda zk: Lock(zk, "/lock").acquire(),
    "read lock": lambda zk: ReadWriteLock(zk, "/rw").read.acquire(),
    "write lock": lambda zk: ReadWriteLock(zk, "/rw").write.acquire(),
    "leadership": lambda zk: Election(zk, "/election").lead(),
    "permit": lambda zk: Semaphore(zk, "/semaphore", 1).acquire(),
    "item": item,
    "place in a double barrier": lambda zk: DoubleBarrier(zk, "/barrier", 1, layout=KAZOO).enter(),
    "place in a cyclic barrier": lambda zk: CyclicBarrier(zk, "/barrier", 1).enter(),
}


@pytest.mark.sampled
@pytest.mark.parametrize("held", HELD.values(), ids=HELD)
async def test_a_holder_is_stopped(
    hosts: str, zk: Client, held: Held, caplog: pytest.LogCaptureFixture
) -> None:
    async with coord.connect(hosts, timeout=30) as other:
        with pytest.raises(GrantLost, match="it was deleted"):
            async with held(other) as grant:
                await zk.delete(grant.path)
                await trio.sleep_forever()
        async with held(zk):
            pass  # the next one holds it
    (told,) = [record for record in caplog.records if record.name == "recipes"]
    assert told.levelno == logging.WARNING
    assert grant.path in told.getMessage()
    assert f"{grant.session_id:x}" in told.getMessage()


async def test_deleting_one_of_several_permits_stops_the_holder(zk: Client, hosts: str) -> None:
    async with coord.connect(hosts, timeout=30) as other:
        for number in range(3):
            with pytest.raises(GrantLost, match="it was deleted"):
                async with Semaphore(other, "/semaphore", 3).acquire(3):
                    holders = await Semaphore(zk, "/semaphore", 3).holders()
                    await zk.delete(holders[number].path)
                    await trio.sleep_forever()
            await other.janitor.idle()  # deletes the other permits
            assert await Semaphore(zk, "/semaphore", 3).holders() == ()


async def test_changing_the_znode_does_not_stop_the_holder(zk: Client, hosts: str) -> None:
    """Each change uses up the watch at the server."""
    async with coord.connect(hosts, timeout=30) as other:
        with pytest.raises(GrantLost, match="it was deleted"):
            async with Lock(other, "/lock") as grant:
                for number in range(3):
                    await zk.set(grant.path, b"%d" % number)
                    await other.sync()
                    grant.ensure()
                await zk.delete(grant.path)
                await trio.sleep_forever()


async def _waiting_for_lock(zk: Client) -> list[str]:
    return [contender.path for contender in await Lock(zk, "/lock").contenders()][1:]


async def _waiting_for_permit(zk: Client) -> list[str]:
    return [contender.path for contender in await Semaphore(zk, "/semaphore", 1).contenders()]


@pytest.mark.parametrize(
    ("held", "waiting"),
    [(HELD["lock"], _waiting_for_lock), (HELD["permit"], _waiting_for_permit)],
    ids=["lock", "permit"],
)
async def test_a_waiting_contender_queues_again(
    zk: Client, held: Held, waiting: Callable[[Client], Awaitable[list[str]]]
) -> None:
    """It does so at once, not only when its predecessor leaves and others have joined."""
    order: list[str] = []

    async def contend(name: str) -> None:
        async with held(zk):
            order.append(name)

    async def until_waiters(good: Callable[[list[str]], bool]) -> list[str]:
        async def are_good() -> bool:
            return good(await waiting(zk))

        await until(are_good, "the expected contenders are waiting")
        return await waiting(zk)

    async with trio.open_nursery() as nursery:
        async with held(zk):
            nursery.start_soon(contend, "first")
            (place,) = await until_waiters(lambda paths: len(paths) == 1)
            await zk.delete(place)
            await until_waiters(lambda paths: len(paths) == 1 and paths != [place])
            nursery.start_soon(contend, "later")
            await until_waiters(lambda paths: len(paths) == 2)
    assert order == ["first", "later"]
