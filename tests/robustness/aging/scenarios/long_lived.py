"""Scenarios in which the same recipe objects serve every cycle."""

from __future__ import annotations

from contextlib import suppress
from functools import partial

import trio

import coord
import recipes
from tests.robustness.aging.scenario import FEW_WARM_UP_CYCLES, enter_and_leave, scenario
from tests.support.waiting import time_limit

RUNS_KEPT = 200
"""The number of runs in a timetable's history of one job."""


@scenario(warm_up=FEW_WARM_UP_CYCLES)
async def timeouts_and_cancellations(site, zk):
    holder = await site.connect()
    await site.keep(recipes.Lock(holder, "/lock"))
    await site.keep(recipes.Semaphore(holder, "/semaphore", 1))
    await site.keep(recipes.Election(holder, "/election").lead())
    await recipes.Barrier(holder, "/barrier").close()
    limiter = recipes.RateLimiter(zk, "/limiter", 1, 10**6)
    await limiter.acquire()
    blocks = [
        recipes.Lock(zk, "/lock").acquire,
        recipes.Semaphore(zk, "/semaphore", 1).acquire,
        recipes.Election(zk, "/election").lead,
        recipes.Queue(zk, "/queue").take,
        recipes.CyclicBarrier(zk, "/cyclic", 2).enter,
    ]
    quota = recipes.MultiRateLimiter(recipes.RateLimiter(zk, "/free-limiter", 1, 10**6), limiter)
    waits = [recipes.Barrier(zk, "/barrier").wait, limiter.acquire, quota.acquire]

    async def cycle(key):
        for block in blocks:
            with suppress(trio.TooSlowError):
                await enter_and_leave(block(timeout=0.1))
            with trio.move_on_after(0.1):
                await enter_and_leave(block())
        for wait in waits:
            with trio.move_on_after(0.1):
                await wait()

    yield cycle


@scenario()
async def reentrant_locks(site, zk):
    lock = recipes.Lock(zk, "/lock", reentrant=True)
    shared = recipes.ReadWriteLock(zk, "/shared")

    async def cycle(key):
        async with lock, lock, shared.read, shared.read:
            pass

    async with lock, shared.read:
        yield cycle


@scenario()
async def one_long_term(site, zk):
    await zk.create("/value")

    async def cycle(key):
        term.ensure()
        await term.verify()
        async with term.transaction() as transaction:
            transaction.set("/value", b"%d" % key)
        for wait in (term.wait_lost, term.wait_revoked, term.wait_stopping):
            with trio.move_on_after(0.01):
                await wait()

    async with recipes.Election(zk, "/election").lead() as term:
        yield cycle


@scenario()
async def many_terms(site, zk):
    resignations = trio.Semaphore(0)

    async def lead(term):
        await resignations.acquire()

    async def campaign(election):
        while True:
            await election.run(lead)

    for client in (zk, await site.connect()):
        election = recipes.Election(client, "/election")
        site.start_soon(campaign, election)
        site.follow(election.observe())

    async def cycle(key):
        resignations.release()
        await trio.sleep(0.1)

    yield cycle


@scenario()
async def timetable_runs(site, zk):
    runs = trio.Semaphore(0)

    async def work(run):
        runs.release()
        if run.due.second % 2:
            raise ValueError(run.due)

    timetable = recipes.Timetable(zk, "/timetable")
    timetable.add("job", work, every=1)
    site.start_soon(timetable.run)
    for _ in range(RUNS_KEPT):
        with time_limit("the next run"):
            await runs.acquire()
    yield lambda key: runs.acquire()


@scenario(warm_up=FEW_WARM_UP_CYCLES)
async def failing_items(site, zk):
    async def work(item):
        if item.data == b"bad" or item.tries == 1:
            raise ValueError(item.name)

    queue = recipes.Queue(zk, "/queue", tries=2, longest_delay=0.1)
    site.start_soon(partial(queue.run, work, concurrency=2))

    async def cycle(key):
        await queue.put(b"good", priority=key, delay=0.1)
        await queue.put(b"bad")
        await queue.remove(await queue.put(b"removed", delay=100))
        await trio.sleep(2)
        for letter in await queue.aside():
            await queue.remove_aside(letter)

    yield cycle


@scenario()
async def new_service_instances(site, zk):
    provider = await site.keep(recipes.ServiceProvider(zk, "/services", "web"))
    site.follow(recipes.Discovery(zk, "/services").watch("web"))
    discovery = recipes.Discovery(await site.connect(), "/services")

    async def cycle(key):
        async with discovery.register(recipes.ServiceInstance("web", f"host{key}", 80)):
            await trio.sleep(3)
            provider.report_failure(provider.pick())

    yield cycle


@scenario()
async def new_cached_znodes(site, zk):
    await zk.create("/tree")
    for depth in (None, 1):
        tree = await site.keep(recipes.Cache(zk, "/tree", depth=depth))
        site.follow(tree.events())
    site.follow(zk.watch_children("/tree"))
    writer = await site.connect(auth=[("digest", "writer:secret")])

    async def cycle(key):
        await writer.create(f"/tree/{key}/open/leaf", make_parents=True)
        await writer.create(f"/tree/{key}/hidden", acl=coord.CREATOR_ACL)
        await writer.create(f"/tree/secret{key}", acl=coord.CREATOR_ACL)
        await writer.set_acl(f"/tree/{key}/open/leaf", coord.CREATOR_ACL)
        await trio.sleep(0.1)
        await writer.delete_recursive(f"/tree/{key}")
        await writer.delete(f"/tree/secret{key}")

    yield cycle


@scenario(warm_up=FEW_WARM_UP_CYCLES)
async def new_partitioner_members(site, zk):
    async def work(item, grant):
        await trio.sleep_forever()

    partitioner = recipes.Partitioner(zk, "/partitions", ["a"], settle=0.5)
    site.start_soon(partitioner.run, work)
    other = await site.connect()

    async def cycle(key):
        items = [f"{key}-{name}" for name in "abc"]
        partitioner.set_items(items)
        with trio.move_on_after(2):
            await recipes.Partitioner(other, "/partitions", items, name=f"pod{key}", settle=0.5).run(work)
        await trio.sleep(2)

    yield cycle


@scenario(warm_up=FEW_WARM_UP_CYCLES)
async def barrier_rounds(site, zk):
    clients = [zk, await site.connect()]

    async def take_part(client):
        async with recipes.CyclicBarrier(client, "/cyclic", 2) as member:
            await member.wait()
        await enter_and_leave(recipes.DoubleBarrier(client, "/double", 2, layout=recipes.KAZOO).enter())

    async def cycle(key):
        async with trio.open_nursery() as nursery:
            for client in clients:
                nursery.start_soon(take_part, client)

    yield cycle
