"""Lets brokers fail in a given order, and reads what the controller has stored."""

from __future__ import annotations

from contextlib import AsyncExitStack

from coord import Client
from coord.recipes.kafka.records import encode_state, state_path
from recipes import BrokerRegistry, PartitionState, Topics
from tests.unit.recipes.kafka.kafka_cluster import ORDERS, broker, written

STATE = state_path(*ORDERS)


async def come_and_go(zk: Client, broker_id: int, *disk_ids: str | None) -> None:
    for disk_id in disk_ids:
        async with broker(zk, broker_id, disk_id=disk_id):
            pass


async def store_partition(zk: Client, leader: int, isr: tuple[int, ...], replicas=(3, 1, 2)) -> Topics:
    """Create `ORDERS` in this state, without a controller. All brokers have run with the disk "first"."""
    for broker_id in replicas:
        await come_and_go(zk, broker_id, "first")
    await Topics(zk).create("orders", {0: replicas})
    await zk.create(state_path(*ORDERS), encode_state(PartitionState(leader, 5, 0, isr)), make_parents=True)
    return Topics(zk)


async def settle(zk: Client, *, unclean: bool = False) -> tuple[int, tuple[int, ...]]:
    """Let a new controller do all its work, and return the partition's leader and ISR."""
    registry = BrokerRegistry(zk)

    async def control(term) -> None:
        await Topics(zk).settle(term, await registry.brokers(), caught_up=(), unclean=unclean)

    await registry.run_controller(98, control)
    state = await Topics(zk).state(ORDERS)
    return state.leader, state.isr


async def ask_operator(zk):
    await Topics(zk).elect_unclean(ORDERS)


async def winner(zk, elect, *live):
    async with AsyncExitStack() as stack:
        for broker_id in live:
            await stack.enter_async_context(broker(zk, broker_id))
        await elect(zk)
        return (await Topics(zk).state(ORDERS)).leader


async def fail_in_turn(zk, *brokers):
    """Create `ORDERS` on these brokers, and let them fail in this order."""
    replicas = tuple(sorted(brokers))
    await store_partition(zk, brokers[-1], replicas, replicas)

    async def control(term):
        for failed in range(1, len(brokers) + 1):
            await Topics(zk).settle(term, brokers[failed:], caught_up=())

    await BrokerRegistry(zk).run_controller(98, control)


async def departed(zk, path=STATE):
    """Return the brokers that the state lists, with the first to leave first."""
    entries = (await written(zk, path)).get("last_in_sync", [])
    return [broker_id for broker_id, _ in sorted(entries, key=lambda entry: entry[1])]


async def fail_with_minimum(zk, min_in_sync=2):
    """Let the brokers of `ORDERS` fail in the order 1, 2 and 3, so that only broker 1 has missed entries."""
    async with AsyncExitStack() as stack:
        for broker_id in (3, 2, 1):
            stack.push_async_callback(settle, zk)
            await stack.enter_async_context(broker(zk, broker_id, disk_id="first", min_in_sync=min_in_sync))
        await Topics(zk).create("orders", {0: [1, 2, 3]})
        await settle(zk)
