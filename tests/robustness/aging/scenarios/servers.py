"""Scenarios for what a server keeps about its clients, their requests and its elections."""

from __future__ import annotations

import sys
from contextlib import suppress
from functools import partial

import trio

import coord
import recipes
from tests.robustness.aging.growth import KnownGrowth
from tests.robustness.aging.scenario import FEW_WARM_UP_CYCLES, scenario
from tests.support.waiting import until


async def visit(site, key):
    """Use a new session, identity and address. Every second session expires instead of being closed."""
    user = ("digest", f"user{key}:secret")
    async with coord.connect(site.hosts, auth=[user], end_with_process=False, timeout=4) as zk:
        await zk.create(f"/top{key}", acl=coord.CREATOR_ACL, ephemeral=True)
        await zk.create(f"/ttl{key}", ttl=1)
        watch = zk.watch()
        await zk.exists(f"/never{key}", watch=watch)
        await zk.children(f"/top{key}", watch=watch)
        async with zk.add_watch(f"/recursive{key}/a/b"), zk.add_watch(f"/single{key}", recursive=False):
            if key % 2:
                await zk.detach()
    port = int(site.hosts.rpartition(":")[2])
    address = f"127.1.0.{key + 1}" if sys.platform == "linux" else None  # macOS has only 127.0.0.1
    for request in (b"\0\0", b"GET / HTTP/1.1\r\n", b"ruok"):
        async with await trio.open_tcp_stream("127.0.0.1", port, local_address=address) as stream:
            await stream.send_all(request)


@scenario()
async def sessions(site, zk):
    yield partial(visit, site)


@scenario(members=3, warm_up=FEW_WARM_UP_CYCLES)
async def sessions_of_an_ensemble(site, zk):
    yield partial(visit, site)


@scenario(
    members=3, warm_up=FEW_WARM_UP_CYCLES, local_sessions_enabled=True, local_sessions_upgrading_enabled=True
)
async def local_sessions(site, zk):
    yield partial(visit, site)


@scenario(enforce_quota=False)
async def quotas(site, zk):
    async def cycle(key):
        quota = f"/zookeeper/quota/limited{key}"
        await zk.create(f"/limited{key}")
        await zk.create(f"{quota}/zookeeper_limits", b"count=1,bytes=-1", make_parents=True)
        await zk.create(f"{quota}/zookeeper_stats", b"count=0,bytes=0")
        await zk.create(f"/limited{key}/excess")
        await trio.sleep(3)
        await zk.delete_recursive(quota)
        await zk.delete_recursive(f"/limited{key}")

    yield cycle


@scenario()
async def repeated_reads(site, zk):
    async def cycle(key):
        parent = f"/parent{key}"
        for name in "abc":
            await zk.create(f"{parent}/{name}", make_parents=True)
        await anext(zk.children_pages(parent, size=1))
        for _ in range(2):
            await zk.get(f"{parent}/a")
            await zk.children(parent)
        await zk.delete_recursive(parent)

    yield cycle


EPOCHS = KnownGrowth(
    "A running member keeps the last zxid of every epoch, to find where two histories diverge. Until its "
    "connection ends, a cache keeps the tag of each epoch, with which it can resume on another member.",
    names=("History._ends", "WatchPosition._tags"),
    per_cycle=6,  # There are three members, and an election may need a second attempt.
)


@scenario(EPOCHS, members=3, warm_up=FEW_WARM_UP_CYCLES)
async def leader_changes(site, zk):
    await site.keep(recipes.Cache(zk, "/"))
    ensemble = site.servers

    async def cycle(key):
        with ensemble.partition(ensemble.leader):
            await until(lambda: ensemble.leader, "a new leader", interval=0.5)
        await until(lambda: sum(member.leads for member in ensemble.members) == 1, interval=0.5)
        await ensemble.wait_leader()
        with suppress(coord.ConnectionLost, coord.SessionExpired):
            await zk.set("/", b"")

    yield cycle
