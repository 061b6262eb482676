"""Scenarios in which a client uses a new path in each cycle, as a program does that locks each order."""

from __future__ import annotations

from contextlib import suppress

import trio

import coord
import recipes
from tests.robustness.aging.growth import KnownGrowth, remaining_znodes
from tests.robustness.aging.scenario import enter_and_leave, scenario

PERSISTENT_PATH = "The recipe's path is a persistent znode and not a container, so the server keeps it."
STORED_PERMITS = "A limiter stores its recent permits, which outlast their clients."


async def take_and_release(lease):
    assert await lease.take()
    await lease.release()


@scenario()
async def locks(site, zk):
    async def cycle(key):
        await enter_and_leave(recipes.Lock(zk, f"/locks/{key}", timeout=5))
        await enter_and_leave(recipes.ReadWriteLock(zk, f"/shared/{key}").read)
        await enter_and_leave(recipes.ContenderQueue(zk, f"/contenders/{key}").acquire())
        await enter_and_leave(recipes.MultiLock(*(recipes.Lock(zk, f"/{name}/{key}") for name in "ab")))

    yield cycle


@scenario()
async def elections(site, zk):
    yield lambda key: enter_and_leave(recipes.Election(zk, f"/elections/{key}").lead())


@scenario()
async def leases(site, zk):
    yield lambda key: take_and_release(recipes.Lease(zk, f"/leases/{key}", 5, holder="me"))


@scenario()
async def multiple_leases(site, zk):
    yield lambda key: take_and_release(
        recipes.MultiLease(zk, holder="me", path=f"/leases/{key}", count=2, seconds=5)
    )


@scenario()
async def barriers(site, zk):
    async def cycle(key):
        barrier = recipes.Barrier(zk, f"/barriers/{key}")
        await barrier.close()
        await barrier.open()

    yield cycle


CACHED_REPLIES = KnownGrowth(
    "The server caches the last reply about a remaining znode, until the znode changes or the cache is full.",
    names=("ResponseCache._replies", "ResponseCache.requests", "objects of list"),
    per_cycle=2,
)


@scenario(remaining_znodes(PERSISTENT_PATH, 1), CACHED_REPLIES)
async def double_barriers(site, zk):
    yield lambda key: enter_and_leave(
        recipes.DoubleBarrier(zk, f"/barriers/{key}", 1, layout=recipes.KAZOO).enter()
    )


@scenario(remaining_znodes("A cyclic barrier stores its count and the outcome of its last group.", 7))
async def cyclic_barriers(site, zk):
    yield lambda key: enter_and_leave(recipes.CyclicBarrier(zk, f"/barriers/{key}", 1))


@scenario()
async def registrations(site, zk):
    async def cycle(key):
        instance = recipes.ServiceInstance(f"service{key}", "host", 80)
        await enter_and_leave(recipes.Discovery(zk, "/services").register(instance))
        await enter_and_leave(recipes.EphemeralNode(zk, f"/nodes/{key}").keep())

    yield cycle


@scenario(remaining_znodes(PERSISTENT_PATH, 1))
async def parties(site, zk):
    yield lambda key: enter_and_leave(recipes.Party(zk, f"/parties/{key}").join())


@scenario(remaining_znodes("A semaphore stores its limit, so that all clients must agree on it.", 1))
async def semaphores(site, zk):
    yield lambda key: enter_and_leave(recipes.Semaphore(zk, f"/semaphores/{key}", 2))


@scenario(remaining_znodes(STORED_PERMITS, 3))
async def rate_limiters(site, zk):
    yield lambda key: recipes.RateLimiter(zk, f"/limiters/{key}", 5, 1).acquire()


@scenario(remaining_znodes(STORED_PERMITS, 3))
async def tenants_with_a_shared_rate_limiter(site, zk):
    shared = recipes.RateLimiter(zk, "/shared", 1000, 0.05)

    async def cycle(key):
        tenant = recipes.RateLimiter(zk, f"/tenants/{key}", 5, 60)
        quota = recipes.MultiRateLimiter(tenant, shared)
        reservation = await quota.acquire(5, 1)
        await reservation.settle(1, 2)
        await quota.acquire()
        await tenant.pause(60)
        with suppress(recipes.RateLimited):
            await quota.acquire(wait=False)
        with trio.move_on_after(0.1):
            await quota.acquire()

    yield cycle


@scenario(remaining_znodes("The value of a counter is live state.", 1))
async def counters(site, zk):
    yield lambda key: recipes.Counter(zk, f"/counters/{key}").add(1)


@scenario(remaining_znodes("A job stores its last turn, so that no worker repeats that turn.", 1))
async def jobs(site, zk):
    yield lambda key: enter_and_leave(recipes.Once(zk, f"/jobs/{key}", within=60).turn())


@scenario(remaining_znodes("The record of a turn and its parent remain until `remember` has passed.", 2))
async def named_turns(site, zk):
    once = recipes.Once(zk, "/job")
    yield lambda key: enter_and_leave(once.turn(key))


@scenario(remaining_znodes("A queue keeps its parent znodes for the next item.", 3))
async def queues(site, zk):
    async def cycle(key):
        queue = recipes.Queue(zk, f"/queues/{key}")
        await queue.put(b"item")
        await enter_and_leave(queue.take())

    yield cycle


@scenario()
async def watches_that_never_fire(site, zk):
    async def cycle(key):
        path = f"/never/{key}"
        for watch in (zk.watch_data, zk.watch_exists, zk.watch_children):
            async with watch(path) as states:
                await states.receive()
        await enter_and_leave(zk.add_watch(path))
        await enter_and_leave(recipes.Cache(zk, path))
        await enter_and_leave(recipes.watch_config(zk, path, default=None))
        await enter_and_leave(recipes.ServiceProvider(zk, "/never", str(key)))

    yield cycle


@scenario()
async def nested_watches(site, zk):
    async def cycle(key):
        async with zk.watch_exists(f"/jobs/{key}") as states:
            await states.receive()
            await enter_and_leave(recipes.Cache(zk, f"/jobs/{key}"))

    yield cycle


@scenario()
async def lazy_clients(site, zk):
    async def cycle(key):
        async with coord.LazyClient(site.hosts) as client:
            await enter_and_leave(recipes.Lock(client, f"/locks/{key}"))

    yield cycle
