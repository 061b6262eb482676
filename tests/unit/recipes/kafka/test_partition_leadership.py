"""`BrokerRegistry.run_leader`. Most tests write the partition states in place of a controller."""

from __future__ import annotations

import logging
import sys
from contextlib import asynccontextmanager

import pytest
import trio

import coord
from coord.recipes.kafka.records import state_path, topic_path
from coord.wire.records import Op
from recipes import BrokerRegistry, LeadershipLost, NotLeader, Queue, TopicPartition, Topics
from tests.support.ensemble.lag import lagging
from tests.support.waiting import until
from tests.unit.recipes.kafka.kafka_cluster import ORDERS, broker, controlled, until_gone, until_led
from tests.unit.recipes.kafka.partition_leader import (
    Leader,
    behind_proxy,
    elect,
    keep_running,
    leading,
    on_a_follower,
)


async def return_at_once(grant):
    await trio.lowlevel.checkpoint()


async def recreate(topics, replicas):
    await topics.delete("orders")
    await until_gone(topics.zk, "/admin/delete_topics/orders")
    await topics.create("orders", {0: replicas})
    assert (await until_led(topics, replicas[0])).leader_epoch == 0


async def write(grant, path="/written"):
    async with grant.transaction() as transaction:
        transaction.create(path)
    return transaction.results


# -- epochs ---------------------------------------------------------------------------------------------


async def test_the_function_restarts_with_each_epoch_and_stops_when_the_leader_moves(zk, caplog):
    async with leading(zk) as leader:
        await elect(zk, 1, 0)
        first = await leader.grant(1)
        topic_id = (await Topics(zk).view()).topics["orders"].topic_id
        assert (first.leader_epoch, first.initial_isr, first.topic_id) == (0, (1, 2), topic_id)
        await elect(zk, 1, 1, isr=(1,))
        second = await leader.grant(2)
        assert (first.lost, second.lost, second.leader_epoch, second.initial_isr) == (True, False, 1, (1,))
        assert second.token > first.token
        await elect(zk, 2, 2)
        assert await second.wait_lost()
        await until(lambda: not leader.running)
        with pytest.raises(LeadershipLost, match="orders-0 in epoch 1 lost: broker 2 leads in epoch 2"):
            second.ensure()
    assert [record for record in caplog.records if record.levelno >= logging.WARNING] == []


async def test_only_the_current_leader_enqueues_a_job(zk):
    async with leading(zk) as leader:
        await elect(zk, 1, 0)
        grant, queue = await leader.grant(1), Queue(zk, "/jobs")
        timely, late = grant.transaction(), grant.transaction()
        await queue.put_in(timely, b"timely")
        await queue.put_in(late, b"late")
        await timely.commit()
        await elect(zk, 2, 1)
        with pytest.raises(LeadershipLost):
            await late.commit()
        assert await queue.size() == 1


async def test_other_changes_do_not_restart_the_function(zk):
    async with leading(zk) as leader, broker(zk, 2):
        await elect(zk, 1, 0)
        grant = await leader.grant(1)
        await Topics(zk).change_isr(ORDERS, leader=1, leader_epoch=0, remove=[2])
        await elect(zk, 1, 0, partition=TopicPartition("orders", 1))
        await leader.grant(2)
        await grant.verify()
        assert len(leader.grants) == len(leader.running) == 2


async def test_the_next_epoch_waits_for_a_slow_function_and_other_partitions_do_not(zk):
    may_stop = trio.Event()

    async def stop_slowly(grant):
        with trio.CancelScope(shield=True):
            await may_stop.wait()

    async with leading(zk, work=stop_slowly) as leader:
        await elect(zk, 1, 0)
        first = await leader.grant(1)
        await elect(zk, 1, 1)
        await first.wait_lost()
        await elect(zk, 1, 2)
        await elect(zk, 1, 7, partition=TopicPartition("orders", 1))
        await leader.grant(2)
        may_stop.set()
        await leader.grant(3)
        assert [grant.leader_epoch for grant in leader.grants] == [0, 7, 2]


async def test_an_invalid_state_ends_the_grant_and_a_stray_znode_is_ignored(zk):
    async with leading(zk) as leader:
        await elect(zk, 1, 0)
        await zk.create("/brokers/topics/orders/partitions/x/state", make_parents=True)
        grant = await leader.grant(1)
        await zk.set(state_path(*ORDERS), b"not JSON")
        assert await grant.wait_lost()
        await elect(zk, 1, 1)
        assert (await leader.grant(2)).leader_epoch == 1


