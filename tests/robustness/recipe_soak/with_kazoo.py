"""A contender with kazoo: its calls run in threads, and its client in a block."""

from __future__ import annotations

import os
import random
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from itertools import count
from threading import Event
from typing import Any, TypeVar

import trio
from kazoo.client import KazooClient
from kazoo.exceptions import KazooException
from kazoo.handlers.threading import KazooTimeoutError

from tests.robustness.recipe_soak.coord_rounds import increment, stay
from tests.robustness.recipe_soak.order import PERMITS, Order, Work, say
from tests.robustness.recipe_soak.renewing import PATIENCE_SECONDS, NotOurs, renewing
from tests.robustness.recipe_soak.until_terminated import run_trio
from tests.robustness.recipe_soak.visits import by_trio

T = TypeVar("T")


async def in_thread(work: Callable[..., T], *args: object, **options: object) -> T:
    """Abandon the call when cancelled, because it may never return."""
    return await trio.to_thread.run_sync(partial(work, *args, **options), abandon_on_cancel=True)


@asynccontextmanager
async def kazoo_client(order: Order) -> AsyncIterator[KazooClient]:
    client = KazooClient(order.hosts, timeout=order.timeout)
    try:
        await in_thread(client.start, PATIENCE_SECONDS)
        yield client
    finally:
        with trio.CancelScope(shield=True):
            await in_thread(client.stop)
            await in_thread(client.close)


async def token_of(client: KazooClient, path: str) -> int:
    """The zxid that created our znode there. Raises `NotOurs`."""
    stat: Any = await in_thread(client.exists, path)
    mine = client.client_id  # None between two sessions
    if stat is None or mine is None or stat.ephemeralOwner != mine[0]:
        raise NotOurs(path)
    return int(stat.czxid)


async def locks(order: Order) -> None:
    async with kazoo_client(order) as client:
        while True:
            lock = client.Lock(order.path, order.who)
            await in_thread(lock.acquire, timeout=PATIENCE_SECONDS)
            token = await token_of(client, f"{order.path}/{lock.node}")
            async with by_trio(order.store) as visit:
                await increment(visit, order, token)
            await in_thread(lock.release)


async def permits(order: Order) -> None:
    async with kazoo_client(order) as client:
        while True:
            semaphore = client.Semaphore(order.path, order.who, max_leases=PERMITS)
            if not await in_thread(semaphore.acquire, timeout=PATIENCE_SECONDS):
                raise NotOurs
            async with by_trio(order.store) as visit:
                await stay(visit, order, await token_of(client, semaphore.create_path))
            await in_thread(semaphore.release)


async def items(order: Order) -> None:
    """Each item has a unique text. ``took`` reports what has certainly happened, ``tries`` an item that is
    about to be consumed."""
    async with kazoo_client(order) as client:
        queue = client.LockingQueue(order.path)
        for number in count(1):
            await in_thread(queue.put, f"{order.who}:{os.getpid()}:{number}".encode())
            item = await in_thread(queue.get, PATIENCE_SECONDS)
            if item is None:
                raise NotOurs
            await trio.sleep(random.uniform(0, 0.02))
            say("tries", item.decode())
            if not await in_thread(queue.consume):
                raise NotOurs
            say("took", item.decode())
            say("acknowledged", 0)


ROUNDS: dict[Work, Callable[[Order], Awaitable[None]]] = {
    Work.LOCK: locks,
    Work.PERMIT: permits,
    Work.QUEUE: items,
}


def run(order: Order, asked: Event) -> None:
    run_trio(partial(renewing, partial(ROUNDS[order.work], order), KazooException, KazooTimeoutError))
