"""`Topics.watch` reads only what has changed, and its views equal a complete read."""

from __future__ import annotations

import copy
import dataclasses
import itertools
import pickle
import random
from functools import partial

import pytest
import trio
import trio.testing

import coord
from coord import Client, SessionState
from coord.client import watching
from coord.recipes.kafka.records import encode_state, encode_topic, state_path, topic_path
from coord.wire.records import Op
from recipes import PartitionState, TopicPartition, TopicRecord, Topics, TopicsView
from tests.support.proxy import open_proxy
from tests.support.waiting import time_limit, until
from tests.unit.recipes.faults import cancel_everywhere, open_world
from tests.unit.recipes.kafka.kafka_cluster import (
    ORDERS,
    SECONDS,
    broker,
    controlled,
    end_session,
    until_view,
)


async def write_state(zk: Client, key: TopicPartition, leader: int) -> None:
    await zk.ensure_path(state_path(*key))
    await zk.set(state_path(*key), encode_state(PartitionState(leader, 0, 1, (leader,))))


@pytest.mark.slow
async def test_one_change_makes_watchers_and_the_controller_read_little(hosts: str, zk: Client) -> None:
    topics = Topics(zk)
    async with (
        open_proxy(hosts) as proxy,
        coord.connect(proxy.hosts, timeout=30) as client,
        broker(zk, 1),
        broker(zk, 2),
    ):
        await topics.create("orders", {number: [1, 2] for number in range(300)})
        async with controlled(zk):
            await until_view(topics, lambda view: len(view.states) == 300)
        await Topics(client).view()
        complete = proxy.reply_bytes

        async def change_isr(number: int) -> None:
            key = TopicPartition("orders", number)
            await topics.change_isr(key, leader=1, leader_epoch=0, remove=[2])
            assert (await anext(views)).states[key].isr == (1,)
            async for names in zk.watch_children("/isr_change_notification"):
                if not names:
                    return

        async with controlled(client), Topics(client).watch() as views:
            await anext(views)
            await change_isr(0)
            before = proxy.reply_bytes
            await change_isr(1)
            assert proxy.reply_bytes - before < complete / 20


@pytest.mark.slow
async def test_a_leader_reads_a_large_topic_once_for_many_reports(hosts: str, zk: Client) -> None:
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as client:
        await Topics(zk).create("orders", {number: [1, 2] for number in range(2000)})
        keys = [TopicPartition("orders", number) for number in range(10)]
        async with broker(zk, 1), broker(zk, 2):
            topics = Topics(client)
            for key in keys:
                await write_state(zk, key, 1)
            async with trio.open_nursery() as nursery:
                for key in keys:
                    nursery.start_soon(partial(topics.change_isr, key, leader=1, leader_epoch=0, add=[2]))
            assert {state.isr for state, _ in (await Topics(zk).states(keys)).values()} == {(1, 2)}
            assert proxy.reply_bytes < 2 * len((await zk.get(topic_path("orders")))[0])
            await write_state(zk, ORDERS, 1)
            await zk.set(topic_path("orders"), encode_topic(TopicRecord({0: (1,)})))
            assert (await topics.change_isr(ORDERS, leader=1, leader_epoch=0, add=[2])).isr == (1,)


async def change_something(zk: Client, rng: random.Random) -> None:
    key = TopicPartition(rng.choice("abc"), rng.randrange(3))
    root = topic_path(key.topic)
    action = rng.choice(["record"] * 3 + ["state"] * 5 + ["break", "delete"])
    if action == "state":
        await write_state(zk, key, rng.randrange(3))
        return
    path = root if action == "record" else rng.choice([root, state_path(*key)])
    await zk.ensure_path(path)
    if action == "record":
        await zk.set(
            path, encode_topic(TopicRecord({n: (rng.randrange(3),) for n in range(key.partition + 1)}))
        )
    elif action == "break":
        await zk.set(path, b"garbage")
    else:
        await zk.delete_recursive(path)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
