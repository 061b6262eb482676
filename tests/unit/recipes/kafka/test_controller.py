"""The Kafka controller: how it reacts to brokers, topics and requests, and what it leaves unchanged."""

from __future__ import annotations

import json

import pytest
import trio
import trio.testing

import coord
from coord import ACL, Client, Id, Perms
from coord.internal.tasks import background_task
from coord.recipes import (
    BrokerRegistry,
    Controller,
    PartitionState,
    Term,
    TopicPartition,
    TopicRecord,
    Topics,
    assign,
)
from coord.recipes.kafka import batches
from coord.recipes.kafka.controller import WATCHED_PARENTS
from coord.recipes.kafka.records import NO_LEADER, encode_reassignment
from coord.wire.records import Op
from tests.support.proxy import Proxy, open_proxy
from tests.support.waiting import time_limit, until
from tests.unit.recipes.faults import open_world
from tests.unit.recipes.kafka import kafka_cluster
from tests.unit.recipes.kafka.kafka_cluster import (
    ORDERS,
    SECONDS,
    broker,
    controlled,
    end_session,
    until_gone,
    until_led,
    until_there,
    until_view,
    written,
)

STATE = "/brokers/topics/orders/partitions/0/state"


# -- brokers and topics -----------------------------------------------------------------------------------


@pytest.mark.slow
async def test_new_topics_and_partitions_get_leaders(zk: Client) -> None:
    async with controlled(zk) as topics, broker(zk, 1), broker(zk, 2):
        await topics.create("orders", {0: [1, 2]})
        assert await until_led(topics, 1) == PartitionState(1, 0, 1, (1, 2))
        await topics.add_partitions("orders", {1: [2, 1]})
        assert await until_led(topics, 2, TopicPartition("orders", 1)) == PartitionState(2, 0, 1, (2, 1))
        # Created as Kafka's own tools do it.
        await zk.create("/brokers/topics/old", b'{"version":1,"partitions":{"0":[2]}}')
        await until_led(topics, 2, TopicPartition("old", 0))


@pytest.mark.sampled
@pytest.mark.parametrize("missing", WATCHED_PARENTS)
async def test_missing_parents_are_created(zk: Client, missing: str) -> None:
    for path in WATCHED_PARENTS:
        await zk.ensure_path(path if path != missing else path.rpartition("/")[0] or "/")
    async with controlled(zk) as topics:
        await until_there(zk, missing)
        await zk.ensure_path("/brokers/topics")
        await topics.create("orders", {0: [1]})
        async with broker(zk, 1):
            await until_led(topics, 1)


@pytest.mark.slow
async def test_leaders_follow_the_brokers(zk: Client) -> None:
    async with controlled(zk, chroot="", assume_in_sync=True) as topics:
        await topics.create("orders", {0: [1, 2]})
        async with broker(zk, 2):
            assert await until_led(topics, 2) == PartitionState(2, 0, 1, (2,))
            async with broker(zk, 1):
                assert await until_led(topics, 1) == PartitionState(1, 1, 1, (2, 1))
            assert await until_led(topics, 2) == PartitionState(2, 2, 1, (2,))
        assert await until_led(topics, NO_LEADER) == PartitionState(NO_LEADER, 3, 1, (2,))
        async with broker(zk, 1):
            assert await until_led(topics, 1) == PartitionState(1, 4, 1, (1,))


async def test_a_replica_is_in_sync_when_its_leader_reports_it(zk: Client) -> None:
    async with controlled(zk) as topics, broker(zk, 2):
        await topics.create("orders", {0: [1, 2]})
        await until_led(topics, 2)
        async with broker(zk, 1):
            await topics.change_isr(ORDERS, leader=2, leader_epoch=0, add=[1])
            # The controller was notified, so the preferred leader can lead again.
            assert await until_led(topics, 1) == PartitionState(1, 1, 1, (2, 1))
        with time_limit("the notifications are deleted", SECONDS):
            async with zk.watch_children("/isr_change_notification") as states:
                async for names in states:
                    if not names:
                        break


async def test_an_unclean_election_loses_the_old_leaders_data(zk: Client) -> None:
    async with controlled(zk, unclean=True) as topics:
        await topics.create("orders", {0: [1, 2]})
        async with broker(zk, 1):
            assert (await until_led(topics, 1)).isr == (1,)
        async with broker(zk, 2):
            assert (await until_led(topics, 2)).isr == (2,)


