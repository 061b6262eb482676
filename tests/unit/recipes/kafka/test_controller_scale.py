"""Operations on many partitions stay within the size limit, take linear time, and do not delay elections."""

from __future__ import annotations

import time

import pytest
import trio
import trio.testing

import coord
from coord import Client, RequestTooLarge
from coord.recipes.kafka import batches
from coord.recipes.kafka.records import PREFERRED_ELECTION, decode_partitions, state_path, topic_path
from coord.wire.records import Op
from recipes import BrokerRegistry, Controller, PartitionState, TopicPartition, Topics
from tests.support.proxy import open_proxy
from tests.unit.recipes.faults import open_world
from tests.unit.recipes.kafka.kafka_cluster import (
    ORDERS,
    broker,
    controlled,
    info,
    until_gone,
    until_led,
    until_there,
    until_view,
)

LONG_NAME = "x" * 249


class LongestStep(trio.abc.Instrument):
    """Measures the longest time for which a task holds the event loop, in seconds of CPU time."""

    def __init__(self) -> None:
        self.seconds = self._began = 0.0

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        self._began = time.thread_time()

    def after_task_step(self, task: trio.lowlevel.Task) -> None:
        if self._began:
            self.seconds = max(self.seconds, time.thread_time() - self._began)


@pytest.mark.slow
async def test_a_large_move_does_not_block_the_event_loop(autojump_clock: trio.testing.MockClock) -> None:
    count, longest = 8000, LongestStep()
    async with open_world(0) as world, broker(world.zk, 2), broker(world.zk, 3):
        topics = Topics(world.zk)
        await topics.create("orders", {number: [1] for number in range(count)})
        await topics.reassign({TopicPartition("orders", number): [2, 3] for number in range(count)})
        trio.lowlevel.add_instrument(longest)
        async with controlled(world.zk, assume_in_sync=True):
            async for stat in world.zk.watch_exists(topic_path("orders")):
                if stat.version:
                    break
            assert longest.seconds < 2
            await until_gone(world.zk, "/admin/reassign_partitions")
        assert set((await topics.assignments()).values()) == {(2, 3)}
    assert longest.seconds < 2