async def test_the_latest_view_equals_a_complete_read(
    seed: int, autojump_clock: trio.testing.MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(watching, "EVENTS_MAX", 4 if seed % 2 else 1000)
    rng = random.Random(seed)
    pauses = random.Random(rng.random())  # the watcher must not draw from the numbers of the changes
    received: list[tuple[TopicsView, TopicsView]] = []

    async def follow(zk: Client) -> None:
        async with Topics(zk).watch() as views:
            async for view in views:
                received.append((view, copy.deepcopy(view)))
                await trio.sleep(pauses.choice([0, 0, 0.1]))

    async with open_world(1) as world, trio.open_nursery() as nursery:
        nursery.start_soon(follow, world.members[0].zk)
        for _ in range(40):
            if rng.random() < 0.15:
                await world.expire(world.members[0])
            for _ in range(rng.randrange(1, 6)):
                await change_something(world.zk, rng)
            await trio.sleep(5)
            latest, expected = received[-1][0], await Topics(world.zk).view()
            assert latest == expected
            assert (list(latest.topics), list(latest.states)) == (
                list(expected.topics),
                list(expected.states),
            )
            assert not latest.stale
        nursery.cancel_scope.cancel()
    assert all(view == original for view, original in received)
    assert all(earlier != later for (earlier, _), (later, _) in itertools.pairwise(received))


async def test_a_view_is_a_plain_value(zk: Client) -> None:
    await Topics(zk).create("orders", {0: [1], 1: [1]})
    await write_state(zk, ORDERS, 1)
    async with Topics(zk).watch() as views:
        view = await anext(views)
        assert isinstance(views, coord.States)
        assert (type(view), type(view.topics), type(view.states)) == (TopicsView, dict, dict)
        names = ["topics", "states", "damaged_topics", "damaged_states", "errors"]
        assert [field.name for field in dataclasses.fields(view)] == list(vars(view)) == names
        assert pickle.loads(pickle.dumps(view)) == view
        view.states.clear()
        view.topics.clear()
        await write_state(zk, TopicPartition("orders", 1), 1)
        assert await anext(views) == await Topics(zk).view()
    with pytest.raises(trio.ClosedResourceError):
        await anext(views)


async def test_the_client_may_have_a_persistent_watch_on_the_root(zk: Client) -> None:
    async with zk.add_watch("/brokers"), controlled(zk) as topics, broker(zk, 1):
        await topics.create("orders", {0: [1]})
        assert (await until_view(topics, lambda view: view.states)).led_by(1) == [ORDERS]


@pytest.mark.slow
async def test_a_view_is_stale_before_the_broker_registers_again(hosts: str, zk: Client) -> None:
    await Topics(zk).create("orders", {0: [1, 2]})
    await write_state(zk, ORDERS, 1)
    async with (
        open_proxy(hosts) as proxy,
        coord.connect(proxy.hosts, timeout=30) as client,
        broker(client, 1) as me,
        Topics(client).watch() as views,
    ):
        old, epoch = await anext(views), me.epoch
        assert not old.stale
        proxy.close()
        await client.session.state.wait_value(SessionState.SUSPENDED)
        assert old.stale
        await end_session(hosts, client)
        await write_state(zk, ORDERS, 2)
        proxy.reopen()
        await until(lambda: me.epoch != epoch and me.present.value)
        assert old.stale
        new = await anext(views)
        assert (new.led_by(2), new.stale, old.stale) == ([ORDERS], False, True)


async def test_a_view_does_not_mix_a_topic_with_its_successor(hosts: str, zk: Client) -> None:
    async def receive() -> None:
        view = await anext(views)
        assert (view.topics["orders"].replicas, view.led_by(3)) == ({0: (3,)}, [ORDERS])

    await Topics(zk).create("orders", {0: [1, 2]})
    await write_state(zk, ORDERS, 1)
    async with (
        open_proxy(hosts) as proxy,
        coord.connect(proxy.hosts, timeout=30) as client,
        Topics(client).watch() as views,
        trio.open_nursery() as nursery,
    ):
        await anext(views)
        await write_state(zk, ORDERS, 2)
        held = proxy.hold(Op.MULTI_READ)
        nursery.start_soon(receive)
        await held.wait()
        await zk.delete_recursive(topic_path("orders"))
        await Topics(zk).create("orders", {0: [3]})
        await write_state(zk, ORDERS, 3)
        proxy.let_pass()


@pytest.mark.slow
async def test_a_cancelled_receive_loses_no_change(autojump_clock: trio.testing.MockClock) -> None:
    async with open_world(0) as world, Topics(world.zk).watch() as views:
        zk, seen = world.zk, [await anext(views)]

        async def receive() -> None:
            seen.append(await anext(views))

        async def create_a_topic() -> None:
            name = f"topic{len(seen)}"
            await Topics(zk).create(name, {0: [1]})
            await write_state(zk, TopicPartition(name, 0), 1)

        async def catch_up_and_change() -> None:
            with time_limit("the change is received", SECONDS):
                while seen[-1] != await Topics(zk).view():
                    await receive()
            await create_a_topic()

        await create_a_topic()
        assert await cancel_everywhere(receive, catch_up_and_change) > 2
