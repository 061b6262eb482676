"""Programs that pass arguments to the broker registry, the controller and the topics."""

from __future__ import annotations

import trio

from coord import Loss
from coord.recipes import BrokerInfo, BrokerRegistry, Controller, Move, TopicPartition, Topics, WrongCluster
from tests.unit.recipes.arguments.scene import CLIENT, FromScene, program, stopped_clock, with_scene
from tests.unit.recipes.kafka.kafka_cluster import broker

ORDERS = TopicPartition("orders", 0)
FOLLOWER_EPOCH = FromScene(lambda scene: scene.nodes["/brokers/ids/1"].czxid, example=1)


async def start_cluster(scene, *, has_controller=True) -> Topics:
    """Register the brokers 1, 2 and 3, and create `ORDERS` on the first two."""
    for broker_id in (1, 2, 3):
        await scene.enter(broker(scene.zk, broker_id))
    topics = Topics(scene.zk)
    await topics.create("orders", {0: [1, 2]})
    if has_controller:
        await scene.start(BrokerRegistry(scene.zk).run_controller, 1, Controller(scene.zk).run)
    return topics


async def describe_cluster(zk):
    await BrokerRegistry(zk).brokers()
    await Topics(zk).describe()


# -- the registry -------------------------------------------------------------------------------------


@program(describe_cluster, id=1, protocol="SSL", host="broker", port=9092, rack="a", jmx_port=99)
async def broker_info(scene, given):
    listeners = [(given.protocol, given.host, given.port)]
    info = BrokerInfo(given.id, listeners, given.rack, jmx_port=given.jmx_port)
    registry = BrokerRegistry(scene.zk)
    async with registry.register(info):
        scene.note([found.info for found in (await registry.brokers()).values()])


@program(
    describe_cluster,
    listeners=[("SSL", "broker", 9092)],
    takeover_seconds=20.0,
    cluster_id="cluster",
    disk_id="disk",
    min_in_sync=2,
)
async def register(scene, given):
    """The broker restarts while its previous registration still exists, and later loses its session."""
    registry = BrokerRegistry(scene.zk)
    await registry.set_cluster_id("cluster")

    def registration():
        return registry.register(
            BrokerInfo(1, given.listeners),
            takeover_seconds=given.takeover_seconds,
            cluster_id=given.cluster_id,
            disk_id=given.disk_id,
            min_in_sync=given.min_in_sync,
        )

    await scene.enter(registration(), seconds=2)
    await scene.enter(registration())
    await scene.expire_session(scene.zk)
    scene.note([found.info for found in (await registry.brokers()).values()])


@program(zk=CLIENT, chroot="/kafka", cluster_id="new", replace=False)
async def set_cluster_id(scene, given):
    registry = BrokerRegistry(given.zk, given.chroot)
    await registry.set_cluster_id(given.cluster_id)
    try:
        await registry.set_cluster_id("other", replace=given.replace)
    except WrongCluster:
        scene.note("refused")
    scene.note(await registry.cluster_id())


@program(describe_cluster, timeout=5.0, retired=4)
async def leave(scene, given):
    topics = await start_cluster(scene)
    registry = BrokerRegistry(scene.zk)
    async with broker(scene.zk, 4, disk_id="disk") as registration:
        await topics.create("payments", {0: [4, 1]})
        await topics.wait_for_leaders("payments")
        await registry.leave(registration, timeout=given.timeout)
    await topics.delete("payments")
    await trio.sleep(1)
    scene.note(await registry.retire(given.retired))


# -- the controller -----------------------------------------------------------------------------------


@program(describe_cluster, zk=CLIENT, unclean=False, rebalance=False, assume_in_sync=False)
async def controller(scene, given):
    """Broker 4 is the only in-sync replica of one partition and the leader of another when it restarts."""
    topics = await start_cluster(scene, has_controller=False)
    alone = TopicPartition("payments", 0)
    shared = TopicPartition("payments", 1)
    controller = Controller(
        given.zk, unclean=given.unclean, rebalance=given.rebalance, assume_in_sync=given.assume_in_sync
    )
    await scene.start(BrokerRegistry(scene.zk).run_controller, 1, controller.run)
    async with broker(scene.zk, 4):
        await topics.create("payments", {0: [4, 1], 1: [4, 1]})
        await topics.wait_for_leaders("payments")
        await topics.change_isr(alone, leader=4, leader_epoch=0, remove=[1])
    await trio.sleep(1)
    scene.note(await topics.state(alone))
    async with broker(scene.zk, 4):
        await trio.sleep(1)
        state = await topics.state(shared)
        scene.note(state)
        if 4 not in state.isr:
            await topics.change_isr(shared, leader=state.leader, leader_epoch=state.leader_epoch, add=[4])
        await trio.sleep(1)
        scene.note(await topics.state(shared))


@program(describe_cluster, broker_id=1, policy=Loss.IMMEDIATE)
async def run_controller(scene, given):
    registry = BrokerRegistry(scene.zk)
    await scene.start(registry.run_controller, given.broker_id, Controller(scene.zk).run, policy=given.policy)
    await scene.drop_connections()
    await scene.note_data("/controller_epoch")


