"""The broker registry neither makes an empty replica the leader, nor loses data without a warning."""

from __future__ import annotations

import logging

import pytest
import trio

import coord
from coord import ACL, Client, Id, Perms
from coord.recipes.kafka.records import NO_LEADER, encode_broker
from coord.wire.records import Op
from recipes import (
    BrokerInfo,
    BrokerRegistry,
    Controller,
    NotLeader,
    PartitionState,
    Term,
    TopicPartition,
    Topics,
)
from tests.support.proxy import open_proxy
from tests.support.waiting import until
from tests.unit.recipes.kafka.kafka_cluster import (
    ORDERS,
    broker,
    controlled,
    end_session,
    until_led,
    until_view,
)


async def test_a_report_about_an_earlier_registration_is_refused(zk: Client) -> None:
    async with controlled(zk) as topics, broker(zk, 2) as leader:
        await topics.create("orders", {0: [1, 2]})
        await until_led(topics, 2)

        async def report(epochs: dict[int, int]) -> tuple[int, ...]:
            state = await topics.change_isr(ORDERS, leader=2, leader_epoch=0, add=[1], broker_epochs=epochs)
            return state.isr

        async with broker(zk, 1) as earlier:
            pass
        async with broker(zk, 1) as follower:
            assert await report({1: earlier.epoch}) == (2,)
            with pytest.raises(ValueError, match=r"broker_epochs .* has none for \[1\]"):
                await report({})
            with pytest.raises(NotLeader, match="broker 2 has restarted"):
                await report({1: follower.epoch, 2: leader.epoch - 1})
            assert await report({1: follower.epoch, 2: leader.epoch}) == (2, 1)


@pytest.mark.slow
async def test_a_follower_that_restarts_while_the_report_is_in_flight_is_refused(
    hosts: str, zk: Client
) -> None:
    async def report(epoch: int) -> None:
        await Topics(client).change_isr(ORDERS, leader=2, leader_epoch=0, add=[1], broker_epochs={1: epoch})

    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as client, broker(zk, 2):
        async with controlled(zk) as topics:
            await topics.create("orders", {0: [1, 2]})
            await until_led(topics, 2)
        async with trio.open_nursery() as nursery:
            async with broker(zk, 1) as follower:
                held = proxy.hold(Op.MULTI)
                nursery.start_soon(report, follower.epoch)
                await held.wait()
            async with broker(zk, 1):
                proxy.let_pass()
                await until(lambda: not nursery.child_tasks)
        assert await topics.state(ORDERS) == PartitionState(2, 0, 1, (2,))


async def test_registering_needs_no_permission_to_write_to_the_parent(
    zk: Client, caplog: pytest.LogCaptureFixture
) -> None:
    acl = [ACL(Perms.READ | Perms.CREATE | Perms.DELETE, Id("world", "anyone"))]
    await zk.create("/brokers/ids", acl=acl, make_parents=True)
    async with broker(zk, 1):
        assert list(await BrokerRegistry(zk).brokers()) == [1]
    assert "broker 1 may not write to /brokers/ids" in caplog.text


async def test_registering_preserves_the_data_of_the_parent(zk: Client) -> None:
    await zk.create("/brokers/ids", b"a note", make_parents=True)
    async with broker(zk, 1):
        assert (await zk.get("/brokers/ids"))[0] == b"a note"


async def test_settle_requires_caught_up(zk: Client) -> None:
    async def control(term: Term) -> None:
        await Topics(zk).create("orders", {0: [1]})
        with pytest.raises(TypeError, match=r"pass caught_up=\(\) if .* or caught_up=live if"):
            await Topics(zk).settle(term, {1})
        assert await Topics(zk).state(ORDERS) is None
        assert (await Topics(zk).settle(term, {1}, caught_up=()))[ORDERS].leader == 1

    await BrokerRegistry(zk).run_controller(1, control)


async def test_caught_up_causes_no_unclean_election(zk: Client) -> None:
    async def control(term: Term) -> None:
        await Topics(zk).create("orders", {0: [1, 2]})
        await Topics(zk).settle(term, {1}, caught_up={1})
        assert (await Topics(zk).settle(term, {2}, caught_up={2}))[ORDERS].leader == NO_LEADER

    await BrokerRegistry(zk).run_controller(1, control)