async def test_pitfall_48_an_unnoticed_bounce_counts_as_a_failure_and_a_return(zk: Client) -> None:
    async with controlled(zk, assume_in_sync=True) as topics, broker(zk, 2), broker(zk, 1) as me:
        await topics.create("orders", {0: [1, 2]})
        before = await until_led(topics, 1)
        registration, _ = await zk.get("/brokers/ids/1")
        async with zk.transaction() as at_once:
            at_once.delete("/brokers/ids/1")
            at_once.create("/brokers/ids/1", registration, ephemeral=True)
        view = await until_view(
            topics, lambda view: view.states[ORDERS].leader_epoch > before.leader_epoch + 1
        )
        # Another broker has led in the meantime: a bounced broker is not the same as before.
        assert view.states[ORDERS] == PartitionState(1, before.leader_epoch + 2, 1, (2, 1))
        epoch = (await BrokerRegistry(zk).brokers())[1].epoch
        await until(lambda: me.epoch == epoch)  # the broker and the controller react independently


@pytest.mark.slow
async def test_a_new_controller_notices_a_restart_that_no_controller_saw(zk: Client) -> None:
    async with broker(zk, 2), broker(zk, 3):
        async with broker(zk, 1), controlled(zk, 1) as topics:
            await topics.create("orders", {0: [1, 2], 1: [2, 1], 2: [2, 3]})
            await topics.create("solo", {0: [1]})
            await until_view(topics, lambda view: len(view.states) == 4)
        async with broker(zk, 1), controlled(zk, 1, unclean=True):
            solo = TopicPartition("solo", 0)
            await until_view(topics, lambda view: view.states[solo].leader_epoch == 2)
            view = await until_view(
                topics, lambda view: view.states[TopicPartition("orders", 1)].leader_epoch
            )
    assert list(view.states.values()) == [
        PartitionState(2, 1, 2, (2,)),
        PartitionState(2, 1, 2, (2,)),
        PartitionState(2, 0, 1, (2, 3)),
        PartitionState(1, 2, 2, (1,)),
    ]


@pytest.mark.slow
async def test_unreadable_records_are_left_alone(zk: Client) -> None:
    garbage = {
        "/brokers/topics/broken": b"garbage",
        STATE: b"garbage",
        "/admin/controlled_shutdown/whatever": b"garbage",
        "/brokers/ids/7": b"garbage",
    }
    await Topics(zk).create("orders", {0: [1]})
    for path, data in garbage.items():
        await zk.create(path, data, make_parents=True)
    for request in ("/admin/reassign_partitions", "/admin/preferred_replica_election"):
        await zk.create(request, b"garbage")
    async with controlled(zk) as topics, broker(zk, 1):
        await topics.create("good", {0: [1]})
        await until_led(topics, 1, TopicPartition("good", 0))
        for request in ("/admin/reassign_partitions", "/admin/preferred_replica_election"):
            await until_gone(zk, request)
    for path, data in garbage.items():
        assert (await zk.get(path))[0] == data


# -- deleting -----------------------------------------------------------------------------------------------


