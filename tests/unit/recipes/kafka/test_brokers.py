"""Registration of brokers, and the view of them, in Kafka's format.

Pitfall 51: cannot occur, since views are a context manager, which closes its watch.
"""

# ruff: noqa: PT012, SIM117 (the whole `async with` block is expected to raise)

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Callable

import pytest
import trio
import trio.testing

import coord
from coord import Client
from coord.recipes.base.release import new_attempt_id
from coord.recipes.kafka.records import encode_broker
from coord.wire.records import Op
from recipes import BrokerIdTaken, BrokerInfo, BrokerRegistry, BrokerView, Controller, EndpointTaken
from tests.support.proxy import open_proxy
from tests.support.waiting import time_limit, until
from tests.unit.recipes.faults import cancel_everywhere, open_world
from tests.unit.recipes.kafka.kafka_cluster import controlled, end_session

NONE: frozenset[int] = frozenset()
JUST_2 = frozenset({2})


def info(broker_id: int | None, port: int | None = None) -> BrokerInfo:
    return BrokerInfo(broker_id, [("PLAINTEXT", "127.0.0.1", port or 9000 + (broker_id or 0))])


def other_than(old: int) -> Callable[[int], bool]:
    return lambda epoch: epoch != old


async def next_view(views: AsyncIterator[BrokerView]) -> BrokerView:
    with time_limit("the next view of the brokers", 10):
        return await anext(views)


async def test_a_registration_has_kafkas_format(zk: Client) -> None:
    registry = BrokerRegistry(zk, chroot="/kafka")
    async with registry.register(info(7)) as me:
        data, stat = await zk.get("/kafka/brokers/ids/7")
        assert json.loads(data)["endpoints"] == ["PLAINTEXT://127.0.0.1:9007"]
        assert (me.id, me.epoch) == (7, stat.czxid)
        assert stat.ephemeral_owner == zk.session.id
        assert stat.version == 1  # created empty and filled in one transaction, as Kafka does
        brokers = await registry.brokers()
        assert brokers[7].info == info(7)
        assert brokers[7].epoch == me.epoch
        assert me.present.value
    assert not me.present.value
    assert await registry.brokers() == {}


async def test_generated_ids_are_above_the_reserved_ones(zk: Client) -> None:
    registry = BrokerRegistry(zk)
    async with registry.register(info(None, 9001)) as one, registry.register(info(None, 9002)) as two:
        assert (one.id, two.id) == (1001, 1002)
        assert set(await registry.brokers()) == {1001, 1002}


async def test_registrations_that_kafka_would_refuse_have_no_effect(zk: Client) -> None:
    plain = [("PLAINTEXT", "db1", 9092)]
    refused = [
        *((BrokerInfo(number, plain), "a broker id") for number in (-1, 2**31, "1", True)),
        *((BrokerInfo(None, [("A", "db1", port)]), "the port") for port in (0, 65536, "9092")),
        *(
            (BrokerInfo(None, [("A", host, 9092)]), "a host")
            for host in ("", "0.0.0.0", "a b", "a/b", "[::1]")
        ),
        *((BrokerInfo(None, [(name, "db1", 9092)]), "distinct names") for name in ("", "A,B", "A://")),
        (BrokerInfo(None, [("A", "db1", 1), ("a", "db1", 2)]), "distinct names"),
        (BrokerInfo(None, [("A", "db1", 9092, "TLS")]), "the protocol"),
        (BrokerInfo(None, plain, rack=3), "a rack"),
        (BrokerInfo(None, plain, features={"f": (2, 1)}), "the maximum version"),
        (BrokerInfo(None, plain, jmx_port=None), "jmx_port"),
    ]
    for invalid, reason in refused:
        with pytest.raises(ValueError, match=reason):
            async with BrokerRegistry(zk).register(invalid):
                pytest.fail("registered")
    with pytest.raises(ValueError, match="a broker id"):
        await BrokerRegistry(zk).run_controller(None, Controller(zk).run)
    with pytest.raises(TypeError, match=r"requires a function, got <.*Controller"):
        await BrokerRegistry(zk).run_controller(1, Controller(zk))
    assert set(await zk.children("/")) <= {"zookeeper"}
    listeners = [("internal", "fe80::1%eth0", 65535), ("SSL", "db_1.example-a", 1), ("B", "db1", 1, "SSL")]
    valid = BrokerInfo(0, iter(listeners), "a", {"f": (0, 1)}, 9999)
    async with BrokerRegistry(zk).register(valid):
        assert (await BrokerRegistry(zk).brokers())[0].info == valid


