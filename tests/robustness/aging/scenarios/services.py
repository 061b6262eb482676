"""Scenarios for programs that run for months: their reconnects, their expiries, and the broker recipes."""

from __future__ import annotations

import trio

import recipes
from tests.robustness.aging.growth import KnownGrowth, remaining_znodes
from tests.robustness.aging.scenario import FEW_WARM_UP_CYCLES, scenario


async def work_forever(*arguments):
    await trio.sleep_forever()


async def start_services(site, zk):
    """Start each recipe that recovers by itself from a lost connection or session."""
    await site.keep(recipes.Party(zk, "/party").join())
    await site.keep(recipes.Discovery(zk, "/services").register(recipes.ServiceInstance("web", "host", 80)))
    await site.keep(recipes.EphemeralNode(zk, "/node").keep())
    await site.keep(recipes.ServiceProvider(zk, "/services", "web"))
    await site.keep(recipes.Cache(zk, "/services"))
    await site.keep(recipes.watch_config(zk, "/config", default=None))
    site.follow(zk.add_watch("/"))
    site.follow(recipes.Party(zk, "/party").watch())
    site.start_soon(recipes.Election(zk, "/leader").run, work_forever)
    site.start_soon(recipes.Queue(zk, "/queue").run, work_forever)
    site.start_soon(recipes.Partitioner(zk, "/partitions", ["a", "b"], settle=0.5).run, work_forever)
    timetable = recipes.Timetable(zk, "/timetable")
    timetable.add("job", work_forever, every=10**7)
    site.start_soon(timetable.run)
    await start_broker(site, zk, 1)


async def start_broker(site, zk, broker_id):
    async def lead(partition, grant):
        async with grant.track_followers(0):
            await trio.sleep_forever()

    async def discard(removal):
        pass

    async def stored_replicas():
        return []

    registry = recipes.BrokerRegistry(zk, "/kafka")
    controller = recipes.Controller(zk, "/kafka", assume_in_sync=True)
    broker = recipes.BrokerInfo(broker_id)
    registration = await site.keep(registry.register(broker, disk_id=f"disk{broker_id}"))
    await site.keep(controller.standby())
    site.start_soon(registry.run_controller, broker_id, controller.run)
    site.start_soon(registry.run_leader, registration, lead)
    site.start_soon(registry.run_cleanup, registration, discard, stored_replicas)
    site.follow(registry.watch())
    site.follow(recipes.Topics(zk, "/kafka").watch())
    await site.keep(recipes.Topics(zk, "/kafka").router())
    await site.keep(recipes.Topics(zk, "/kafka").router("orders"))


@scenario(warm_up=FEW_WARM_UP_CYCLES)
async def reconnects(site, zk):
    await start_services(site, zk)

    async def cycle(key):
        site.servers.drop_connections()
        await trio.sleep(3)

    yield cycle


OWN_SESSIONS = KnownGrowth(
    "A recipe that keeps an ephemeral znode remembers its sessions, to recognize a znode of an earlier one.",
    names=(
        *("_Node.sessions", "_MemberNode.sessions", "_BrokerNode.sessions"),
        *("_Node._created", "_MemberNode._created", "_BrokerNode._created"),
        *("Membership.sessions", "Registration.sessions"),
    ),
    per_cycle=3,
)
ENDED_SESSIONS = KnownGrowth(
    "A client remembers its sessions, so that it never creates the process file of an ended one.",
    names=("ProcessFile._decided",),
    per_cycle=1,
)


@scenario(OWN_SESSIONS, ENDED_SESSIONS, warm_up=FEW_WARM_UP_CYCLES)
async def expiries(site, zk):
    await start_services(site, zk)

    async def cycle(key):
        await site.servers.expire_session(zk)
        await trio.sleep(5)

    yield cycle


@scenario(warm_up=FEW_WARM_UP_CYCLES)
async def new_topics(site, zk):
    await start_broker(site, zk, 1)
    await start_broker(site, await site.connect(), 2)
    topics = recipes.Topics(zk, "/kafka")

    async def cycle(key):
        name = f"topic{key}"
        await topics.create(name, {0: [1, 2], 1: [2, 1]})
        await topics.wait_for_leaders(name)
        await topics.reassign({recipes.TopicPartition(name, 1): [1]})
        await topics.wait_for_moves()
        await topics.delete(name)
        await topics.wait_for_deletion(name)

    yield cycle


DISK_RECORDS = remaining_znodes("The record of a broker's disk detects a replacement if its ID returns.", 1)


@scenario(DISK_RECORDS, warm_up=FEW_WARM_UP_CYCLES)
async def new_broker_ids(site, zk):
    await start_broker(site, zk, 1)
    topics = recipes.Topics(zk, "/kafka")
    await topics.create("orders", {0: [1]})
    registry = recipes.BrokerRegistry(await site.connect(), "/kafka")

    async def cycle(key):
        broker_id = 100 + key
        broker = recipes.BrokerInfo(broker_id)
        async with registry.register(broker, disk_id=f"disk{broker_id}") as registration:
            for replicas in ([1, broker_id], [1]):
                await topics.reassign({recipes.TopicPartition("orders", 0): replicas})
                await topics.wait_for_moves()
            await registry.leave(registration)
        await registry.retire(broker_id)

    yield cycle