async def test_a_term_for_another_chroot_is_refused(zk: Client) -> None:
    async def control(term: Term) -> None:
        with trio.fail_after(10), pytest.raises(ValueError, match=r"chroot '/'.* for '/other'"):
            await Controller(zk).run(term)
        with pytest.raises(ValueError, match=r"chroot '/'.* for '/other'"):
            await Topics(zk).settle(term, {1}, caught_up=())
        assert await Topics(zk, "/other/").settle(term, {1}, caught_up=()) == {}

    await BrokerRegistry(zk, "/other").run_controller(1, control)
    assert await zk.exists("/brokers") is None


@pytest.mark.slow
async def test_brokers_without_data_lead_whenever_one_is_registered(
    zk: Client, caplog: pytest.LogCaptureFixture
) -> None:
    single = TopicPartition("single", 0)
    async with controlled(zk, assume_in_sync=True) as topics:
        async with broker(zk, 1):
            await topics.create("orders", {0: [1, 2]})
            await topics.create("single", {0: [1]})
            await until_led(topics, 1, single)
        await until_led(topics, NO_LEADER)
        async with broker(zk, 2):
            assert (await until_led(topics, 2)).isr == (2,)
            await topics.reassign({single: [2]})
            view = await until_view(topics, lambda view: view.topics["single"].replicas == {0: (2,)})
            assert view.states[single].leader == 2
    assert "unclean" not in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize("replicas", [(1, 2), (2,)])
async def test_a_cancelled_move_ends_while_an_original_broker_is_down(
    zk: Client, replicas: tuple[int, ...]
) -> None:
    async with controlled(zk) as topics, broker(zk, 1), broker(zk, 3):
        async with broker(zk, 2):
            await topics.create("orders", {0: replicas})
            await until_led(topics, replicas[0])
        before = (await until_view(topics, lambda view: view.states[ORDERS].leader_epoch)).states
        await topics.reassign({ORDERS: [*replicas[:-1], 3]})
        await until_view(topics, lambda view: view.topics["orders"].reassigning)
        await topics.cancel_reassignment()
        view = await until_view(topics, lambda view: not view.topics["orders"].reassigning)
        assert (view.topics["orders"].replicas, view.states) == ({0: replicas}, before)


async def test_a_crashed_broker_can_restart_with_its_endpoint(hosts: str, zk: Client) -> None:
    info = BrokerInfo(None, [("PLAINTEXT", "host1", 9092)])

    async def restart() -> None:
        async with BrokerRegistry(zk).register(info) as me:
            assert list(await BrokerRegistry(zk).brokers()) == [me.id]

    async with coord.connect(hosts, timeout=30) as crashed, trio.open_nursery() as nursery:
        data = encode_broker(info, timestamp_ms=0)
        await crashed.create("/brokers/ids/1", data, ephemeral=True, make_parents=True)
        nursery.start_soon(restart)
        await until(lambda: zk._connector.watches.kinds(f"{zk.chroot}/brokers/ids/1"))
        await end_session(hosts, crashed)


@pytest.mark.slow
async def test_the_controller_logs_its_decisions(zk: Client, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "recipes")
    async with controlled(zk, unclean=True) as topics:
        async with broker(zk, 1):
            await topics.create("orders", {0: [1, 2]})
            await until_led(topics, 1)
        await until_led(topics, NO_LEADER)
        async with broker(zk, 2):
            await until(lambda: "unclean" in caplog.text)
            warnings = [record.message for record in caplog.records if record.levelno == logging.WARNING]
    assert warnings == [
        "partitions are offline because no in-sync replica is registered: orders-0",
        "unclean election for orders-0: broker 2 leads, and loses any data that only the brokers [1] have",
    ]
    assert "the controller updated partitions: 1 with a new leader, 0 with only a new ISR" in caplog.messages


@pytest.mark.slow
async def test_a_restart_is_handled_once_although_the_replies_to_the_controller_are_lost(zk, hosts):
    topics = Topics(zk)
    async with (
        open_proxy(hosts) as proxy,
        coord.connect(proxy.hosts, timeout=30) as own,
        controlled(own, assume_in_sync=True),
        broker(zk, 2),
    ):
        async with broker(zk, 1):
            await topics.create("orders", {0: [1, 2]})
            before = await until_led(topics, 1)
            await trio.sleep(1)
            proxy.close()
        async with broker(zk, 1):
            for _ in range(2):  # the write that removes broker 1, and the one that elects it again
                proxy.swallow_reply(Op.MULTI, then_closed=True)
                proxy.reopen()
                await proxy.lost.wait()
            proxy.reopen()
            await trio.sleep(5)
            after = await topics.state(ORDERS)
    assert (after.leader, after.leader_epoch) == (1, before.leader_epoch + 2)
