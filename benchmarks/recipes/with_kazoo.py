"""The scenarios of the recipes benchmark, implemented with kazoo and one thread per contender.

`with_coord` has the same scenarios, and explains what is counted.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from time import perf_counter, sleep
from uuid import uuid4

from kazoo.client import KazooClient

from benchmarks.harness.sample import Counters, Counts, Sample, time_lock, time_new_locks

POLL_SECONDS = 0.005
BATCH = 1000
"""The number of znodes that one transaction creates or deletes before or after a measurement."""
START_SECONDS = 15.0


class Sessions:
    """Open sessions, and the counters of their server."""

    def __init__(self, clients: Sequence[KazooClient], hosts: str) -> None:
        self.clients = clients
        self.hosts = hosts
        self.counters = Counters(hosts)

    def client_for(self, number: int) -> KazooClient:
        """The session of contender `number`."""
        return self.clients[number % len(self.clients)]


@contextmanager
def sessions(hosts: str, count: int, timeout: float) -> Iterator[Sessions]:
    """Open `count` sessions with this `timeout`, in seconds."""
    with ExitStack() as stack:
        clients = []
        for _ in range(count):
            client = KazooClient(hosts, timeout=timeout)
            client.start(START_SECONDS)
            stack.callback(client.close)
            stack.callback(client.stop)
            clients.append(client)
        yield Sessions(clients, hosts)


class Threads:
    """Threads that are joined together. `join` raises the first exception of any of them."""

    def __init__(self) -> None:
        self._threads: list[threading.Thread] = []
        self._failures: list[BaseException] = []

    def start(self, work: Callable[..., None], *arguments: object) -> None:
        def run() -> None:
            try:
                work(*arguments)
            except BaseException as failure:
                self._failures.append(failure)

        thread = threading.Thread(target=run, daemon=True)
        self._threads.append(thread)
        thread.start()

    def join(self) -> None:
        for thread in self._threads:
            thread.join()
        if self._failures:
            raise self._failures[0]


def uncontended(pool: Sessions, *, count: int) -> Sample:
    """Acquire and release a lock without contention, again and again."""
    return time_lock(pool.client_for(0).Lock(_unique_path("lock")), pool.counters, count)


def new_paths(pool: Sessions, *, count: int) -> Sample:
    """Like `uncontended`, but each lock has a path that does not exist yet."""
    return time_new_locks(lambda: pool.client_for(0).Lock(_unique_path("lock")), pool.counters, count)


def handover_between_sessions(pool: Sessions, *, waiters: int, timeout: float) -> Sample:
    """Like `handover`, but each contender has a new session with this `timeout`, so that pings count."""
    with sessions(pool.hosts, waiters + 1, timeout) as own:
        return handover(own, waiters=waiters)


def handover(pool: Sessions, *, waiters: int, placeholders: int = 0) -> Sample:
    """Hand a lock over from each contender to the next. `with_coord` explains the `placeholders`."""
    path = _unique_path("lock")

    def contend(number: int, while_held: Callable[[], None]) -> None:
        with pool.client_for(number).Lock(path):
            while_held()

    return _pass_along(pool, path, waiters, contend, placeholders)


def elect(pool: Sessions, *, candidates: int) -> Sample:
    """Let each leader resign, until all candidates have led."""
    path = _unique_path("election")

    def contend(number: int, while_held: Callable[[], None]) -> None:
        pool.client_for(number).Election(path).run(while_held)

    return _pass_along(pool, path, candidates, contend)


def _pass_along(
    pool: Sessions,
    path: str,
    waiters: int,
    contend: Callable[[int, Callable[[], None]], None],
    placeholders: int = 0,
) -> Sample:
    """Time how long a lock or leadership takes to pass through a queue of `waiters` contenders.

    The first contender holds it until all others wait. The last one holds it until the counters have been
    read.
    """
    first, go, last, leave = (threading.Event() for _ in range(4))
    remaining, ended = waiters, 0.0

    def hold_first() -> None:
        first.set()
        go.wait()

    def hold() -> None:  # the lock allows only one thread at a time here
        nonlocal remaining, ended
        remaining -= 1
        if not remaining:
            ended = perf_counter()
            last.set()
            leave.wait()

    threads = Threads()
    idle = pool.counters.read()
    threads.start(contend, 0, hold_first)
    first.wait()
    for number in range(1, waiters + 1):
        threads.start(contend, number, hold)
        if number < len(pool.clients):  # a thousand sessions that join at once would delay their pings
            pool.client_for(number).exists(path)
    _wait_until_queued(pool, path, waiters, idle)
    _add_placeholders(pool.client_for(0), path, placeholders)
    with pool.counters.window() as window:
        began = perf_counter()
        go.set()
        last.wait()
    leave.set()
    threads.join()
    if placeholders:
        _delete_children(pool.client_for(0), path)
    return Sample.of(window, operations=waiters, seconds=ended - began)


def pass_barrier(pool: Sessions, *, members: int) -> Sample:
    """All members enter a double barrier, and leave it once all are inside. This is one operation."""
    path = _unique_path("barrier")
    pool.client_for(0).ensure_path(path)
    all_inside = threading.Barrier(members)

    def member(number: int) -> None:
        # With an identifier, because without one each member looks up its host name in the DNS.
        barrier = pool.client_for(number).DoubleBarrier(path, members, "member")
        barrier.enter()
        all_inside.wait()
        barrier.leave()

    return _run_concurrently(pool, [partial(member, number) for number in range(members)], operations=1)


def put(pool: Sessions, *, count: int) -> Sample:
    """One producer puts `count` items sequentially."""
    queue = pool.client_for(0).LockingQueue(_unique_path("queue"))
    queue.put(b"the first one makes the parents")

    def produce() -> None:
        for _ in range(count):
            queue.put(b"item")

    return _run_concurrently(pool, [produce], operations=count)


def take(pool: Sessions, *, consumers: int, each: int, backlog: int = 0) -> Sample:
    """Each consumer takes and consumes `each` items. At least `backlog` more items are always queued."""
    path = _unique_path("queue")
    items = [b"item"] * (consumers * each + backlog)
    for start in range(0, len(items), BATCH):
        pool.client_for(0).LockingQueue(path).put_all(items[start : start + BATCH])

    def consume(number: int) -> None:
        queue = pool.client_for(number).LockingQueue(path)
        for _ in range(each):
            queue.get()
            queue.consume()

    work = [partial(consume, number) for number in range(consumers)]
    sample = _run_concurrently(pool, work, operations=consumers * each)
    if backlog:
        _delete_children(pool.client_for(0), f"{path}/entries")
    return sample


def permits(pool: Sessions, *, callers: int, limit: int, each: int, seconds: float) -> Sample:
    """Each caller holds a permit `each` times, for `seconds`. There are fewer permits than callers."""
    path = _unique_path("semaphore")
    with pool.client_for(0).Semaphore(path, max_leases=limit):
        pass

    def call(number: int) -> None:
        semaphore = pool.client_for(number).Semaphore(path, max_leases=limit)
        for _ in range(each):
            with semaphore:
                if seconds:
                    sleep(seconds)

    return _run_concurrently(
        pool, [partial(call, number) for number in range(callers)], operations=callers * each
    )


def _run_concurrently(pool: Sessions, work: Sequence[Callable[[], None]], *, operations: int) -> Sample:
    """Run all of `work` at the same time, until the last one has ended."""
    threads = Threads()
    with pool.counters.window() as window:
        began = perf_counter()
        for function in work:
            threads.start(function)
        threads.join()
        ended = perf_counter()
    return Sample.of(window, operations=operations, seconds=ended - began)


def _wait_until_queued(pool: Sessions, path: str, waiters: int, idle: Counts | None) -> None:
    """Wait until all contenders have set their watches. This polls, because a watch would be counted."""
    while True:
        stat = pool.client_for(0).exists(path)
        queued = stat is not None and stat.numChildren > waiters
        now = pool.counters.read()
        if queued and (now is None or idle is None or now.watches >= idle.watches + waiters):
            return
        sleep(POLL_SECONDS)


def _add_placeholders(client: KazooClient, path: str, count: int) -> None:
    for start in range(0, count, BATCH):
        with client.transaction() as transaction:
            for _ in range(min(BATCH, count - start)):
                transaction.create(f"{path}/{uuid4().hex}__lock__", ephemeral=True, sequence=True)


def _delete_children(client: KazooClient, path: str) -> None:
    names = client.get_children(path)
    for start in range(0, len(names), BATCH):
        with client.transaction() as transaction:
            for name in names[start : start + BATCH]:
                transaction.delete(f"{path}/{name}")


def _unique_path(prefix: str) -> str:
    return f"/benchmark/{prefix}-{uuid4().hex}"