async def test_views_show_changed_endpoints(zk: Client) -> None:
    registry = BrokerRegistry(zk)
    async with registry.register(info(1)), registry.register(info(2)), registry.watch() as views:
        assert (await next_view(views)).changed == NONE
        for port in (7001, 7002):  # Kafka rewrites the znode when `advertised.listeners` changes
            await zk.set("/brokers/ids/2", encode_broker(info(2, port), timestamp_ms=0))
            view = await next_view(views)
            assert view.brokers[2].info == info(2, port)
            assert (view.changed, view.added, view.bounced) == (JUST_2, NONE, NONE)


async def test_two_brokers_cannot_have_the_same_endpoint(zk: Client) -> None:
    registry = BrokerRegistry(zk)
    async with registry.register(info(1, 9000)):
        with pytest.raises(EndpointTaken, match="broker 1"):
            async with registry.register(info(2, 9000), takeover_seconds=0.1):
                pytest.fail("registered")


@pytest.mark.parametrize("lost_replies", [(), (1,), (2,), (1, 2)], ids=str)
@pytest.mark.parametrize("port", [9001, 9002], ids=["same endpoint", "other endpoint"])
async def test_of_two_brokers_that_race_for_an_endpoint_the_first_gets_it(hosts, zk, port, lost_replies):
    registry = BrokerRegistry(zk)
    async with registry.register(info(3)):  # The first broker creates the parent and the cluster's ID.
        pass
    outcomes = {}

    async def run_broker(proxy, broker):
        async with coord.connect(proxy.hosts, timeout=30) as client:
            try:
                async with BrokerRegistry(client).register(broker, takeover_seconds=5):
                    outcomes[broker.id] = "registered"
                    await trio.sleep_forever()
            except EndpointTaken:
                outcomes[broker.id] = "refused"

    async with open_proxy(hosts) as first, open_proxy(hosts) as second, trio.open_nursery() as nursery:
        proxies = {1: first, 2: second}
        for broker in info(1, 9001), info(2, port):
            is_held = proxies[broker.id].hold(Op.MULTI)
            nursery.start_soon(run_broker, proxies[broker.id], broker)
            await until(is_held.is_set)
        for number, proxy in proxies.items():
            if number in lost_replies:
                proxy.swallow_reply(Op.MULTI, then_closed=True)
            proxy.let_pass()
            await until(lambda proxy=proxy, number=number: proxy.lost.is_set() or number in outcomes)
        for proxy in proxies.values():
            proxy.reopen()
        await until(lambda: len(outcomes) == 2)
        assert outcomes == {1: "registered", 2: "refused" if port == 9001 else "registered"}
        await zk.sync()
        assert (await registry.brokers()).keys() == ({1} if port == 9001 else {1, 2})
        nursery.cancel_scope.cancel()


async def test_the_later_of_two_brokers_withdraws_and_waits_for_the_endpoint(hosts, zk):
    registry = BrokerRegistry(zk)
    async with registry.register(info(3)):
        pass
    registered = trio.Event()

    async def run_later_broker(client):
        async with BrokerRegistry(client).register(info(2, 9000)):
            registered.set()

    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as client:
        async with trio.open_nursery() as nursery:
            is_held = proxy.hold(Op.MULTI)
            nursery.start_soon(run_later_broker, client)
            await until(is_held.is_set)
            async with registry.register(info(1, 9000)):
                proxy.let_pass()
                is_withdrawing = proxy.hold(Op.DELETE)
                await until(is_withdrawing.is_set)
                with zk.watch() as watch:
                    assert await zk.exists("/brokers/ids/2", watch=watch, linearizable=True)
                    proxy.let_pass()
                    await watch.wait()
                assert not registered.is_set()
            await until(registered.is_set)


