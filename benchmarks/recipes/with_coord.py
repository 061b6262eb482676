"""The scenarios of the recipes benchmark, implemented with coord and one task per contender.

Each scenario is written as a user would write it. `with_kazoo` has the same scenarios with the same
arguments.

- Time and requests are counted from when all contenders are ready until the last one has finished.
  Connecting, creating parents and cleaning up are not counted.
- Each contender has its own session. If there are too few sessions, the contenders share them evenly.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from functools import partial
from time import perf_counter
from typing import cast
from uuid import uuid4

import trio

import coord
from benchmarks.harness.sample import Counters, Counts, Sample, time_lock, time_new_locks
from coord import Loss, blocking
from coord.recipes import KAZOO, DoubleBarrier, Election, Grant, Lock, Queue, Semaphore

POLL_SECONDS = 0.005
BATCH = 1000
"""The number of znodes that one transaction creates or deletes before or after a measurement."""


class Sessions:
    """Open sessions, and the counters of their server."""

    def __init__(self, clients: Sequence[coord.Client], hosts: str) -> None:
        self.clients = clients
        self.hosts = hosts
        self.counters = Counters(hosts)

    def client_for(self, number: int) -> coord.Client:
        """The session of contender `number`."""
        return self.clients[number % len(self.clients)]


@asynccontextmanager
async def sessions(hosts: str, count: int, timeout: float) -> AsyncIterator[Sessions]:
    """Open `count` sessions with this `timeout`, in seconds. Each has its own task, because trio cannot nest
    a thousand cancel scopes."""

    async def keep_open(task_status: trio.TaskStatus[coord.Client]) -> None:
        async with coord.connect(hosts, timeout=timeout) as client:
            task_status.started(client)
            await trio.sleep_forever()

    async with trio.open_nursery() as nursery:
        clients = [cast(coord.Client, await nursery.start(keep_open)) for _ in range(count)]
        yield Sessions(clients, hosts)
        nursery.cancel_scope.cancel()


async def uncontended(pool: Sessions, *, count: int) -> Sample:
    """Acquire and release a lock without contention, again and again."""
    lock = Lock(pool.client_for(0), _unique_path("lock"))
    async with lock:
        pass
    latencies = []
    with pool.counters.window() as window:
        for _ in range(count):
            began = perf_counter()
            async with lock:
                pass
            latencies.append(perf_counter() - began)
    return Sample.of(window, operations=count, seconds=sum(latencies), latencies=latencies)


async def uncontended_in_thread(pool: Sessions, *, count: int) -> Sample:
    """Like `uncontended`, with `coord.blocking` and a session of its own."""

    def run() -> Sample:
        with blocking.connect(pool.hosts) as zk:
            return time_lock(blocking.Lock(zk, _unique_path("lock")), pool.counters, count)

    return await trio.to_thread.run_sync(run, abandon_on_cancel=True)


async def new_paths_in_thread(pool: Sessions, *, count: int) -> Sample:
    """Like `uncontended_in_thread`, but each lock has a path that does not exist yet."""

    def run() -> Sample:
        with blocking.connect(pool.hosts) as zk:
            return time_new_locks(lambda: blocking.Lock(zk, _unique_path("lock")), pool.counters, count)

    return await trio.to_thread.run_sync(run, abandon_on_cancel=True)


async def handover_between_sessions(pool: Sessions, *, waiters: int, timeout: float, policy: Loss) -> Sample:
    """Like `handover`, but each contender has a new session with this `timeout`, so that pings count."""
    async with sessions(pool.hosts, waiters + 1, timeout) as own:
        return await handover(own, waiters=waiters, policy=policy)


async def handover(
    pool: Sessions, *, waiters: int, placeholders: int = 0, policy: Loss = Loss.DEADLINE
) -> Sample:
    """Hand a lock over from each contender to the next.

    The `placeholders` are contenders' znodes behind the last waiter, without a task or a watch. They make the
    queue longer without the cost of joining it, which is quadratic for a client that lists all contenders.
    """
    path = _unique_path("lock")

    async def contend(number: int, while_held: Callable[[], Awaitable[None]]) -> None:
        async with Lock(pool.client_for(number), path, policy=policy):
            await while_held()

    return await _pass_along(pool, path, waiters, contend, placeholders)


async def elect(pool: Sessions, *, candidates: int) -> Sample:
    """Let each leader resign, until all candidates have led."""
    path = _unique_path("election")

    async def contend(number: int, while_held: Callable[[], Awaitable[None]]) -> None:
        async def lead(term: Grant) -> None:
            await while_held()

        await Election(pool.client_for(number), path).run(lead)

    return await _pass_along(pool, path, candidates, contend)


async def _pass_along(
    pool: Sessions,
    path: str,
    waiters: int,
    contend: Callable[[int, Callable[[], Awaitable[None]]], Awaitable[None]],
    placeholders: int = 0,
) -> Sample:
    """Time how long a lock or leadership takes to pass through a queue of `waiters` contenders.

    The first contender holds it until all others wait. The last one holds it until the counters have been
    read.
    """
    first, go, last, leave = (trio.Event() for _ in range(4))
    remaining, ended = waiters, 0.0

    async def hold_first() -> None:
        first.set()
        await go.wait()

    async def hold() -> None:
        nonlocal remaining, ended
        remaining -= 1
        if not remaining:
            ended = perf_counter()
            last.set()
            await leave.wait()

    async with trio.open_nursery() as nursery:
        idle = pool.counters.read()
        nursery.start_soon(contend, 0, hold_first)
        await first.wait()
        for number in range(1, waiters + 1):
            nursery.start_soon(contend, number, hold)
            if number < len(pool.clients):  # a thousand sessions that join at once would delay their pings
                await pool.client_for(number).exists(path)
        await _wait_until_queued(pool, path, waiters, idle)
        await _add_placeholders(pool.client_for(0), path, placeholders)
        with pool.counters.window() as window:
            began = perf_counter()
            go.set()
            await last.wait()
        leave.set()
    if placeholders:
        await _delete_children(pool.client_for(0), path)
    return Sample.of(window, operations=waiters, seconds=ended - began)


async def pass_barrier(pool: Sessions, *, members: int) -> Sample:
    """All members enter a double barrier, and leave it once all are inside. This is one operation."""
    path = _unique_path("barrier")
    await pool.client_for(0).ensure_path(path)
    inside, all_inside = 0, trio.Event()

    async def member(number: int) -> None:
        nonlocal inside
        async with DoubleBarrier(pool.client_for(number), path, members, layout=KAZOO):
            inside += 1
            if inside == members:
                all_inside.set()
            await all_inside.wait()

    return await _run_concurrently(pool, [partial(member, number) for number in range(members)], operations=1)


async def put(pool: Sessions, *, count: int) -> Sample:
    """One producer puts `count` items sequentially."""
    queue = Queue(pool.client_for(0), _unique_path("queue"))
    await queue.put(b"the first one makes the parents")

    async def produce() -> None:
        for _ in range(count):
            await queue.put(b"item")

    return await _run_concurrently(pool, [produce], operations=count)


async def take(pool: Sessions, *, consumers: int, each: int, backlog: int = 0) -> Sample:
    """Each consumer takes and consumes `each` items. At least `backlog` more items are always queued."""
    path = _unique_path("queue")
    items = [b"item"] * (consumers * each + backlog)
    for start in range(0, len(items), BATCH):
        await Queue(pool.client_for(0), path).put_all(items[start : start + BATCH])

    async def consume(number: int) -> None:
        queue = Queue(pool.client_for(number), path)
        for _ in range(each):
            async with queue.take():
                pass

    work = [partial(consume, number) for number in range(consumers)]
    sample = await _run_concurrently(pool, work, operations=consumers * each)
    if backlog:
        await _delete_children(pool.client_for(0), f"{path}/entries")
    return sample


async def permits(pool: Sessions, *, callers: int, limit: int, each: int, seconds: float) -> Sample:
    """Each caller holds a permit `each` times, for `seconds`. There are fewer permits than callers."""
    path = _unique_path("semaphore")
    async with Semaphore(pool.client_for(0), path, limit):
        pass

    async def call(number: int) -> None:
        semaphore = Semaphore(pool.client_for(number), path, limit)
        for _ in range(each):
            async with semaphore:
                if seconds:
                    await trio.sleep(seconds)

    return await _run_concurrently(
        pool, [partial(call, number) for number in range(callers)], operations=callers * each
    )


async def _run_concurrently(
    pool: Sessions, work: Sequence[Callable[[], Awaitable[None]]], *, operations: int
) -> Sample:
    """Run all of `work` at the same time, until the last one has ended."""
    with pool.counters.window() as window:
        began = perf_counter()
        async with trio.open_nursery() as nursery:
            for function in work:
                nursery.start_soon(function)
        ended = perf_counter()
    return Sample.of(window, operations=operations, seconds=ended - began)


async def _wait_until_queued(pool: Sessions, path: str, waiters: int, idle: Counts | None) -> None:
    """Wait until all contenders have set their watches. This polls, because a watch would be counted.

    A waiter watches its predecessor and its own znode, but neighbors in one session share a watch. The final
    count is therefore unknown, and must stay the same during a round trip in each session.
    """
    while True:
        stat = await pool.client_for(0).exists(path)
        if stat is not None and stat.num_children > waiters:
            before = pool.counters.read()
            for client in pool.clients[: waiters + 1]:
                await client.exists(path)
            now = pool.counters.read()
            if idle is None or before is None or now is None:
                return
            if before.watches == now.watches >= idle.watches + waiters:
                return
        await trio.sleep(POLL_SECONDS)


async def _add_placeholders(client: coord.Client, path: str, count: int) -> None:
    for start in range(0, count, BATCH):
        async with client.transaction() as transaction:
            for _ in range(min(BATCH, count - start)):
                transaction.create(f"{path}/{uuid4().hex}__lock__", ephemeral=True, sequential=True)


async def _delete_children(client: coord.Client, path: str) -> None:
    names = await client.children(path)
    for start in range(0, len(names), BATCH):
        async with client.transaction() as transaction:
            for name in names[start : start + BATCH]:
                transaction.delete(f"{path}/{name}")


def _unique_path(prefix: str) -> str:
    return f"/benchmark/{prefix}-{uuid4().hex}"
