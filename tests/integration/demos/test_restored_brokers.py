"""The demo's brokers lose no message when an operator follows the manual after `coord restore`."""

from __future__ import annotations

import sys
from contextlib import asynccontextmanager

import pytest
import trio

import coord
from coord.testing import embedded_server
from demos._support.cluster_client import RequestFailed, log_name
from demos._support.log import LogBroker
from recipes import BrokerInfo, BrokerRegistry, Controller, TopicPartition, Topics
from tests.support.waiting import until

pytestmark = pytest.mark.slow

ORDERS = TopicPartition("orders", 0)


async def run_coord(*arguments):
    await trio.run_process([sys.executable, "-m", "coord", *map(str, arguments)], capture_stdout=True)


class Brokers:
    """Brokers whose logs survive restarts and restores."""

    def __init__(self):
        self.disks = {1: {}, 2: {}, 3: {}}
        self.rejections = 0
        self._running = {}

    @asynccontextmanager
    async def run(self, server, number):
        async with coord.connect(server.connect_string, timeout=3) as zk:
            registry, info = BrokerRegistry(zk), BrokerInfo(number, [("PLAINTEXT", "broker", number)])
            registration = registry.register(info, takeover_seconds=60, disk_id="first")
            async with registration as me, trio.open_nursery() as nursery:
                broker = self._running[number] = LogBroker(zk, me, self._send, self.disks[number])
                nursery.start_soon(broker.run)
                nursery.start_soon(registry.run_controller, number, Controller(zk).run)
                yield
                del self._running[number]
                nursery.cancel_scope.cancel()

    async def _send(self, endpoint, request):
        await trio.lowlevel.checkpoint()
        if endpoint.port not in self._running:
            raise RequestFailed("the connection was refused")
        try:
            return await self._running[endpoint.port].handle(request)
        except RequestFailed:
            self.rejections += 1
            raise

    def log(self, number):
        return next(iter(self.disks[number].values()), None)

    async def append(self, topics, message):
        async def try_once():
            view = await topics.view()
            if ORDERS in view.leaderless or view.states[ORDERS].leader not in self._running:
                return False
            name = log_name(view.topics["orders"].topic_id, ORDERS)
            try:
                return await self._running[view.states[ORDERS].leader].handle(
                    {"type": "append", "log": name, "message": message}
                )
            except RequestFailed:
                return False

        await until(try_once)


@asynccontextmanager
async def serve(**options):
    async with embedded_server(**options) as server, coord.connect(server.connect_string, timeout=30) as zk:
        yield server, Topics(zk)


async def restore(tmp_path):
    config = tmp_path / "restored.cfg"
    config.write_text(f"dataDir={tmp_path}/restored\nclientPort=2182\n")
    await run_coord("restore", tmp_path / "backup", config)
    return tmp_path / "restored"


@pytest.mark.parametrize(("change", "survivor"), [("the ISR shrinks", 1), ("the partition moves", 3)])
async def test_an_election_in_a_higher_epoch_keeps_the_writes_since_the_backup(tmp_path, change, survivor):
    brokers = Brokers()
    async with serve() as (server, topics), brokers.run(server, 1), brokers.run(server, 3):
        async with brokers.run(server, 2):
            await topics.create("orders", {0: [2, 1]})
            await brokers.append(topics, "before")
            await run_coord("--server", server.connect_string, "backup", tmp_path / "backup")
        if change == "the partition moves":
            await topics.reassign({ORDERS: [3]})
            await until(lambda: brokers.log(1) is None)
        await brokers.append(topics, "after")
    assert "after" not in brokers.log(2).messages

    async with serve(data_dir=await restore(tmp_path)) as (server, topics):
        assert 2 in (await topics.state(ORDERS)).isr
        await topics.elect_unclean(ORDERS, survivor, leader_epoch=brokers.log(survivor).leader_epoch + 1)
        async with brokers.run(server, 2):  # the stale replica starts first, but must not lead
            await until(lambda: is_offline(topics))
            async with brokers.run(server, survivor):
                await brokers.append(topics, "restored")
                await until(lambda: "restored" in brokers.log(2).messages)
    for number in (2, survivor):
        assert list(dict.fromkeys(brokers.log(number).messages)) == ["before", "after", "restored"]


async def is_offline(topics):
    return ORDERS in (await topics.view()).leaderless


async def test_a_replica_rejects_a_restored_leader_with_a_lower_epoch(tmp_path):
    async def stale_replica_leads():
        state = await topics.state(ORDERS)
        return state.leader == 2 and brokers.log(2).leader_epoch == state.leader_epoch and 1 not in state.isr

    brokers = Brokers()
    async with serve() as (server, topics), brokers.run(server, 1):
        async with brokers.run(server, 2):
            await topics.create("orders", {0: [2, 1]})
            await brokers.append(topics, "before")
        await until(lambda: brokers.log(1).leader_epoch > 0)
        await topics.elect_unclean(ORDERS, 2, leader_epoch=brokers.log(1).leader_epoch + 1)
        await run_coord("--server", server.connect_string, "backup", tmp_path / "backup")
        await topics.elect_unclean(ORDERS, 1, leader_epoch=50)
        await brokers.append(topics, "after")

    restored = await restore(tmp_path)
    async with serve(data_dir=restored) as (server, topics), brokers.run(server, 2), brokers.run(server, 1):
        await until(stale_replica_leads)
        await brokers.append(topics, "on the stale leader")
        brokers.rejections = 0
        await until(lambda: brokers.rejections)
        assert "after" in brokers.log(1).messages
        assert (await topics.state(ORDERS)).isr == (2,)
