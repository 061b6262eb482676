"""The requests of one operation grow no faster than expected when a recipe has ten times the participants."""

from __future__ import annotations

from contextlib import asynccontextmanager, suppress
from typing import NamedTuple

import pytest
import trio

import coord
import recipes
from coord.testing import embedded_server
from coord.wire.records import Op
from tests.support.proxy import open_proxy
from tests.unit.recipes.kafka.kafka_cluster import info

PATH = "/recipe"


async def stay_in(block, task_status):
    with trio.CancelScope() as scope:
        async with block as value:
            task_status.started((value, scope))
            await trio.sleep_forever()


class Site:
    """Clients whose requests are counted, and their background tasks."""

    def __init__(self, proxy, client_tasks, nursery):
        self.proxy = proxy
        self.nursery = nursery
        self._client_tasks = client_tasks

    async def client(self):
        zk, _ = await self._client_tasks.start(stay_in, coord.connect(self.proxy.hosts, timeout=40))
        return zk

    async def clients(self, count):
        return [await self.client() for _ in range(count)]

    async def keep(self, block):
        """Enter `block` in a task. Return its value, and a cancel scope that ends it."""
        return await self.nursery.start(stay_in, block)

    def follow(self, block):
        async def read():
            async with block as states:
                async for _ in states:
                    pass

        self.nursery.start_soon(read)

    async def requests_of(self, function, *argument_lists):
        """Call `function` concurrently with each argument, and return the requests per call."""
        await trio.sleep(1)
        before = len(self.proxy.requests)
        calls = list(zip(*argument_lists, strict=True)) or [()]
        async with trio.open_nursery() as nursery:
            for arguments in calls:
                nursery.start_soon(function, *arguments)
        await trio.sleep(1)
        return sum(op != Op.PING for op in self.proxy.requests[before:]) / len(calls)


@asynccontextmanager
async def open_site():
    async with (
        embedded_server(tick_time=2) as server,
        open_proxy(server.connect_string) as proxy,
        trio.open_nursery() as client_tasks,
    ):
        async with trio.open_nursery() as nursery:
            yield Site(proxy, client_tasks, nursery)
            nursery.cancel_scope.cancel()
        client_tasks.cancel_scope.cancel()


async def hold(block):
    async with block:
        await trio.sleep(0.01)


# -- locks and elections --------------------------------------------------------------------------------


async def lock_of_sessions(site, n):
    return await site.requests_of(hold, [recipes.Lock(zk, PATH) for zk in await site.clients(n)])


async def lock_of_tasks(site, n):
    zk = await site.client()
    return await site.requests_of(hold, [recipes.Lock(zk, PATH) for _ in range(n)])


async def readers_behind_a_writer(site, n):
    writer, *readers = [recipes.ReadWriteLock(zk, PATH) for zk in await site.clients(n + 1)]
    _, scope = await site.keep(writer.write)
    scope.relative_deadline = 1.5
    return await site.requests_of(hold, [reader.read for reader in readers])


async def each_lock_of_a_multi_lock(site, n):
    zk = await site.client()
    locks = [recipes.Lock(zk, f"{PATH}/{number}") for number in range(n)]
    return await site.requests_of(hold, [recipes.MultiLock(*locks)]) / n


async def each_observer_of_an_election(site, n):
    for zk in await site.clients(n):
        site.follow(recipes.Election(zk, PATH).observe())
    return await site.requests_of(hold, [recipes.Election(await site.client(), PATH).lead()]) / n


async def semaphore_with_waiters(site, n):
    return await site.requests_of(hold, [recipes.Semaphore(zk, PATH, 2) for zk in await site.clients(n)])


async def semaphore_with_held_permits(site, n):
    await site.keep(recipes.Semaphore(await site.client(), PATH, n + 1).acquire(permits=n))
    return await site.requests_of(hold, [recipes.Semaphore(await site.client(), PATH, n + 1)])


async def refused_semaphore_call(site, n):
    await site.keep(recipes.Semaphore(await site.client(), PATH, n).acquire(permits=n))

    @recipes.with_semaphore(await site.client(), PATH, n, wait=False)
    async def handle():
        pytest.fail("a permit was granted beyond the limit")

    async def refuse():
        with pytest.raises(trio.WouldBlock):
            await handle()

    await refuse()
    return await site.requests_of(refuse)


# -- barriers and groups --------------------------------------------------------------------------------


async def barrier(site, n):
    gate = recipes.Barrier(await site.client(), PATH)
    waiters = [recipes.Barrier(zk, PATH) for zk in await site.clients(n)]
    await gate.close()

    async def open_later():
        await trio.sleep(1.5)
        await gate.open()

    site.nursery.start_soon(open_later)
    return await site.requests_of(recipes.Barrier.wait, waiters)


async def double_barrier(site, n):
    return await site.requests_of(
        hold, [recipes.DoubleBarrier(zk, PATH, n, layout=recipes.KAZOO) for zk in await site.clients(n)]
    )


async def cyclic_barrier(site, n):
    async def step(zk):
        async with recipes.CyclicBarrier(zk, PATH, n) as member:
            await member.wait()

    return await site.requests_of(step, await site.clients(n))


async def party(site, n):
    zk = await site.client()
    for _ in range(n):
        await site.keep(recipes.Party(zk, PATH).join())
    site.follow(recipes.Party(await site.client(), PATH).watch())
    return await site.requests_of(hold, [recipes.Party(await site.client(), PATH).join()])


async def update_of_an_instance(site, n):
    services = recipes.Discovery(await site.client(), PATH)
    for number in range(n):
        me, _ = await site.keep(services.register(recipes.ServiceInstance("web", f"host{number}", 80)))
    await site.keep(recipes.ServiceProvider(await site.client(), PATH, "web"))
    return await site.requests_of(lambda: me.update(payload={"load": 1}))