async def test_a_lone_restart_reads_the_brokers_once(hosts, zk):
    async with BrokerRegistry(zk).register(info(1)), open_proxy(hosts) as proxy:
        async with coord.connect(proxy.hosts, timeout=30) as client, BrokerRegistry(client).register(info(2)):
            assert proxy.requests.count(Op.GET_CHILDREN) + proxy.requests.count(Op.GET_CHILDREN2) == 1


@pytest.mark.parametrize("same_client", [False, True])
async def test_the_id_of_another_live_broker_is_refused(hosts: str, zk: Client, same_client: bool) -> None:
    async with (
        coord.connect(hosts, timeout=30) as other,
        BrokerRegistry(zk if same_client else other).register(info(1)) as theirs,
    ):
        with pytest.raises(BrokerIdTaken):
            async with BrokerRegistry(zk).register(info(1), takeover_seconds=0.1):
                pytest.fail("registered")
        with trio.move_on_after(0.1):
            async with BrokerRegistry(zk).register(info(1)):
                pytest.fail("registered")
        # Neither attempt has changed the other broker's znode.
        assert (await BrokerRegistry(zk).brokers())[1].epoch == theirs.epoch == theirs.epochs.value


async def test_a_registration_that_an_earlier_process_has_left_in_our_session_is_replaced(zk: Client) -> None:
    with new_attempt_id() as mark:
        pass
    data = encode_broker(info(1), timestamp_ms=0, attempt_id=mark)
    await zk.create("/brokers/ids/1", data, ephemeral=True, make_parents=True)
    old = (await BrokerRegistry(zk).brokers())[1].epoch
    with time_limit("the broker is registered", 10):
        async with BrokerRegistry(zk).register(info(1)) as me:
            assert me.epoch > old


async def test_kafka_6584_the_id_of_a_dead_broker_is_waited_for(hosts: str, zk: Client) -> None:
    async with open_proxy(hosts) as proxy, trio.open_nursery() as nursery:
        registered = trio.Event()

        async def die() -> None:
            async with coord.connect(proxy.hosts, timeout=1.0) as doomed:
                async with BrokerRegistry(doomed).register(info(1)):
                    registered.set()
                    await trio.sleep_forever()

        nursery.start_soon(die)
        await registered.wait()
        proxy.close()
        async with BrokerRegistry(zk).register(info(1)) as me:
            assert (await BrokerRegistry(zk).brokers())[1].epoch == me.epoch
        nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_after_an_interruption_it_reads_again_before_it_gives_up(
    autojump_clock: trio.testing.MockClock,
) -> None:
    async with open_world(2) as world:
        one, two = world.members
        registered = trio.Event()

        async def take_over() -> None:
            async with BrokerRegistry(two.zk).register(info(1), takeover_seconds=5):
                registered.set()

        async with BrokerRegistry(one.zk).register(info(1)):
            two.start(take_over)
            await world.settle()
            two.proxy.close()
            await two.zk.session.state.wait_value(coord.SessionState.SUSPENDED)
        await trio.sleep(6)
        two.proxy.reopen()
        with time_limit("the broker is registered", 3):
            await registered.wait()


async def test_after_a_lost_reply_the_registration_is_recognised(hosts: str) -> None:
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as zk:
        await zk.ensure_path("/brokers/ids")
        proxy.swallow_reply(Op.MULTI)
        async with BrokerRegistry(zk).register(info(1)) as me:
            assert proxy.lost.is_set()
            _, stat = await zk.get("/brokers/ids/1")
            assert (stat.czxid, stat.ephemeral_owner) == (me.epoch, zk.session.id)