@program(describe_cluster, live=[2, 3], unclean=False, caught_up=[1], leaving=[2])
async def settle(scene, given):
    topics = await start_cluster(scene, has_controller=False)

    async def control(term):
        await topics.settle(term, [1, 2], caught_up=())
        scene.note(await topics.settle(term, given.live, caught_up=()))
        scene.note(await topics.settle(term, [1, 2], caught_up=given.caught_up))
        scene.note(await topics.settle(term, [1, 2], caught_up=(), leaving=given.leaving))
        await topics.settle(term, [1], caught_up=())
        scene.note(await topics.settle(term, [2], caught_up=(), unclean=given.unclean))

    await BrokerRegistry(scene.zk).run_controller(1, control)


# -- partition leaders --------------------------------------------------------------------------------


async def start_leader(scene):
    """Register broker 4 as the leader of a partition whose follower is broker 1."""
    topics = await start_cluster(scene)
    registration = await scene.enter(broker(scene.zk, 4, disk_id="disk"))
    await topics.create("payments", {0: [4, 1]})
    await topics.wait_for_leaders("payments")
    return BrokerRegistry(scene.zk), registration


async def note_partition(scene, partition, grant):
    scene.note(partition)
    await grant.wait_stopping()


@program(describe_cluster, fn=with_scene(note_partition))
async def run_leader(scene, given):
    registry, registration = await start_leader(scene)
    await scene.start(registry.run_leader, registration, given.fn)
    await trio.sleep(1)


@program(describe_cluster, remove=[1], added=1, epoch=FOLLOWER_EPOCH)
async def change_isr_as_leader(scene, given):
    async def lead(partition, grant):
        scene.note(await grant.change_isr(remove=given.remove))
        scene.note(await grant.change_isr(add={given.added: given.epoch}))

    registry, registration = await start_leader(scene)
    await scene.start(registry.run_leader, registration, lead)
    await trio.sleep(1)


@program(describe_cluster, length=3, max_lag=5.0, min_in_sync=1, new_length=4)
async def track_followers(scene, given):
    """The follower never fetches, so it leaves the ISR after `max_lag`."""

    async def lead(partition, grant):
        tracking = grant.track_followers(given.length, max_lag=given.max_lag, min_in_sync=given.min_in_sync)
        async with tracking as tracker:
            tracker.report_length(given.new_length)
            await tracker.wait_replicated(4)
            scene.note(tracker.isr)

    registry, registration = await start_leader(scene)
    await scene.start(registry.run_leader, registration, lead)
    await trio.sleep(20)


# -- topics -------------------------------------------------------------------------------------------


@program(describe_cluster, topic="payments", number=0, replicas=[1, 2], partitions=2, replication=2, total=3)
async def create_topic(scene, given):
    topics = await start_cluster(scene, has_controller=False)
    await topics.create(given.topic, {given.number: given.replicas})
    scene.note(await topics.assignments())
    await topics.create("refunds", partitions=given.partitions, replication=given.replication)
    await topics.extend("refunds", partitions=given.total)
    scene.note(sorted(await topics.assignments()))


@program(drain=[1], fill=[3], topics=["orders"])
async def plan_moves(scene, given):
    topics = await start_cluster(scene)
    await topics.create("payments", {0: [1, 2], 1: [2, 1]})
    await topics.wait_for_leaders("payments")
    with stopped_clock():
        scene.note(await topics.plan_moves(drain=given.drain))
        scene.note(await topics.plan_moves(fill=given.fill))
    scene.note(list((await topics.describe(given.topics)).partitions))


@program(describe_cluster, partition=0, leader=1, leader_epoch=0, remove=[2], add=[2], preferred=0)
async def change_isr(scene, given):
    topics = await start_cluster(scene)
    partition = ("orders", given.partition)
    scene.note(
        await topics.change_isr(
            partition, leader=given.leader, leader_epoch=given.leader_epoch, remove=given.remove
        )
    )
    scene.note(await topics.change_isr(ORDERS, leader=1, leader_epoch=0, add=given.add))
    await topics.elect_preferred([("orders", given.preferred)])
    await trio.sleep(1)


@program(describe_cluster, partition=0, replicas=[1, 3], timeout=5.0)
async def reassign(scene, given):
    topics = await start_cluster(scene)
    await topics.reassign({("orders", given.partition): given.replicas})
    await trio.sleep(1)
    scene.note(await topics.assignments())
    await topics.cancel_reassignment()
    await topics.wait_for_moves(timeout=given.timeout)
    scene.note(await topics.assignments())


@program(describe_cluster, partition=0, partitions=[ORDERS])
async def cancel_reassignment(scene, given):
    topics = await start_cluster(scene)

    async def start_move():
        await topics.reassign({ORDERS: [1, 3]})
        await trio.sleep(1)

    await start_move()
    scene.note(await topics.cancel_reassignment([("orders", given.partition)]))
    await trio.sleep(1)
    await start_move()
    scene.note(await topics.cancel_reassignment(given.partitions))


@program(describe_cluster, moves=[Move(ORDERS, (1, 2), (1, 3))], batch_size=2)
async def execute_plan(scene, given):
    topics = await start_cluster(scene)
    scene.note(await topics.execute_plan(given.moves, batch_size=given.batch_size))
    await trio.sleep(1)
    scene.note(await topics.assignments())