async def test_a_topic_that_is_recreated_during_an_outage_gets_a_new_grant_in_the_same_epoch(zk, hosts):
    async with behind_proxy(hosts) as (proxy, own), leading(own) as leader:
        await elect(zk, 1, 0)
        old = await leader.grant(1)
        proxy.close()
        await zk.delete_recursive(topic_path("orders"))
        await elect(zk, 1, 0)
        proxy.reopen()
        new = await leader.grant(2)
        assert (old.lost, new.leader_epoch) == (True, old.leader_epoch)
        assert new.token > old.token
        assert old.topic_id != new.topic_id == (await Topics(zk).view()).topics["orders"].topic_id


async def test_no_grant_has_the_state_of_one_topic_and_the_id_of_the_next(zk, hosts):
    async with behind_proxy(hosts) as (proxy, own), leading(own) as leader:
        await elect(zk, 1, 0, partition=TopicPartition("other", 0))
        await leader.grant(1)
        await elect(zk, 2, 4)
        await trio.sleep(1)
        held = proxy.hold(Op.MULTI_READ)  # the read of the state
        await elect(zk, 1, 5)
        await held.wait()
        await zk.delete_recursive(topic_path("orders"))
        await elect(zk, 1, 0)
        proxy.let_pass()
        grant = await leader.grant(2)
        assert (grant.leader_epoch, grant.topic_id) == (
            0,
            (await Topics(zk).view()).topics["orders"].topic_id,
        )


# -- registrations and sessions -------------------------------------------------------------------------


async def test_a_restarted_broker_waits_for_a_state_that_is_newer_than_its_registration(zk):
    async with broker(zk, 1):
        await elect(zk, 1, 0)
    async with leading(zk) as leader:
        await elect(zk, 1, 4, partition=TopicPartition("orders", 1))
        await leader.grant(1)
        await trio.sleep(1)
        assert ORDERS not in leader.running
        await elect(zk, 1, 1)
        assert (await leader.grant(2)).leader_epoch == 1


@pytest.mark.slow
async def test_a_broker_that_was_cut_off_stops_first_and_does_not_lead_from_its_old_view(zk, hosts, caplog):
    async with (
        behind_proxy(hosts) as (proxy, own),
        leading(own) as old,
        leading(zk, 2) as new,
        controlled(zk),
    ):
        await Topics(zk).create("orders", {0: [1, 2], 1: [1, 2]})
        await old.grant(2)
        first_epoch = old.registration.epoch
        proxy.close()
        await until(lambda: not old.running)
        assert (await zk.exists("/brokers/ids/1")).czxid == first_epoch
        assert not new.grants
        await new.grant(2)
        proxy.reopen()
        await until(lambda: old.registration.epoch > first_epoch)
        await trio.sleep(1)
        assert len(old.grants) == 2
    assert caplog.text.count("broker 1 has stopped leading its partitions (2)") == 1


@pytest.mark.slow
async def test_the_function_restarts_in_the_same_epoch_if_the_session_survives(zk, hosts):
    async with behind_proxy(hosts) as (proxy, own), leading(own) as leader:
        await elect(zk, 1, 0)
        await elect(zk, 1, 0, partition=TopicPartition("orders", 1))
        first = await leader.grant(2)
        proxy.close()
        await first.wait_lost()
        await elect(zk, 2, 1, partition=TopicPartition("orders", 1))
        proxy.reopen()
        await leader.grant(3)
        await trio.sleep(1)
        assert (len(leader.grants), list(leader.running)) == (3, [ORDERS])
        assert (leader.grants[2].leader_epoch, leader.grants[2].session_id) == (0, first.session_id)


async def test_the_grants_are_lost_when_the_registration_ends_before_the_call(zk):
    async with trio.open_nursery() as nursery:
        async with broker(zk, 1) as registration:
            leader = Leader(registration, keep_running)
            nursery.start_soon(BrokerRegistry(zk).run_leader, registration, leader.lead)
            await elect(zk, 1, 0)
            grant = await leader.grant(1)
        assert (grant.lost, leader.running) == (True, {})
        nursery.cancel_scope.cancel()


async def test_invalid_arguments_are_refused(zk, hosts):
    async with broker(zk, 1) as registration, coord.connect(hosts) as other:
        fn = Leader(registration, None).lead
        for registry, me in [
            (BrokerRegistry(other), registration),
            (BrokerRegistry(zk, "/other"), registration),
            (BrokerRegistry(zk), 1),
        ]:
            with pytest.raises(ValueError, match="requires a registration with this client and chroot"):
                await registry.run_leader(me, fn)
        with pytest.raises(TypeError, match="requires a function, got None"):
            await BrokerRegistry(zk).run_leader(registration, None)


