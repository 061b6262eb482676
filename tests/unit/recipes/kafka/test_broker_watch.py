"""A watcher reads only the registrations that have changed, and its view is still complete and current."""

from contextlib import asynccontextmanager

import pytest

import coord
from coord.recipes.kafka.records import broker_path, encode_broker
from coord.wire.records import Op
from recipes import BrokerRegistry
from tests.support.proxy import open_proxy
from tests.support.waiting import time_limit
from tests.unit.recipes.kafka.kafka_cluster import broker, end_session, info


@asynccontextmanager
async def watching(hosts):
    async with (
        open_proxy(hosts) as proxy,
        coord.connect(proxy.hosts) as own,
        BrokerRegistry(own).watch() as views,
    ):
        yield proxy, own, views


async def register(zk, number, rack=None):
    await zk.create(broker_path(number), record(number, rack), ephemeral=True, make_parents=True)


def record(number, rack):
    return encode_broker(info(number, rack), timestamp_ms=0)


async def until_current(views, zk):
    expected = await BrokerRegistry(zk).brokers()
    with time_limit("the current view", 30):
        view = await views.receive()
        while view.brokers != expected:
            view = await views.receive()
    return view


async def test_a_watcher_reads_only_a_new_registration(hosts, zk):
    async with broker(zk, 1), broker(zk, 2), watching(hosts) as (proxy, _, views):
        await views.receive()
        await register(zk, 3)
        proxy.requests.clear()
        assert (await views.receive()).ids == {1, 2, 3}
        assert proxy.requests == [Op.GET_CHILDREN, Op.GET_DATA]


@pytest.mark.parametrize("fault", ["none", "reconnect", "expiry"])
async def test_a_view_is_current_after_changes_between_two_listings(hosts, zk, fault):
    for number in 1, 2, 3, 4:
        await register(zk, number)
    async with watching(hosts) as (proxy, own, views):
        await views.receive()
        if fault != "none":
            proxy.close()
        if fault == "expiry":
            await end_session(hosts, own)
        await zk.delete(broker_path(1))
        await register(zk, 1)
        await zk.set(broker_path(2), record(2, "rack"))
        await zk.delete(broker_path(3))
        await register(zk, 5)
        proxy.reopen()
        await until_current(views, zk)
        await zk.set(broker_path(4), record(4, "rack"))
        assert (await until_current(views, zk)).changed == {4}


async def test_a_view_has_the_changes_that_precede_its_listing(hosts, zk, nursery):
    async def bounce_during_the_listing():
        await is_listing.wait()
        await zk.delete(broker_path(1))
        await register(zk, 1)
        await register(zk, 3)
        proxy.let_pass()

    await register(zk, 1)
    async with watching(hosts) as (proxy, _, views):
        await views.receive()
        is_listing = proxy.hold(Op.GET_CHILDREN)
        nursery.start_soon(bounce_during_the_listing)
        await register(zk, 2)
        view = await views.receive()
        assert (view.added, view.bounced) == ({2, 3}, {1})
        await register(zk, 4)
        await until_current(views, zk)
