"""Brokers and watchers notice when the znodes belong to another cluster."""

from __future__ import annotations

import re

import pytest
import trio

from coord import READ_ACL
from coord.recipes.kafka.records import encode_broker
from recipes import BrokerRegistry, Topics, WrongCluster
from tests.support.data_loss import client_of_server_that_loses_its_data
from tests.support.waiting import time_limit, until
from tests.unit.recipes.kafka.kafka_cluster import broker, controlled, info, until_led, written


async def test_the_first_broker_generates_an_id_in_kafkas_format(zk):
    assert await BrokerRegistry(zk).cluster_id() is None
    async with broker(zk, 1) as first, broker(zk, 2) as second:
        assert re.fullmatch(r"[\w-]{22}", first.cluster_id)
        assert second.cluster_id == first.cluster_id == await BrokerRegistry(zk).cluster_id()
    assert await written(zk, "/cluster/id") == {"version": "1", "id": first.cluster_id}
    async with broker(zk, 1, cluster_id=first.cluster_id) as again:
        assert again.cluster_id == first.cluster_id


async def test_a_stored_id_is_refused_until_an_operator_sets_it(zk):
    registry = BrokerRegistry(zk)
    with pytest.raises(WrongCluster, match="expected the cluster ours, but it has no ID"):
        async with broker(zk, 1, cluster_id="ours"):
            pass
    assert (await registry.cluster_id(), await registry.brokers()) == (None, {})
    await registry.set_cluster_id("theirs")
    with pytest.raises(WrongCluster, match="it has the ID theirs"):
        async with broker(zk, 1, cluster_id="ours"):
            pass
    with pytest.raises(WrongCluster, match="already has the ID theirs"):
        await registry.set_cluster_id("ours")
    await registry.set_cluster_id("ours", replace=True)
    await registry.set_cluster_id("ours")
    async with broker(zk, 1, cluster_id="ours"):
        assert list(await registry.brokers()) == [1]
    with pytest.raises(ValueError, match="non-empty string"):
        await registry.set_cluster_id("")


@pytest.mark.slow
@pytest.mark.parametrize("call", ["watch", "run_leader", "run_cleanup"])
async def test_a_running_call_does_not_continue_on_an_empty_server(call):
    views = []

    async def ignore(*arguments):
        return []

    async def run(registry, me):
        with pytest.raises(WrongCluster, match="it has no ID"):
            await {
                "watch": follow,
                "run_leader": lambda: registry.run_leader(me, ignore),
                "run_cleanup": lambda: registry.run_cleanup(me, ignore, ignore),
            }[call]()

    async def follow():
        async with Topics(zk).watch() as changes:
            while True:
                views.append(await anext(changes))

    async with client_of_server_that_loses_its_data() as (zk, lose_data), broker(zk, 1) as me:
        known, registry = me.cluster_id, BrokerRegistry(zk)
        await Topics(zk).create("orders", {0: [1]})
        with time_limit(f"{call} raises"):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(run, registry, me)
                await trio.sleep(1)
                await lose_data()
        await until(lambda: me.present.value)  # a program that only registers rejoins
        assert list(await registry.brokers()) == [1]
        assert (me.cluster_id, await registry.cluster_id()) == (known, None)
    assert all("orders" in view.topics for view in views)


@pytest.mark.slow
async def test_a_stored_id_ends_the_registration_on_an_empty_server():
    async def register_and_lose_data():
        async with broker(zk, 1, cluster_id="ours"):
            await lose_data()
            await trio.sleep(60)

    async with client_of_server_that_loses_its_data() as (zk, lose_data):
        await BrokerRegistry(zk).set_cluster_id("ours")
        with pytest.raises(WrongCluster):
            await register_and_lose_data()
        assert await zk.exists("/brokers") is None


class ExpiryBeforeStep(trio.abc.Instrument):
    """Lets a disconnected client give up its session after `task` has woken, but before it runs."""

    def __init__(self, zk, task):
        self.connector = zk._connector
        self.task = task

    def before_task_step(self, task):
        if task is self.task:
            self.task = None
            self.connector._core.accept_data_loss()
            self.connector.dispatch()


@pytest.mark.parametrize("expiry", ["during a request", "between two requests"])
async def test_a_broker_that_waits_for_its_endpoint_does_not_join_an_empty_server(expiry, autojump_clock):
    async def register():
        with pytest.raises(WrongCluster):
            async with broker(zk, 1, cluster_id="ours", takeover_seconds=3):
                pass

    async with client_of_server_that_loses_its_data() as (zk, lose_data):
        await BrokerRegistry(zk).set_cluster_id("ours")
        same_endpoint = encode_broker(info(1), timestamp_ms=0)
        other = await zk.create("/brokers/ids/2", same_endpoint, ephemeral=True, make_parents=True)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(register)
            await until(lambda: zk._connector.watches.kinds(other))
            await lose_data()
            if expiry == "between two requests":  # no error then tells the broker of the new session
                trio.lowlevel.add_instrument(ExpiryBeforeStep(zk, *nursery.child_tasks))
        assert await zk.exists("/brokers") is None


async def test_a_watch_adopts_an_id_that_appears_later(zk):
    async with Topics(zk).watch() as views:
        await anext(views)
        async with broker(zk, 1):
            with trio.move_on_after(1):
                await anext(views)
        await BrokerRegistry(zk).set_cluster_id("other", replace=True)
        await Topics(zk).create("orders", {0: [1]})
        for _ in range(2):
            with pytest.raises(WrongCluster):
                await anext(views)


@pytest.mark.parametrize("obstacle", ["no permission", "other data"])
async def test_without_a_usable_id_a_broker_warns_and_runs(zk, caplog, obstacle):
    if obstacle == "no permission":
        await zk.create("/cluster", acl=READ_ACL)
    else:
        await zk.create("/cluster/id", b"blue", make_parents=True)
    async with controlled(zk) as topics, broker(zk, 1) as me:
        assert caplog.text.count("cannot use /cluster/id") == 1
        await topics.create("orders", {0: [1]})
        await until_led(topics, 1)
        assert me.cluster_id is None
    assert obstacle == "no permission" or (await zk.get("/cluster/id"))[0] == b"blue"
    with pytest.raises(WrongCluster):
        async with broker(zk, 1, cluster_id="ours"):
            pass