@pytest.mark.slow
@pytest.mark.parametrize("work", ["creation", "deletion", "reassignment"])
async def test_an_election_does_not_wait_for_bulk_work(
    hosts: str, zk: Client, work: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(batches, "WRITE_BATCH", 2)
    topics, bulk = Topics(zk), {number: [3] for number in range(20)}
    async with (
        open_proxy(hosts) as proxy,
        coord.connect(proxy.hosts, timeout=30) as client,
        broker(zk, 2),
        broker(zk, 3),
        controlled(client, assume_in_sync=True),
    ):
        async with broker(zk, 1):
            await topics.create("orders", {0: [1, 2]})
            await until_led(topics, 1)
            if work != "creation":
                await topics.create("bulk", bulk)
                await until_view(topics, lambda view: len(view.states) == 21)
            held = proxy.hold(Op.MULTI)
            if work == "creation":
                await topics.create("bulk", bulk)
            elif work == "deletion":
                await topics.delete("bulk")
            else:
                await topics.reassign({TopicPartition("bulk", number): [2] for number in bulk})
            await held.wait()
        failed_at = (await zk.set("/brokers", b"")).mzxid
        proxy.let_pass()
        await until_led(topics, 2)
        _, stat = await zk.get(state_path(*ORDERS))
    assert stat.mzxid - failed_at == 2  # only the transaction that was already sent came first


@pytest.mark.slow
async def test_a_broker_that_restarts_while_it_is_being_elected_does_not_lead(hosts: str, zk: Client) -> None:
    topics = Topics(zk)
    async with (
        open_proxy(hosts) as proxy,
        coord.connect(proxy.hosts, timeout=30) as client,
        controlled(client),
        broker(zk, 3),
    ):
        async with broker(zk, 2):
            async with broker(zk, 1):
                await topics.create("orders", {0: [1, 2, 3]})
                await until_led(topics, 1)
                held = proxy.hold(Op.MULTI)
            await held.wait()
        async with broker(zk, 2):
            proxy.let_pass()
            assert await until_led(topics, 3) == PartitionState(3, 1, 1, (3,))


async def test_the_end_of_a_move_does_not_hide_a_restart(hosts: str, zk: Client) -> None:
    topics = Topics(zk)
    async with (
        open_proxy(hosts) as proxy,
        coord.connect(proxy.hosts, timeout=30) as client,
        controlled(client),
        broker(zk, 2),
        broker(zk, 3),
    ):
        async with broker(zk, 1):
            await topics.create("orders", {0: [1, 2]})
            await until_led(topics, 1)
            await topics.reassign({ORDERS: [1, 3]})
            await until_view(topics, lambda view: view.topics["orders"].reassigning)
            held = proxy.hold(Op.MULTI)
            await topics.cancel_reassignment()
            await held.wait()
            proxy.let_pass()
            await proxy.hold(Op.MULTI).wait()  # this transaction ends the move
        async with broker(zk, 1):
            proxy.let_pass()
            assert (await until_led(topics, 2)).isr == (2,)
            await until_gone(zk, "/admin/reassign_partitions")
            _, stat = await zk.get(state_path(*ORDERS))
    assert stat.version == 2  # one write removed broker 1, and one ended the move


@pytest.mark.slow
async def test_moves_that_catch_up_one_by_one_end_in_batches(autojump_clock: trio.testing.MockClock) -> None:
    keys = [TopicPartition("orders", number) for number in range(30)]
    async with (
        open_world(0) as world,
        broker(world.zk, 1),
        broker(world.zk, 2),
        controlled(world.zk) as topics,
    ):
        await topics.create("orders", {number: [1 if number < 30 else 10**9] for number in range(5000)})
        await until_led(topics, 1)
        await topics.reassign(dict.fromkeys(keys, (2,)))
        await until_view(topics, lambda view: view.topics["orders"].reassigning)
        for key in keys:
            await topics.change_isr(key, leader=1, leader_epoch=0, add=[2])
            await trio.sleep(0.01)
        await until_gone(world.zk, "/admin/reassign_partitions")
        record, version = (await topics.records())["orders"]
    assert not record.reassigning
    assert version < 15


@pytest.mark.slow
async def test_a_move_that_would_make_the_topic_too_large_is_refused(
    autojump_clock: trio.testing.MockClock,
) -> None:
    async with open_world(1) as world, broker(world.zk, 2):
        topics = Topics(world.members[0].zk)
        await topics.create("orders", {number: [10**9] for number in range(48_000)})
        with pytest.raises(RequestTooLarge, match=r"record of the topic orders .* move fewer"):
            await topics.reassign({TopicPartition("orders", number): [2] for number in range(3000)})
        assert await world.zk.exists("/admin/reassign_partitions") is None
        await topics.reassign({TopicPartition("orders", number): [2] for number in range(500)})
        assert (await topics.records())["orders"][1] == 0


@pytest.mark.slow
async def test_an_election_for_all_partitions_is_split(autojump_clock: trio.testing.MockClock) -> None:
    requests: list[frozenset[TopicPartition]] = []
    async with open_world(0) as world, trio.open_nursery() as nursery:
        zk, topics = world.zk, Topics(world.zk)
        await topics.create(LONG_NAME, {number: [1] for number in range(8000)})
        nursery.start_soon(topics.elect_preferred)
        for _ in range(3):  # act as the controller
            await until_there(zk, PREFERRED_ELECTION)
            requests.append(decode_partitions("", (await zk.get(PREFERRED_ELECTION))[0]))
            await zk.delete(PREFERRED_ELECTION)
    assert sorted(key.partition for request in requests for key in request) == list(range(8000))


@pytest.mark.slow
async def test_long_paths_do_not_exceed_the_size_of_a_request(zk: Client) -> None:
    chroot = "/" + "c" * 2000
    topics, registry = Topics(zk, chroot), BrokerRegistry(zk, chroot)
    async with registry.register(info(1)), registry.register(info(2)), trio.open_nursery() as nursery:
        nursery.start_soon(registry.run_controller, 1, Controller(zk, chroot, assume_in_sync=True).run)
        await topics.create(LONG_NAME, {number: [1] for number in range(500)})
        await until_view(topics, lambda view: len(view.led_by(1)) == 500)
        await topics.reassign({TopicPartition(LONG_NAME, number): [2] for number in range(500)})
        await until_gone(zk, chroot + "/admin/reassign_partitions")
        assert len((await topics.view()).led_by(2)) == 500
        await topics.delete(LONG_NAME)
        await until_gone(zk, chroot + topic_path(LONG_NAME))
        nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_a_request_that_cannot_be_split_says_what_to_do(autojump_clock: trio.testing.MockClock) -> None:
    async with open_world(1) as world:
        topics = Topics(world.members[0].zk)
        with pytest.raises(RequestTooLarge, match="100,000 partitions do not fit: divide them"):
            await topics.create("orders", {number: [1] for number in range(100_000)})
        await topics.create(LONG_NAME, {number: [1] for number in range(4000)})
        with pytest.raises(RequestTooLarge, match="4,000 do not fit: move fewer partitions"):
            await topics.reassign({TopicPartition(LONG_NAME, number): [1] for number in range(4000)})