@pytest.mark.slow
async def test_a_deleted_topic_leaves_nothing(zk: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(batches, "WRITE_BATCH", 4)
    async with controlled(zk) as topics, broker(zk, 1):
        await topics.create("orders", {number: [1] for number in range(9)})
        await topics.create("other", {0: [1]})
        await zk.create("/config/topics/orders", b'{"version":1,"config":{}}', make_parents=True)
        await zk.create("/config/topics/other", b'{"version":1,"config":{}}')
        await until_view(topics, lambda view: not view.leaderless)
        await topics.delete("orders")
        await until_gone(zk, "/admin/delete_topics/orders")
        assert await zk.children("/brokers/topics") == ["other"]
        assert await zk.children("/config/topics") == ["other"]
        assert await topics.state(TopicPartition("other", 0)) is not None
        await topics.create("orders", {0: [1]})
        assert await until_led(topics, 1) == PartitionState(1, 0, 1, (1,))
        await zk.create("/admin/delete_topics/nothing")  # there is no such topic
        await until_gone(zk, "/admin/delete_topics/nothing")


@pytest.mark.slow
async def test_a_deletion_is_finished_by_the_next_controller(
    hosts: str, zk: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(batches, "WRITE_BATCH", 2)
    topics = Topics(zk)
    async with (
        open_proxy(hosts) as proxy,
        coord.connect(proxy.hosts, timeout=30) as first,
        broker(zk, 1),
        controlled(first, 1),
    ):
        await topics.create("orders", {number: [1] for number in range(5)})
        await until_view(topics, lambda view: view.topics and not view.leaderless)
        proxy.swallow_reply(Op.MULTI, then_closed=True)
        await topics.delete("orders")
        await proxy.lost.wait()
        # Half of the topic is deleted, and the controller is gone.
        assert await zk.exists("/brokers/topics/orders") is not None
        await end_session(hosts, first)
        async with controlled(zk, 2):
            await until_gone(zk, "/admin/delete_topics/orders")
            assert await zk.children("/brokers/topics") == []
        proxy.reopen()


@pytest.mark.slow
async def test_withdrawing_the_marker_stops_a_deletion_but_revives_no_partition(
    hosts: str, zk: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(batches, "WRITE_BATCH", 1)
    topics = Topics(zk)
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as client, broker(zk, 1):
        async with controlled(client):
            await topics.create("orders", {number: [1] for number in range(20)})
            keys = list((await until_view(topics, lambda view: len(view.states) == 20)).states)
            held = proxy.hold(Op.MULTI)
            await topics.delete("orders")
            await held.wait()
            while len(await topics.states(keys)) == 20:
                proxy.let_pass()
                await proxy.hold(Op.MULTI).wait()
            await zk.delete("/admin/delete_topics/orders")
            proxy.let_pass()
            await topics.create("other", {0: [1]})
            await until_led(topics, 1, TopicPartition("other", 0))
        await BrokerRegistry(zk).run_controller(1, lambda term: topics.settle(term, {1}, caught_up=()))
        assert len(await topics.states(keys)) == 19  # a new state would repeat the leader epoch 0
        async with controlled(zk):
            await topics.delete("orders")
            await until_gone(zk, "/brokers/topics/orders")


@pytest.mark.parametrize("may_write", [True, False])
async def test_a_deletion_increments_the_version_of_the_parent_if_it_may(zk: Client, may_write: bool) -> None:
    permissions = Perms.READ | Perms.CREATE | Perms.DELETE | (Perms.WRITE if may_write else Perms.READ)
    await zk.create("/brokers")
    await zk.create("/brokers/topics", b"a note", acl=[ACL(permissions, Id("world", "anyone"))])
    async with controlled(zk) as topics:
        await topics.create("orders", {0: [1]})
        await topics.delete("orders")
        await until_gone(zk, "/admin/delete_topics/orders")
    data, stat = await zk.get("/brokers/topics")
    assert (data, stat.version, stat.num_children) == (b"a note", int(may_write), 0)


# -- moving, electing ---------------------------------------------------------------------------------------


@pytest.mark.slow
async def test_replicas_move_without_losing_any_that_is_in_sync(zk: Client) -> None:
    async with controlled(zk) as topics, broker(zk, 1), broker(zk, 2), broker(zk, 3):
        await topics.create("orders", {0: [1, 2]})
        await until_led(topics, 1)
        topic_id = (await topics.records())["orders"][0].topic_id
        moves = {ORDERS: [3, 2], TopicPartition("missing", 0): [1], TopicPartition("x", 1): [2]}
        await zk.create("/admin/reassign_partitions", encode_reassignment(moves))
        view = await until_view(topics, lambda view: view.topics["orders"].reassigning)
        assert view.topics["orders"] == TopicRecord({0: (3, 2, 1)}, {0: (3,)}, {0: (1,)}, topic_id)
        assert view.states[ORDERS] == PartitionState(1, 0, 1, (1, 2))  # 1 leads until 3 has caught up
        await topics.change_isr(ORDERS, leader=1, leader_epoch=0, add=[3])
        await until_gone(zk, "/admin/reassign_partitions")
        view = await until_view(topics, lambda view: not view.topics["orders"].reassigning)
        assert view.topics["orders"] == TopicRecord({0: (3, 2)}, topic_id=topic_id)
        assert (view.states[ORDERS].leader, set(view.states[ORDERS].isr)) == (3, {2, 3})


@pytest.mark.slow
async def test_many_partitions_move_at_once_and_a_move_can_be_reversed(zk: Client) -> None:
    async with controlled(zk, assume_in_sync=True) as topics, broker(zk, 1), broker(zk, 2):
        await topics.create("orders", {0: [1], 1: [1], 2: [2]})
        await until_view(topics, lambda view: view.topics and not view.leaderless)
        moves = {TopicPartition("orders", n): [2, 1] for n in range(3)}
        moves[TopicPartition("orders", 1)] = [3]  # that broker is down, so it waits
        await zk.create("/admin/reassign_partitions", encode_reassignment(moves))
        view = await until_view(topics, lambda view: view.topics["orders"].reassigning == {1})
        assert view.topics["orders"].replicas == {0: (2, 1), 1: (3, 1), 2: (2, 1)}
        data, _ = await zk.get("/admin/reassign_partitions")
        with time_limit("the reassignment is updated", SECONDS):
            async with zk.watch_data("/admin/reassign_partitions") as states:
                async for node in states:  # only the remaining moves are left in it
                    if node is not None and len(json.loads(node.data)["partitions"]) == 1:
                        break
        await zk.set("/admin/reassign_partitions", data.replace(b"[3]", b"[1]"))
        await until_gone(zk, "/admin/reassign_partitions")
        found = (await topics.records())["orders"][0]
        assert (found.replicas, found.reassigning) == ({0: (2, 1), 1: (1,), 2: (2, 1)}, frozenset())


async def test_stuck_moves_block_no_others_and_can_be_replaced_and_cancelled(
    zk: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(batches, "WRITE_BATCH", 1)
    last = TopicPartition("orders", 2)
    async with controlled(zk) as topics, broker(zk, 1), broker(zk, 2), broker(zk, 3), broker(zk, 4):
        await topics.create("orders", {0: [1, 2], 1: [1, 2], 2: [1, 2]})
        await until_led(topics, 1, last)
        await topics.reassign({ORDERS: [1, 3], TopicPartition("orders", 1): [1, 3]})  # 3 never catches up
        await until_view(topics, lambda view: view.topics["orders"].reassigning == {0, 1})
        await topics.reassign({last: [2], ORDERS: [1, 4]})
        view = await until_view(topics, lambda view: view.topics["orders"].replicas[2] == (2,))
        assert view.topics["orders"].replicas[0] == (1, 4, 3, 2)
        assert await topics.cancel_reassignment() == [ORDERS, TopicPartition("orders", 1)]
        await until_gone(zk, "/admin/reassign_partitions")
        record = (await topics.view()).topics["orders"]
    assert (record.replicas, record.reassigning) == ({0: (1, 2), 1: (1, 2), 2: (2,)}, frozenset())


@pytest.mark.slow
async def test_a_move_that_makes_the_topic_too_large_is_dropped(
    autojump_clock: trio.testing.MockClock, caplog: pytest.LogCaptureFixture
) -> None:
    async with open_world(1) as world, controlled(world.members[0].zk) as topics:
        await topics.create("orders", {0: [1]})
        request = encode_reassignment({ORDERS: range(10**9, 10**9 + 60_000)})
        await world.zk.create("/admin/reassign_partitions", request, make_parents=True)
        await until_gone(world.zk, "/admin/reassign_partitions")
        assert await topics.assignments() == {ORDERS: (1,)}
    assert "dropping the reassignment of the topic orders" in caplog.text


async def test_preferred_leaders_are_elected_on_request(zk: Client) -> None:
    other = TopicPartition("orders", 1)
    async with controlled(zk, rebalance=False, assume_in_sync=True) as topics, broker(zk, 2):
        await topics.create("orders", {0: [1, 2], 1: [1, 2]})
        await until_view(topics, lambda view: view.topics and not view.leaderless)
        async with broker(zk, 1):
            await until_view(topics, lambda view: len(view.states[ORDERS].isr) == 2)
            assert [
                state.leader for state, _ in (await topics.states([ORDERS, other])).values() if state
            ] == [2, 2]
            await topics.elect_preferred([ORDERS])
            await until_led(topics, 1)
            await until_gone(zk, "/admin/preferred_replica_election")
            assert (await topics.state(other)) == PartitionState(2, 1, 1, (2, 1))
            await topics.elect_preferred()
            await until_led(topics, 1, other)


# -- controlled shutdown ------------------------------------------------------------------------------------


@pytest.mark.slow
async def test_when_a_broker_leaves_its_partitions_keep_a_leader(zk: Client) -> None:
    async with controlled(zk, assume_in_sync=True) as topics, broker(zk, 2):
        async with broker(zk, 1) as me:
            await topics.create("orders", {0: [1, 2]})
            await topics.create("alone", {0: [1]})  # a topic without other replicas does not count
            await until_view(topics, lambda view: len(view.states) == 2)
            with time_limit("the broker has left", 10):
                await BrokerRegistry(zk).leave(me)
            state, stat = await zk.get(STATE)
            assert json.loads(state)["leader"] == 2
            assert json.loads(state)["isr"] == [2]
            assert stat.version == 1  # a single write: there was always a leader
        await topics.create("later", {0: [1, 2]})
        await until_led(topics, 2, TopicPartition("later", 0))
        assert (await zk.get(STATE))[1].version == 1  # its end has changed nothing further
        assert await zk.children("/admin/controlled_shutdown") == []
        async with broker(zk, 1):
            await until_led(topics, 1)  # and it can come back


@pytest.mark.slow
async def test_the_controller_itself_can_leave(hosts: str, zk: Client) -> None:
    topics = Topics(zk)
    async with broker(zk, 2):
        async with (
            coord.connect(hosts, timeout=30) as other,
            broker(other, 1) as me,
            controlled(other, 1, assume_in_sync=True),
        ):
            await topics.create("orders", {0: [1, 2]})
            await until_led(topics, 1)
            await BrokerRegistry(other).leave(me)
        async with controlled(zk, 2, assume_in_sync=True):
            await topics.create("later", {0: [1, 2]})
            await until_led(topics, 2, TopicPartition("later", 0))
        assert await topics.state(ORDERS) == PartitionState(2, 1, 1, (2,))


@pytest.mark.slow
async def test_the_only_replica_in_sync_has_to_wait_and_can_withdraw(zk: Client) -> None:
    async with controlled(zk) as topics, broker(zk, 1) as me:
        await topics.create("orders", {0: [1, 2]})
        await until_led(topics, 1)
        async with broker(zk, 2), trio.open_nursery() as nursery:
            nursery.start_soon(BrokerRegistry(zk).leave, me)
            for later in ("other", "third"):  # by then, the controller has processed the request
                await topics.create(later, {0: [1, 2]})
                await until_led(topics, 2, TopicPartition(later, 0))
            assert await written(zk, f"/admin/controlled_shutdown/1-{me.epoch}") == {
                "version": 1,
                "brokerid": 1,
                "broker_epoch": me.epoch,
            }
            nursery.cancel_scope.cancel()
        await until_gone(zk, f"/admin/controlled_shutdown/1-{me.epoch}")
        await topics.create("again", {0: [1, 2]})
        await until_led(topics, 1, TopicPartition("again", 0))
        async with broker(zk, 2), trio.open_nursery() as nursery:
            nursery.start_soon(BrokerRegistry(zk).leave, me)
            await topics.change_isr(ORDERS, leader=1, leader_epoch=0, add=[2])
            await until_led(topics, 2)
            await topics.change_isr(TopicPartition("again", 0), leader=1, leader_epoch=0, add=[2])
            # Now it is granted, and the nursery ends.


@pytest.mark.slow
async def test_leave_says_what_it_waits_for(
    autojump_clock: trio.testing.MockClock, caplog: pytest.LogCaptureFixture
) -> None:
    async with open_world(0) as world, broker(zk := world.zk, 1) as me:
        with pytest.raises(trio.TooSlowError, match="within 1 s: there is no controller"):
            await BrokerRegistry(zk).leave(me, timeout=1)
        async with controlled(zk) as topics:
            await topics.create("alone", {0: [1]})
            await topics.create("orders", {0: [1, 2]})
            await until_led(topics, 1)
            with pytest.raises(trio.TooSlowError, match=r"no other replica is in sync for orders-0\Z"):
                await BrokerRegistry(zk).leave(me, timeout=10)
            await until_gone(zk, f"/admin/controlled_shutdown/1-{me.epoch}")
    assert [line for line in caplog.messages if "still waiting" in line] == [
        "still waiting for the controlled shutdown of broker 1: no other replica is in sync for orders-0"
    ]


@pytest.mark.slow
async def test_a_request_of_an_earlier_registration_is_refused(zk: Client) -> None:
    async with controlled(zk, assume_in_sync=True) as topics, broker(zk, 2), broker(zk, 1) as me:
        await topics.create("orders", {0: [1, 2]})
        await until_led(topics, 1)
        for epoch in (me.epoch - 1, me.epoch + 1):
            path = f"/admin/controlled_shutdown/1-{epoch}"
            stale = f'{{"version":1,"brokerid":1,"broker_epoch":{epoch}}}'.encode()
            await zk.create(path, stale)
            await until_gone(zk, path)
        assert await topics.state(ORDERS) == PartitionState(1, 0, 1, (1, 2))


@pytest.mark.slow
async def test_a_broker_that_loses_its_session_while_leaving_repeats_the_request(
    hosts: str, zk: Client
) -> None:
    topics = Topics(zk)
    async with coord.connect(hosts, timeout=30) as other, broker(zk, 2), broker(other, 1) as me:
        await topics.create("orders", {0: [1, 2]})
        async with trio.open_nursery() as nursery:
            nursery.start_soon(BrokerRegistry(other).leave, me)
            await until_there(zk, f"/admin/controlled_shutdown/1-{me.epoch}")
            first = me.epoch
            await end_session(hosts, other)
            await me.epochs.wait_value(lambda epoch: epoch != first)
            async with controlled(zk, assume_in_sync=True):
                await until_led(topics, 2)
                await until(lambda: not nursery.child_tasks)
        assert await zk.children("/admin/controlled_shutdown") == [f"1-{me.epoch}"]


# -- lost replies -------------------------------------------------------------------------------------------


class Forgetful:
    """A controller that never gets the reply to a write. With `sessions`, the first write in each term also
    costs its session, so that another term has to continue."""

    def __init__(self, hosts: str, proxy: Proxy, zk: Client, *, sessions: bool) -> None:
        self._hosts = hosts
        self._proxy = proxy
        self._zk = zk
        self._sessions = sessions
        self.lost = 0

    async def run(self) -> None:
        await BrokerRegistry(self._zk).run_controller(99, self._control)

    async def _control(self, term: Term) -> None:
        self._proxy.swallow_reply(Op.MULTI, then_closed=self._sessions)
        async with background_task(self._lose):
            await Controller(self._zk, assume_in_sync=True).run(term)

    async def _lose(self) -> None:
        while True:
            await self._proxy.lost.wait()
            self.lost += 1
            if self._sessions:
                await end_session(self._hosts, self._zk)
                self._proxy.reopen()
                await trio.sleep_forever()
            self._proxy.swallow_reply(Op.MULTI)


@pytest.mark.slow
@pytest.mark.parametrize("sessions", [False, True], ids=["session_kept", "session_lost"])
async def test_no_reply_to_a_write_is_needed(
    hosts: str, zk: Client, sessions: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(batches, "WRITE_BATCH", 2)
    monkeypatch.setattr(kafka_cluster, "SECONDS", 60)  # the client pauses up to 2 s after each lost reply
    topics = Topics(zk)
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as client:
        controller = Forgetful(hosts, proxy, client, sessions=sessions)
        async with trio.open_nursery() as nursery, broker(zk, 1) as me, broker(zk, 2), broker(zk, 3):
            nursery.start_soon(controller.run)
            await topics.create("orders", assign([1, 2], partitions=3, replication=2))
            await topics.create("doomed", assign([1, 2], partitions=3, replication=2))
            await until_view(topics, lambda view: len(view.states) == 6)
            await topics.delete("doomed")
            await topics.reassign({ORDERS: [3, 1]})
            await topics.elect_preferred()
            await until_gone(zk, "/admin/delete_topics/doomed")
            await until_gone(zk, "/admin/reassign_partitions")
            await until_gone(zk, "/admin/preferred_replica_election")
            with time_limit("the broker has left", kafka_cluster.SECONDS):
                await BrokerRegistry(zk).leave(me)
            nursery.cancel_scope.cancel()
        assert controller.lost > 10
    found = await topics.records()
    assert list(found) == ["orders"]
    assert found["orders"][0].replicas == {0: (3, 1), 1: (2, 1), 2: (1, 2)}
    assert found["orders"][0].reassigning == frozenset()
    states = await topics.states(await topics.assignments())
    assert [state.leader for state, _ in states.values() if state] == [3, 2, 2]