# -- functions that end ---------------------------------------------------------------------------------


async def test_a_function_that_returns_keeps_its_grant_until_the_next_epoch(zk):
    async with leading(zk, work=return_at_once) as leader:
        await elect(zk, 1, 0)
        grant = await leader.grant(1)
        await Topics(zk).change_isr(ORDERS, leader=1, leader_epoch=0, remove=[2])
        await trio.sleep(1)
        await grant.verify()
        assert len(leader.grants) == 1
        await elect(zk, 1, 1)
        last = await leader.grant(2)
        assert grant.lost
    assert not await last.wait_lost()
    with pytest.raises(LeadershipLost, match="its block has ended"):
        await write(last)


@pytest.mark.parametrize(
    "error", [KeyError("a bug"), NotLeader("a wrong epoch"), LeadershipLost(path="/election")], ids=repr
)
async def test_an_error_stops_all_functions_and_is_raised_without_a_group(zk, error):
    async def fail_in_epoch_1(grant):
        if grant.leader_epoch == 1:
            raise error
        await trio.sleep_forever()

    async with broker(zk, 1) as registration:
        await elect(zk, 1, 0)
        await elect(zk, 1, 1, partition=TopicPartition("orders", 1))
        leader = Leader(registration, fail_in_epoch_1)
        with pytest.raises(type(error)) as raised:
            await BrokerRegistry(zk).run_leader(registration, leader.lead)
    assert raised.value is error
    assert not leader.running


@pytest.mark.sampled
@pytest.mark.parametrize("in_group", [False, True])
@pytest.mark.parametrize("how", ["Topics.change_isr", "change_isr", "transaction", "verify"])
async def test_a_function_that_finds_the_loss_itself_ends_only_its_grant(zk, how, in_group):
    async def find_loss(grant):
        await elect(zk, 2, 1)
        with trio.CancelScope(shield=True):
            if how == "change_isr":
                await grant.change_isr(remove=[2])
            if how == "Topics.change_isr":
                await Topics(zk).change_isr(ORDERS, leader=1, leader_epoch=0, remove=[2])
            await (write(grant) if how == "transaction" else grant.verify())
        pytest.fail("the loss was not reported")

    async def work(grant):
        if grant.leader_epoch == 0 and in_group:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(find_loss, grant)
        elif grant.leader_epoch == 0:
            await find_loss(grant)

    async with leading(zk, work=work) as leader:
        await elect(zk, 1, 0)
        await until(lambda: leader.grants and not leader.running)
        await elect(zk, 1, 2)
        assert (await leader.grant(2)).leader_epoch == 2


# -- transactions ---------------------------------------------------------------------------------------


@asynccontextmanager
async def delayed_write(proxy, grant):
    """Commit a transaction that reaches the server after the block. The list gets its outcome."""
    outcome = []

    async def commit():
        try:
            outcome.extend(await write(grant))
        except LeadershipLost as error:
            outcome.append(error)

    async with trio.open_nursery() as nursery:
        held = proxy.hold(Op.MULTI)
        nursery.start_soon(commit)
        await held.wait()
        yield outcome
        proxy.let_pass()


async def test_a_transaction_survives_a_change_of_the_isr_and_reports_its_own_errors(zk, hosts):
    async with behind_proxy(hosts) as (proxy, own), leading(own) as leader:
        await elect(zk, 1, 0)
        grant = await leader.grant(1)
        async with delayed_write(proxy, grant) as outcome:
            await elect(zk, 1, 0, isr=(1,))
        assert outcome == ["/written"]
        with pytest.raises(coord.NoNode):
            await write(grant, "/missing/child")
        assert not grant.lost


async def test_the_server_rejects_a_transaction_that_arrives_in_the_next_epoch(zk, hosts):
    async with behind_proxy(hosts) as (proxy, own), leading(own) as leader:
        await elect(zk, 1, 0)
        async with delayed_write(proxy, await leader.grant(1)) as outcome:
            await elect(zk, 2, 1)
        assert isinstance(outcome[0], LeadershipLost)
        assert await zk.exists("/written") is None


@pytest.mark.slow
async def test_the_server_rejects_a_transaction_that_arrives_after_the_topic_was_recreated(zk, hosts):
    async with behind_proxy(hosts) as (proxy, own), leading(own) as leader, controlled(zk) as topics:
        await topics.create("orders", {0: [1]})
        async with delayed_write(proxy, await leader.grant(1)) as outcome:
            await recreate(topics, [1])
        assert isinstance(outcome[0], LeadershipLost)
        assert await zk.exists("/written") is None
        assert await write(await leader.grant(2)) == ["/written"]