async def test_kafka_14845_after_a_lost_reply_and_session_it_registers_again(hosts: str, zk: Client) -> None:
    """Nothing shows whether the registration was created, or by which session. That must not be fatal."""
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as broker:
        await broker.ensure_path("/brokers/ids")
        proxy.swallow_reply(Op.MULTI, then_closed=True)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(be_registered, zk, broker)
            await proxy.lost.wait()
            first = (await BrokerRegistry(zk).brokers())[1].epoch
            await end_session(hosts, broker)
            proxy.reopen()
        assert await BrokerRegistry(zk).brokers() == {}
        assert first < broker.session.last_zxid


async def be_registered(zk: Client, broker: Client) -> None:
    async with BrokerRegistry(broker).register(info(1)) as me:
        _, stat = await zk.get("/brokers/ids/1")
        assert (stat.czxid, stat.ephemeral_owner) == (me.epoch, broker.session.id)


async def test_kafka_7165_a_registration_of_our_earlier_session_is_replaced(hosts: str, zk: Client) -> None:
    """A server that lags behind may still show the registration of our expired session. It is about to be
    deleted, so it must not count as the new one."""
    async with coord.connect(hosts, timeout=30) as earlier, BrokerRegistry(zk).register(info(1)) as me:
        me.sessions.add(earlier.session.id)
        first = me.epoch
        old = earlier.transaction()
        old.delete("/brokers/ids/1")
        old.create("/brokers/ids/1", b"{}", ephemeral=True)
        await old.commit()
        with time_limit("the broker has a new epoch", 10):
            second = await me.epochs.wait_value(other_than(first))
        _, stat = await zk.get("/brokers/ids/1")
        assert (stat.czxid, stat.ephemeral_owner) == (second, zk.session.id)


async def test_pitfall_5_a_registration_of_another_session_is_not_ours(hosts: str, zk: Client) -> None:
    """After the lost reply, another session is registered under our id."""
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as broker:
        await zk.ensure_path("/brokers/ids")
        proxy.swallow_reply(Op.MULTI, then_closed=True)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(be_refused, broker)
            await proxy.lost.wait()
            async with zk.transaction() as usurp:
                usurp.delete("/brokers/ids/1")
                usurp.create("/brokers/ids/1", b"{}", ephemeral=True)
            proxy.reopen()
    assert await zk.exists("/brokers/ids/1") is not None


async def be_refused(broker: Client) -> None:
    with pytest.raises(BrokerIdTaken):
        async with BrokerRegistry(broker).register(info(1), takeover_seconds=0.1):
            pytest.fail("registered")


async def test_a_lost_reply_to_the_delete_leaves_nothing(hosts: str, zk: Client) -> None:
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as broker:
        async with BrokerRegistry(broker).register(info(1)):
            proxy.swallow_reply(Op.DELETE)
        assert proxy.lost.is_set()
        await broker.janitor.idle()
        assert await BrokerRegistry(zk).brokers() == {}


@pytest.mark.slow
async def test_cancelled_at_any_step_it_leaves_no_registration(
    autojump_clock: trio.testing.MockClock,
) -> None:
    async with open_world(1) as world:
        zk = world.zk

        async def attempt() -> None:
            async with BrokerRegistry(zk).register(info(1)) as me:
                await BrokerRegistry(zk).leave(me)

        async def nothing_stays() -> None:
            await zk.janitor.idle()
            await zk.sync()
            assert await BrokerRegistry(zk).brokers() == {}
            assert await zk.children("/admin/controlled_shutdown") == []

        await zk.ensure_path("/admin/controlled_shutdown")
        async with controlled(world.members[0].zk):
            assert await cancel_everywhere(attempt, nothing_stays) > 30


