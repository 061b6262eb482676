"""Leaders of partitions, with `Topics.settle` and a controller written by the user."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from typing import TypeVar

import pytest
import trio

import coord
from coord import Client, NoNode
from coord.internal.tasks import background_task
from coord.recipes import (
    BrokerRegistry,
    Controller,
    PartitionState,
    Term,
    TopicPartition,
    Topics,
    TopicsView,
    assign,
)
from coord.wire.records import Op
from tests.support.proxy import Proxy, open_proxy
from tests.unit.recipes.kafka.kafka_cluster import broker, controlled, until_led, until_view

T = TypeVar("T")

ORDERS = [TopicPartition("orders", number) for number in range(3)]


async def test_partitions_lose_their_leaders_and_get_them_back(zk: Client) -> None:
    topics = Topics(zk, chroot="/kafka")

    async def control(term: Term) -> None:
        assert await topics.settle(term, live={1}, caught_up={1}) == {}
        await topics.create("orders", assign([1, 2, 3], partitions=3, replication=2))
        assert await topics.assignments() == dict(zip(ORDERS, [(1, 2), (2, 3), (3, 1)], strict=True))
        assert await topics.state(ORDERS[0]) is None
        changed = await topics.settle(term, live={1, 2, 3}, caught_up={1, 2, 3})
        assert changed == {
            ORDERS[0]: PartitionState(1, 0, 1, (1, 2)),
            ORDERS[1]: PartitionState(2, 0, 1, (2, 3)),
            ORDERS[2]: PartitionState(3, 0, 1, (3, 1)),
        }
        assert await topics.settle(term, live={1, 2, 3}, caught_up={1, 2, 3}) == {}
        changed = await topics.settle(term, live={1, 3}, caught_up={1, 3})
        assert changed == {
            ORDERS[0]: PartitionState(1, 1, 1, (1,)),
            ORDERS[1]: PartitionState(3, 1, 1, (3,)),
        }
        # They are back, but not in sync yet: nothing changes until they have caught up.
        assert await topics.settle(term, live={1, 2, 3}, caught_up={1, 3}) == {}
        await topics.settle(term, live={1, 2, 3}, caught_up={1, 2, 3})
        state = await topics.state(ORDERS[1])
        assert state is not None
        assert (state.leader, set(state.isr)) == (2, {2, 3})
        with pytest.raises(coord.NodeExists):
            await topics.create("orders", {0: [1]})

    await BrokerRegistry(zk, chroot="/kafka").run_controller(1, control)
    data, stat = await zk.get("/kafka/brokers/topics/orders/partitions/1/state")
    assert json.loads(data)["leader"] == 2
    assert stat.version == 2  # created, shrunk, grown back


@pytest.mark.parametrize("has_successor", [False, True])
async def test_a_state_of_a_later_controller_is_not_overwritten(zk: Client, has_successor: bool) -> None:
    topics = Topics(zk)
    terms = 0

    async def control(term: Term) -> None:
        nonlocal terms
        terms += 1
        if terms > 1:
            return
        await topics.create("orders", {0: [1, 2]})
        await topics.settle(term, live={1, 2}, caught_up={1, 2})
        later = b'{"version":1,"leader":2,"leader_epoch":9,"controller_epoch":7,"isr":[2]}'
        await zk.set("/brokers/topics/orders/partitions/0/state", later)
        if has_successor:
            await zk.set("/controller_epoch", b"7")
        await topics.settle(term, live={1, 2}, caught_up={1, 2})

    await BrokerRegistry(zk).run_controller(1, control)
    assert terms == (2 if has_successor else 1)
    state = await topics.state(ORDERS[0])
    assert state == PartitionState(2, 9, 7, (2,))


async def test_after_a_lost_reply_the_state_is_decided_again(hosts: str) -> None:
    """The reply to the write is lost. The state is read again, and is already right."""
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as zk:
        topics = Topics(zk)

        async def control(term: Term) -> None:
            await topics.create("orders", {0: [1, 2]})
            await zk.ensure_path("/brokers/topics/orders/partitions/0")
            proxy.swallow_reply(Op.MULTI)
            await topics.settle(term, live={1, 2}, caught_up={1, 2})
            assert proxy.lost.is_set()

        await BrokerRegistry(zk).run_controller(1, control)
        assert await topics.state(ORDERS[0]) == PartitionState(1, 0, 1, (1, 2))
        with pytest.raises(NoNode):
            await zk.get("/controller")


async def overtaken(
    proxy: Proxy, write: Callable[[], Awaitable[T]], meddle: Callable[[], Awaitable[object]]
) -> T:
    """Call `write`, and let `meddle` make a change before the first transaction reaches the server."""
    held = proxy.hold(Op.MULTI)

    async def interfere() -> None:
        await held.wait()
        await meddle()
        proxy.let_pass()

    async with background_task(interfere):
        return await write()


@asynccontextmanager
async def proxied(hosts: str) -> AsyncIterator[tuple[Proxy, Client]]:
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as client:
        yield proxy, client


@pytest.mark.parametrize("partitions", [1, 3])
async def test_a_leaders_concurrent_change_is_not_overwritten(
    hosts: str, zk: Client, partitions: int
) -> None:
    async def control(term: Term) -> None:
        await Topics(zk).create("orders", {n: [1, 2, 3] for n in range(partitions)})
        await Topics(client).settle(term, live={1, 2}, caught_up={1, 2})
        changed = await overtaken(
            proxy,
            lambda: Topics(client).settle(term, live=iter([1, 3]), caught_up=()),
            lambda: Topics(zk).change_isr(ORDERS[0], leader=1, leader_epoch=0, add={3}),
        )
        others = dict.fromkeys(ORDERS[1:partitions], PartitionState(1, 1, 1, (1,)))
        assert changed == {ORDERS[0]: PartitionState(1, 1, 1, (1, 3))} | others

    async with broker(zk, 1), broker(zk, 3), proxied(hosts) as (proxy, client):
        await BrokerRegistry(client).run_controller(1, control)


@pytest.mark.slow
async def test_partitions_added_while_a_move_ends_are_kept(hosts: str, zk: Client) -> None:
    topics = Topics(zk)
    async with broker(zk, 1), broker(zk, 2), proxied(hosts) as (proxy, client):
        async with controlled(zk):
            await topics.create("orders", {0: [1]})
            await until_led(topics, 1)
            await topics.reassign({ORDERS[0]: [2]})
            view = await until_view(topics, lambda view: view.states and view.topics["orders"].reassigning)
        epoch = view.states[ORDERS[0]].leader_epoch
        await topics.change_isr(ORDERS[0], leader=1, leader_epoch=epoch, add=[2])

        async def end_the_move() -> TopicsView:
            return await until_view(topics, lambda view: not view.topics["orders"].reassigning)

        async def control(term: Term) -> TopicsView:
            async with background_task(partial(Controller(client, rebalance=False).run, term)):
                return await overtaken(proxy, end_the_move, lambda: topics.add_partitions("orders", {1: [1]}))

        view = await BrokerRegistry(client).run_controller(1, control)
    assert view.topics["orders"].replicas == {0: (2,), 1: (1,)}
    assert view.states[ORDERS[0]] == PartitionState(2, epoch + 1, 2, (2,))


async def test_a_topic_that_is_being_deleted_gets_no_new_znodes(hosts: str, zk: Client) -> None:
    async def control(term: Term) -> None:
        await Topics(zk).create("orders", {0: [1], 1: [1]})
        delete = partial(zk.delete_recursive, "/brokers/topics/orders")
        assert (
            await overtaken(proxy, lambda: Topics(client).settle(term, live={1}, caught_up={1}), delete) == {}
        )

    async with proxied(hosts) as (proxy, client):
        await BrokerRegistry(client).run_controller(1, control)
    assert await zk.children("/brokers/topics") == []


async def test_settle_notices_a_restart(zk: Client) -> None:
    topics = Topics(zk)

    async def control(term: Term) -> None:
        async with broker(zk, 1):
            await topics.create("orders", {0: [1, 2]})
            await topics.settle(term, live={1, 2}, caught_up={1, 2})
        async with broker(zk, 1):
            changed = await topics.settle(term, live={1, 2}, caught_up=())
        assert changed == {ORDERS[0]: PartitionState(2, 1, 1, (2,))}

    await BrokerRegistry(zk).run_controller(1, control)


@pytest.mark.slow
async def test_a_follower_that_has_rejoined_is_preferred_to_a_restarted_leader(
    hosts: str, zk: Client
) -> None:
    """The controller learns of both restarts at once, although the follower has caught up between them."""
    topics = Topics(zk)

    async def run_follower(task_status=trio.TASK_STATUS_IGNORED):
        async with broker(zk, 2):
            task_status.started()
            await trio.sleep_forever()

    async with (
        open_proxy(hosts) as proxy,
        coord.connect(proxy.hosts, timeout=30) as slow,
        controlled(slow),
        trio.open_nursery() as nursery,
    ):
        async with broker(zk, 1):
            async with broker(zk, 2):
                await topics.create("orders", {0: [1, 2]})
                await until_led(topics, 1)
                await trio.sleep(0.5)  # in virtual time, the controller is then idle
                proxy.hold_after(0)
                await topics.change_isr(ORDERS[0], leader=1, leader_epoch=0, remove=[2])
            await nursery.start(run_follower)
            state = await topics.change_isr(ORDERS[0], leader=1, leader_epoch=0, add=[2])
            assert state.isr == (1, 2)
        async with broker(zk, 1):
            proxy.let_pass()
            view = await until_view(topics, lambda view: view.states[ORDERS[0]].leader_epoch > 0)
        nursery.cancel_scope.cancel()
    assert (view.states[ORDERS[0]].leader, view.states[ORDERS[0]].isr) == (2, (2,))