# -- changing the ISR -----------------------------------------------------------------------------------


@pytest.mark.slow
async def test_a_follower_is_added_only_in_the_broker_epoch_in_which_it_caught_up(zk):
    async with broker(zk, 2) as earlier:
        pass
    async with leading(zk) as leader, broker(zk, 2) as follower:
        await elect(zk, 1, 0, isr=(1,))
        grant = await leader.grant(1)
        assert (await grant.change_isr(add={2: earlier.epoch})).isr == (1,)
        assert (await grant.change_isr(add={2: follower.epoch})).isr == (1, 2)
        assert (await grant.change_isr(remove=[2])).isr == (1,)
        with pytest.raises(TypeError, match="broker epoch"):
            await grant.change_isr(add=[2])
        assert (grant.lost, grant.partition) == (False, ORDERS)


@pytest.mark.slow
@pytest.mark.parametrize("delayed", [Op.SYNC, Op.MULTI], ids=["read", "write"])
async def test_the_leader_of_a_deleted_topic_cannot_change_the_isr_of_its_successor(zk, hosts, delayed):
    async def shrink_isr(grant):
        with pytest.raises(LeadershipLost):
            await grant.change_isr(remove=[2])

    async with behind_proxy(hosts) as (proxy, own), leading(own) as leader, broker(zk, 2):
        async with controlled(zk) as topics, trio.open_nursery() as nursery:
            await topics.create("orders", {0: [1, 2]})
            grant = await leader.grant(1)
            held = proxy.hold(delayed)
            nursery.start_soon(shrink_isr, grant)
            await held.wait()
            await recreate(topics, [1, 2])
            proxy.let_pass()
        assert (await topics.state(ORDERS)).isr == (1, 2)


# -- a lagging member -----------------------------------------------------------------------------------


@pytest.mark.slow
async def test_no_function_starts_from_the_old_state_of_a_lagging_member():
    async with on_a_follower() as (zk, follower, own), broker(own, 1) as registration:
        await zk.sync()
        await elect(zk, 1, 0)
        await own.sync()
        leader = Leader(registration, keep_running)
        async with trio.open_nursery() as nursery:
            async with lagging(follower):
                await elect(zk, 2, 1)
                assert (await Topics(own).state(ORDERS)).leader == 1
                nursery.start_soon(BrokerRegistry(own).run_leader, registration, leader.lead)
                await trio.sleep(2)
            await elect(zk, 1, 2)
            assert (await leader.grant(1)).leader_epoch == 2
            nursery.cancel_scope.cancel()


@pytest.mark.slow
@pytest.mark.parametrize("use", [write, lambda grant: grant.verify()], ids=["transaction", "verify"])
async def test_a_lagging_member_does_not_confirm_a_leadership_that_has_moved(use):
    async def expect_loss(grant):
        with pytest.raises(LeadershipLost):
            await use(grant)

    async with on_a_follower() as (zk, follower, own), leading(own) as leader:
        await elect(zk, 1, 0)
        grant = await leader.grant(1)
        async with trio.open_nursery() as nursery, lagging(follower):
            await elect(zk, 2, 1)
            nursery.start_soon(expect_loss, grant)
            await trio.sleep(2)
            assert not grant.lost
        assert await zk.exists("/written", linearizable=True) is None


# -- cost -----------------------------------------------------------------------------------------------


class Work:
    """Counts the Python calls in the event loop, including those of the server."""

    calls = 0

    def count(self, frame, event, argument):
        self.calls += event == "call"


@pytest.mark.slow
@pytest.mark.usefixtures("autojump_clock")
async def test_the_cost_of_a_change_and_of_idle_time_does_not_grow_with_the_partitions(zk):
    async def cost(leader, epoch):
        work = Work()
        previous = sys.getprofile()
        before = len(leader.grants)
        sys.setprofile(work.count)
        try:
            await elect(zk, 1, epoch)
            await trio.sleep(30)
        finally:
            sys.setprofile(previous)
        assert len(leader.grants) == before + 1
        return work.calls

    async with leading(zk) as leader:
        await elect(zk, 1, 0)
        await leader.grant(1)
        alone = await cost(leader, 1)
        async with controlled(zk) as topics:
            await topics.create("bulk", {number: [1] for number in range(1000)})
            await until(lambda: len(leader.running) == 1002)
        await trio.sleep(1)
        assert await cost(leader, 10) < alone + 1000