async def restart_of_a_partitioner(site, n):
    async def work(item, grant):
        await trio.sleep_forever()

    async def run(zk, name, task_status):
        with trio.CancelScope() as scope:
            task_status.started(scope)
            partitioner = recipes.Partitioner(zk, PATH, range(2 * n), name=name, sticky=True)
            await partitioner.run(work)

    async def restart():
        scopes[0].cancel()
        await trio.sleep(0.1)
        await site.nursery.start(run, clients[0], "member0")

    clients = await site.clients(n)
    scopes = [await site.nursery.start(run, zk, f"member{number}") for number, zk in enumerate(clients)]
    await trio.sleep(20)
    return await site.requests_of(restart)


# -- shared data ----------------------------------------------------------------------------------------


async def queue(site, n):
    await recipes.Queue(await site.client(), PATH).put_all([b"item"] * n)
    return await site.requests_of(hold, [recipes.Queue(zk, PATH).take() for zk in await site.clients(n)])


async def counter(site, n):
    counters = [recipes.Counter(zk, PATH) for zk in await site.clients(n)]
    await counters[0].set(0)
    return await site.requests_of(lambda counter: counter.add(1), counters)


async def waiting_for_a_rate_limiter(site, n):
    limiters = [recipes.RateLimiter(zk, PATH, 1, 0.05) for zk in await site.clients(n)]
    await limiters[0].acquire()
    return await site.requests_of(recipes.RateLimiter.acquire, limiters)


async def attempts_at_a_rate_limiter(site, n):
    async def attempt(limiter):
        with suppress(trio.WouldBlock):
            await limiter.acquire(wait=False)

    limiters = [recipes.RateLimiter(zk, PATH, 1000, 1) for zk in await site.clients(n)]
    await limiters[0].acquire()
    return await site.requests_of(attempt, limiters)


async def update_of_a_cache(site, n):
    writer = await site.client()
    for number in range(n):
        await writer.create(f"{PATH}/{number}", make_parents=True)
    await site.keep(recipes.Cache(await site.client(), PATH))
    return await site.requests_of(lambda: writer.set(f"{PATH}/0", b"new"))


async def restart_of_a_broker(site, n):
    """Every broker leads one partition, and tracks its followers."""

    async def lead(partition, grant):
        async with grant.track_followers(0):
            await trio.sleep_forever()

    async def run(number, task_status):
        registry = recipes.BrokerRegistry(clients[number])
        with trio.CancelScope() as scope:
            async with registry.register(info(number), disk_id="first") as me:
                task_status.started(scope)
                await registry.run_leader(me, lead)

    async def restart():
        scopes[0].cancel()
        await trio.sleep(0.5)
        await site.nursery.start(run, 0)

    *clients, zk = await site.clients(n + 1)
    scopes = [await site.nursery.start(run, number) for number in range(n)]
    site.nursery.start_soon(recipes.BrokerRegistry(zk).run_controller, n, recipes.Controller(zk).run)
    topics = recipes.Topics(zk)
    await topics.create("topic", {number: [number, (number + 1) % n] for number in range(n)})
    await topics.wait_for_leaders("topic")
    return await site.requests_of(restart)


class Growth(NamedTuple):
    """By which factor the requests may grow with ten times the size, and why if they are not constant."""

    factor: float
    reason: str = ""


CONSTANT = Growth(2)
EXPECTED = {
    lock_of_sessions: CONSTANT,
    lock_of_tasks: CONSTANT,
    readers_behind_a_writer: CONSTANT,
    each_lock_of_a_multi_lock: CONSTANT,
    each_observer_of_an_election: CONSTANT,
    semaphore_with_waiters: CONSTANT,
    semaphore_with_held_permits: CONSTANT,
    refused_semaphore_call: CONSTANT,
    barrier: CONSTANT,
    double_barrier: CONSTANT,
    cyclic_barrier: CONSTANT,
    party: CONSTANT,
    update_of_an_instance: CONSTANT,
    restart_of_a_partitioner: Growth(15, "Every member watches the group, and reads the returning member."),
    queue: Growth(15, "Consumers that start together race for the first items."),
    counter: Growth(15, "All sessions race for one znode, and a conflict repeats the read and the write."),
    waiting_for_a_rate_limiter: CONSTANT,
    attempts_at_a_rate_limiter: Growth(15, "Attempts do not queue, so they race for one znode."),
    update_of_a_cache: CONSTANT,
    restart_of_a_broker: Growth(15, "Every broker must learn of the restart, with a few requests."),
}


@pytest.mark.slow
@pytest.mark.parametrize("operation", EXPECTED, ids=lambda operation: operation.__name__)
async def test_requests_grow_no_faster_than_expected(autojump_clock, operation):
    requests = []
    for size in 4, 40:
        async with open_site() as site:
            requests.append(await operation(site, size))
    small, large = requests
    assert 0 < large <= small * EXPECTED[operation].factor, EXPECTED[operation].reason


@pytest.mark.nightly
@pytest.mark.parametrize("brokers", [3, 30, 100])
async def test_a_restart_takes_at_most_a_thousand_requests(autojump_clock, brokers):
    async with open_site() as site:
        requests = await restart_of_a_broker(site, brokers)
    print(f"{brokers} brokers: {requests:.0f} requests")  # for docs/benchmarks/recipes.md
    assert requests <= 1000


async def test_an_update_makes_no_watcher_list_the_service(autojump_clock):
    async with open_site() as site:
        site.follow(recipes.Discovery(await site.client(), PATH).watch("web"))
        requests = await update_of_an_instance(site, 2)
        assert not {Op.GET_CHILDREN, Op.GET_CHILDREN2} & {*site.proxy.requests[-int(requests) :]}