async def test_pitfall_46_it_registers_again_after_the_session_has_expired(hosts: str, zk: Client) -> None:
    async with coord.connect(hosts, timeout=30) as broker, BrokerRegistry(broker).register(info(1)) as me:
        first = me.epoch
        await end_session(hosts, broker)
        second = await me.epochs.wait_value(other_than(first))
        assert second > first
        assert (await BrokerRegistry(zk).brokers())[1].epoch == second
        # The same after somebody has deleted it.
        await zk.delete("/brokers/ids/1")
        third = await me.epochs.wait_value(other_than(second))
        assert third > second
        assert me.sessions >= {broker.session.id}
    assert await BrokerRegistry(zk).brokers() == {}


@pytest.mark.parametrize("failure", [ValueError("mine"), ExceptionGroup("mine", [ValueError("inner")])])
async def test_exceptions_of_the_block_are_raised_as_they_are(zk: Client, failure: Exception) -> None:
    registry = BrokerRegistry(zk)
    with pytest.raises(type(failure)) as caught:
        async with registry.register(info(1)):
            raise failure
    assert caught.value is failure
    with trio.CancelScope() as scope:
        async with registry.register(info(1)):
            scope.cancel()
            await trio.sleep_forever()
    assert scope.cancelled_caught
    assert await registry.brokers() == {}


async def test_if_another_session_takes_the_id_the_block_ends(hosts: str, zk: Client) -> None:
    """The session expires, and another client registers first: the block raises that error bare."""
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as broker:
        with pytest.raises(BrokerIdTaken):
            async with BrokerRegistry(broker).register(info(1), takeover_seconds=0.1):
                proxy.close()
                await broker.session.state.wait_value(coord.SessionState.SUSPENDED)
                await end_session(hosts, broker)
                async with BrokerRegistry(zk).register(info(1)):
                    proxy.reopen()
                    await trio.sleep_forever()


async def test_views_show_added_removed_and_bounced_brokers(hosts: str, zk: Client) -> None:
    registry = BrokerRegistry(zk)
    async with registry.watch() as views:
        view = await next_view(views)
        assert view == BrokerView({})
        async with coord.connect(hosts, timeout=30) as two:
            async with BrokerRegistry(two).register(info(2)) as me:
                view = await next_view(views)
                assert (view.ids, view.added, view.removed) == (JUST_2, JUST_2, NONE)
                old = me.epoch
                await end_session(hosts, two)
                await me.epochs.wait_value(other_than(old))
                bounced = False
                while not bounced:  # gone and back, in one view or in two: it cannot be missed
                    view = await next_view(views)
                    bounced = bool(view.bounced) or view.added == {2}
                assert view.brokers[2].epoch == me.epoch
        view = await next_view(views)
        assert (view.ids, view.removed) == (NONE, JUST_2)


async def test_a_restart_between_two_reads_is_noticed_by_the_epoch(zk: Client) -> None:
    registry = BrokerRegistry(zk)
    async with registry.watch() as views:
        async with registry.register(info(1)):
            await next_view(views)
        async with registry.register(info(1)):
            view = await next_view(views)
            assert (view.added, view.removed, view.bounced) == (NONE, NONE, frozenset({1}))


async def test_an_unreadable_registration_still_counts_as_a_broker(zk: Client) -> None:
    registry = BrokerRegistry(zk)
    await zk.create("/brokers/ids/5", b"garbage", ephemeral=True, make_parents=True)
    await zk.create("/brokers/ids/not-a-number", b"", ephemeral=True)
    brokers = await registry.brokers()
    assert set(brokers) == {5}
    assert brokers[5].info is None
    async with registry.register(info(1)):  # and does not prevent others from registering
        pass


async def test_views_continue_in_the_next_session(hosts: str, zk: Client) -> None:
    async with coord.connect(hosts, timeout=30) as watcher, BrokerRegistry(watcher).watch() as views:
        assert await next_view(views) == BrokerView({})
        await end_session(hosts, watcher)
        async with BrokerRegistry(zk).register(info(3)):
            assert (await next_view(views)).added == {3}


async def test_register_explains_that_it_needs_a_broker_info(zk):
    with pytest.raises(TypeError, match="must be a BrokerInfo, got 7"):
        await BrokerRegistry(zk).register(7).__aenter__()
