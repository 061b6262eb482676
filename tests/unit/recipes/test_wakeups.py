"""No herd effect: counts the watch events that one release causes."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass

import pytest
import trio

import coord
from coord import Client
from coord.recipes.queues.claiming import IDLE_QUEUES
from coord.wire.records import Op
from recipes import KAZOO, Counter, CyclicBarrier, DoubleBarrier, Lock, Queue, ReadWriteLock, Semaphore
from tests.support.extent import NIGHTLY
from tests.support.proxy import Proxy, open_proxy
from tests.support.waiting import time_limit, until
from tests.unit.recipes.contenders import until_waiting

PATH = "/line"
WAITERS, CLIENTS = 500 if NIGHTLY else 200, 5
IDLE_LISTS = 5


@dataclass
class Crowd:
    """Waiting clients behind proxies that count events."""

    clients: list[Client]
    proxies: list[Proxy]

    @property
    def events(self) -> int:
        return sum(proxy.events for proxy in self.proxies)

    def asked(self, op: Op) -> int:
        return sum(proxy.requests.count(op) for proxy in self.proxies)

    async def settle(self) -> None:
        """Wait until everything that was sent to them has arrived."""
        for client in self.clients:
            await client.sync()

    async def until_asked(self, op: Op, count: int) -> None:

        async def have_arrived() -> bool:
            await self.settle()
            return self.asked(op) >= count

        await until(have_arrived, f"{count} requests {op.name} have arrived")
        await self.settle()


@asynccontextmanager
async def crowd(hosts: str) -> AsyncIterator[Crowd]:
    async with AsyncExitStack() as stack:
        proxies = [await stack.enter_async_context(open_proxy(hosts)) for _ in range(CLIENTS)]
        clients = [
            await stack.enter_async_context(coord.connect(proxy.hosts, timeout=30)) for proxy in proxies
        ]
        yield Crowd(clients, proxies)


class Turns:
    """Counts the contenders that have entered."""

    def __init__(self) -> None:
        self.count = 0
        self._changed = trio.Event()

    def enter(self) -> None:
        self.count += 1
        self._changed.set()

    async def reach(self, count: int) -> None:
        with time_limit(f"{count} contenders have entered"):
            while self.count < count:
                self._changed = trio.Event()
                await self._changed.wait()


async def join_queue(
    nursery: trio.Nursery, everybody: Crowd, contend: Callable[[Client], Awaitable[None]]
) -> None:
    for index in range(WAITERS):
        nursery.start_soon(contend, everybody.clients[index % CLIENTS])


@pytest.mark.slow
async def test_pitfall_9_releasing_a_lock_wakes_one_of_many(hosts: str, zk: Client) -> None:
    turns = Turns()

    async def contend(client: Client) -> None:
        async with Lock(client, PATH):
            turns.enter()
            await trio.sleep_forever()

    async with crowd(hosts) as everybody, trio.open_nursery() as nursery:
        async with Lock(zk, PATH):
            await join_queue(nursery, everybody, contend)
            await until_waiting(zk, PATH, WAITERS + 1)
            await everybody.until_asked(Op.GET_DATA, WAITERS)
            assert everybody.events == 0  # they have joined without waking anybody
        await turns.reach(1)
        await everybody.settle()
        assert everybody.events == 1
        assert turns.count == 1
        nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_pitfall_28_releasing_a_permit_wakes_one_of_many(hosts: str, zk: Client) -> None:
    turns = Turns()

    async def contend(client: Client) -> None:
        async with Semaphore(client, PATH, 2):
            turns.enter()
            await trio.sleep_forever()

    async with crowd(hosts) as everybody, trio.open_nursery() as nursery:
        async with Semaphore(zk, PATH, 2), AsyncExitStack() as second:
            await second.enter_async_context(Semaphore(zk, PATH, 2).acquire())
            await join_queue(nursery, everybody, contend)
            await until_waiting(zk, f"{PATH}-__lock__", WAITERS)
            # Each contender has read the limit, and the head reads it again when it starts a long wait.
            await everybody.until_asked(Op.GET_DATA, 2 * WAITERS)
            assert everybody.events == 0
            await second.aclose()
            await turns.reach(1)
            await everybody.settle()
            await everybody.settle()
            # The head gets an event for the lease, and the next one that it is the head. (The first may also
            # get one for its place in the queue.)
            assert everybody.events in (2, 3)
            assert turns.count == 1
        nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_pitfall_9_a_writer_that_leaves_wakes_only_the_readers_behind_it(
    hosts: str, zk: Client
) -> None:
    """There are 50 readers, a writer, and many readers behind it. Each client with readers among the 50 gets
    one event, because the server has one watch for each client and znode."""
    turns = Turns()
    first = 50

    async def read(client: Client) -> None:
        async with ReadWriteLock(client, PATH).read:
            turns.enter()
            await trio.sleep_forever()

    async def write(client: Client) -> None:
        async with ReadWriteLock(client, PATH).write:
            turns.enter()
            await trio.sleep_forever()

    async with crowd(hosts) as everybody, trio.open_nursery() as nursery:
        async with ReadWriteLock(zk, PATH).write:
            for index in range(first):
                nursery.start_soon(read, everybody.clients[index % CLIENTS])
            await until_waiting(zk, PATH, first + 1)
            nursery.start_soon(write, everybody.clients[0])
            await until_waiting(zk, PATH, first + 2)
            for index in range(WAITERS - first - 1):
                nursery.start_soon(read, everybody.clients[index % CLIENTS])
            await until_waiting(zk, PATH, WAITERS + 1)
            await everybody.until_asked(Op.GET_DATA, WAITERS)
            assert everybody.events == 0
        await turns.reach(first)
        await everybody.settle()
        assert everybody.events == CLIENTS
        assert turns.count == first
        nursery.cancel_scope.cancel()


async def create_queue(zk: Client) -> None:
    """Then each new consumer sends exactly `IDLE_LISTS` requests for children before it waits."""
    await zk.ensure_path(f"{PATH}/entries")
    await zk.ensure_path(f"{PATH}/taken")


async def until_in_line(zk: Client, count: int) -> None:
    """Wait until `count` consumers are in the lines of idle consumers."""
    lines = [f"{PATH}-waiting-{number}" for number in range(IDLE_QUEUES)]

    async def are_in_line() -> bool:
        return sum([len(await zk.children(line)) for line in lines if await zk.exists(line)]) >= count

    await until(are_in_line, f"{count} consumers are in line")


async def until_idle(zk: Client, everybody: Crowd, consumers: int) -> None:
    """Wait until the consumer of the last item watches again, and all others are in line."""
    await until_in_line(zk, consumers - 1)
    for _ in range(10):  # each request that it still makes is answered before the next sync
        await everybody.settle()


@pytest.mark.slow
async def test_an_item_wakes_a_few_of_many_consumers(hosts: str, zk: Client) -> None:
    turns = Turns()

    async def consume(client: Client) -> None:
        while True:
            async with Queue(client, PATH).take():
                turns.enter()

    await create_queue(zk)
    async with crowd(hosts) as everybody, trio.open_nursery() as nursery:
        await join_queue(nursery, everybody, consume)
        await everybody.until_asked(Op.GET_CHILDREN2, IDLE_LISTS * WAITERS)
        for count in (1, 2):
            await Queue(zk, PATH).put(b"they get to know each other")
            await turns.reach(count)
            await until_idle(zk, everybody, WAITERS)
        asked = sum(len(proxy.requests) for proxy in everybody.proxies)
        await Queue(zk, PATH).put(b"work")
        await turns.reach(3)
        await until_in_line(zk, WAITERS - 1)
        assert sum(len(proxy.requests) for proxy in everybody.proxies) - asked < 80
        nursery.cancel_scope.cancel()


async def test_a_process_that_hangs_does_not_keep_items_from_others(hosts: str, zk: Client) -> None:
    """The consumers behind it in line do not see the item, but those in the other line do."""
    turns = Turns()

    async def consume(client: Client) -> None:
        while True:
            async with Queue(client, PATH).take():
                turns.enter()

    await create_queue(zk)
    async with crowd(hosts) as everybody, trio.open_nursery() as nursery:
        ids = [client.session.id % IDLE_QUEUES for client in everybody.clients]
        several = [ids.index(line) for line in range(IDLE_QUEUES)]
        for index in several * 3:
            nursery.start_soon(consume, everybody.clients[index])
        await everybody.until_asked(Op.GET_CHILDREN2, IDLE_LISTS * 3 * IDLE_QUEUES)
        for count in (1, 2):
            await Queue(zk, PATH).put(b"they get to know each other")
            await turns.reach(count)
            await until_idle(zk, everybody, 3 * IDLE_QUEUES)
        for count, index in enumerate(several, 3):
            everybody.proxies[index].close()
            began = trio.current_time()
            await Queue(zk, PATH).put(b"work")
            await turns.reach(count)
            assert trio.current_time() - began < 1
            everybody.proxies[index].reopen()
            await everybody.settle()
        nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_callers_that_share_a_client_take_turns(hosts: str, zk: Client) -> None:
    await Counter(zk, PATH).set(0)

    async def add(client: Client) -> None:
        await Counter(client, PATH).add(1)

    async with crowd(hosts) as everybody:
        async with trio.open_nursery() as nursery:
            for _ in range(WAITERS):
                nursery.start_soon(add, everybody.clients[0])
        assert everybody.asked(Op.SET_DATA) == WAITERS
    assert await Counter(zk, PATH).value(linearizable=True) == WAITERS


@pytest.mark.slow
async def test_only_the_last_member_opens_a_double_barrier(hosts: str, zk: Client) -> None:
    turns = Turns()

    async def enter(client: Client) -> None:
        async with DoubleBarrier(client, PATH, WAITERS, layout=KAZOO):
            turns.enter()
            await trio.sleep_forever()

    async with crowd(hosts) as everybody, trio.open_nursery() as nursery:
        await join_queue(nursery, everybody, enter)
        await turns.reach(WAITERS)
        # With Apache ZooKeeper, each client may send one more request, to prove its session.
        assert everybody.asked(Op.MULTI) <= 1 + CLIENTS
        nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_a_step_of_a_cyclic_barrier_sends_a_few_events_to_each_member(hosts: str) -> None:
    entered = Turns()
    passed = Turns()
    may_wait = trio.Event()

    async def take_part(client: Client) -> None:
        async with CyclicBarrier(client, PATH, WAITERS) as member:
            entered.enter()
            await may_wait.wait()
            await member.wait()
            passed.enter()
            await trio.sleep_forever()

    async with crowd(hosts) as everybody, trio.open_nursery() as nursery:
        await join_queue(nursery, everybody, take_part)
        await entered.reach(WAITERS)
        await everybody.settle()
        before = everybody.events
        may_wait.set()
        await passed.reach(WAITERS)
        await everybody.settle()
        # An arrival notifies the member and its successor. The release notifies each client.
        assert everybody.events - before <= 2 * WAITERS + CLIENTS
        nursery.cancel_scope.cancel()
