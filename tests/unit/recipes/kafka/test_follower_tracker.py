"""`grant.track_followers` with a server. `test_replica_progress` has the details of the rules."""

from __future__ import annotations

import json
import math
from contextlib import asynccontextmanager
from datetime import timedelta

import pytest
import trio

import coord
from coord.recipes.kafka.records import encode_state, state_path, topic_path
from coord.wire.records import Op
from recipes import LeadershipLost, NotEnoughReplicas, PartitionState, TopicPartition, Topics
from tests.support.waiting import until
from tests.unit.recipes.kafka.kafka_cluster import ORDERS, broker, end_session, info, written
from tests.unit.recipes.kafka.partition_leader import behind_proxy, elect, leading


@asynccontextmanager
async def granted(zk, isr=(1, 2), own=None):
    """Yield the grant of broker 1, which uses the client `own`, and the registration of broker 2."""
    async with broker(zk, 2) as follower, leading(own or zk) as leader:
        await elect(zk, 1, 0, isr)
        yield await leader.grant(1), follower


def report(tracker, follower, length):
    tracker.report_follower(follower.id, length, broker_epoch=follower.epoch, leader_epoch=0)


async def stored_isr(zk):
    return (await Topics(zk).state(ORDERS)).isr


async def expect_loss(message, wait, *args):
    with pytest.raises(LeadershipLost, match=message):
        await wait(*args)


@pytest.mark.slow
async def test_each_write_is_acknowledged_when_the_follower_has_it(zk):
    acknowledged = []

    async def write(length):
        tracker.report_length(length)
        await tracker.wait_replicated(length)
        acknowledged.append(length)

    async with granted(zk) as (grant, follower), grant.track_followers(0) as tracker:
        async with trio.open_nursery() as nursery:
            for length in range(1, 2001):
                nursery.start_soon(write, length)
            await trio.sleep(1)
            assert acknowledged == []
            report(tracker, follower, 3)
            await trio.sleep(1)
            assert (sorted(acknowledged), tracker.high_watermark) == ([1, 2, 3], 3)
            report(tracker, follower, 2000)
        assert len(acknowledged) == 2000


@pytest.mark.slow
async def test_an_idle_follower_stays_and_a_lagging_one_is_removed_until_it_catches_up(zk):
    async with (
        granted(zk) as (grant, follower),
        grant.track_followers(0, max_lag=timedelta(seconds=2)) as tracker,
    ):
        await trio.sleep(5)
        began = trio.current_time()
        tracker.report_length(1)
        await tracker.wait_replicated(1)
        assert trio.current_time() - began >= 2
        assert tracker.isr == await stored_isr(zk) == (1,)
        report(tracker, follower, 1)
        await until(lambda: tracker.isr == (1, 2))
        assert await stored_isr(zk) == (1, 2)


async def test_a_write_fails_while_the_isr_is_too_small(zk):
    async with (
        granted(zk) as (grant, follower),
        grant.track_followers(1, max_lag=1, min_in_sync=2) as tracker,
    ):
        for _ in range(2):  # the ISR shrinks during the first wait
            with pytest.raises(NotEnoughReplicas, match=r"orders-0 needs 2 in-sync .* only \[1\]"):
                await tracker.wait_replicated(1)
        assert tracker.high_watermark == 1
        report(tracker, follower, 1)
        await until(lambda: len(tracker.isr) == 2)
        await tracker.wait_replicated(1)


async def test_a_write_waits_for_a_follower_whose_addition_is_in_progress(zk, hosts):
    async with (
        behind_proxy(hosts) as (proxy, own),
        granted(zk, (1,), own) as (grant, follower),
        grant.track_followers(0) as tracker,
    ):
        await tracker.wait_followers({})
        held = proxy.hold(Op.MULTI)
        report(tracker, follower, 0)
        await held.wait()
        tracker.report_length(1)
        assert (tracker.isr, tracker.high_watermark) == ((1,), 0)
        proxy.let_pass()


@pytest.mark.slow
async def test_the_followers_reflect_registrations_and_moves(zk):
    async with leading(zk) as leader, broker(zk, 3):
        async with broker(zk, 2) as first:
            await elect(zk, 1, 0)
        grant = await leader.grant(1)
        async with grant.track_followers(0) as tracker, broker(zk, 2) as second:
            known = await tracker.wait_followers({})
            assert list(known) == [2]
            assert known[2].epoch == second.epoch != first.epoch
            assert known[2].info.endpoints == info(2).endpoints
            await until(lambda: tracker.isr == (1,), "the restarted follower is removed")
            for replicas in ([1, 2, 3], [1, 3]):
                record = await written(zk, topic_path("orders"))
                record["partitions"]["0"] = replicas
                await zk.set(topic_path("orders"), json.dumps(record))
                known = await tracker.wait_followers(known)
                assert list(known) == replicas[1:]


@pytest.mark.slow
async def test_the_tracker_of_a_new_epoch_does_not_list_a_replica_that_a_move_has_removed(zk, hosts):
    async def track(grant):
        async with grant.track_followers(0) as tracker:
            first_followers.append(list(await tracker.wait_followers({})))

    first_followers = []
    async with behind_proxy(hosts) as (proxy, own), broker(zk, 2), broker(zk, 3):
        await Topics(zk).create("orders", {0: [1, 2, 3]})
        async with leading(own, work=track):
            await elect(zk, 1, 0, (1, 2, 3))
            await until(lambda: first_followers)
            held = proxy.hold(Op.MULTI_READ)
            await elect(zk, 1, 0, (1, 3))
            await held.wait()  # the move ends while the leader reads the state, but not the record
            record = await written(zk, topic_path("orders"))
            record["partitions"]["0"] = [1, 3]
            async with zk.transaction() as transaction:
                transaction.set(topic_path("orders"), json.dumps(record))
                transaction.set(state_path(*ORDERS), encode_state(PartitionState(1, 1, 1, (1, 3))))
            proxy.let_pass()
            held = proxy.hold_after(0)  # any later read of the record takes a while
            await held.wait()
            await trio.sleep(1)
            proxy.let_pass()
            await until(lambda: len(first_followers) == 2)
    assert first_followers == [[2, 3], [3]]


@pytest.mark.slow
async def test_trackers_share_one_watch_and_send_no_request_for_a_write(zk, hosts, monkeypatch):
    # On Apache ZooKeeper, the leader's topic cache would otherwise reread the topics during the count.
    monkeypatch.setattr("coord.recipes.caches.cache.REREAD_SECONDS_MIN", 3600)
    async with behind_proxy(hosts) as (proxy, own), broker(zk, 2) as follower, leading(own) as leader:
        await elect(zk, 1, 0)
        await elect(zk, 1, 0, partition=TopicPartition("orders", 1))
        grants = [await leader.grant(1), await leader.grant(2)]
        await trio.sleep(1)
        proxy.requests.clear()
        async with grants[0].track_followers(0) as first:
            await first.wait_followers({})
            assert proxy.requests, "the watch must start with the first tracker"
            proxy.requests.clear()
            async with grants[1].track_followers(0) as second:
                assert list(second.followers) == [2]
                for length in range(100):
                    second.report_length(length)
                    report(second, follower, length)
                    await second.wait_replicated(length)
                await trio.sleep(1)
                assert proxy.requests == []


@pytest.mark.slow
async def test_a_refused_follower_causes_few_requests(zk, hosts):
    async with behind_proxy(hosts) as (proxy, own), granted(zk, (1,), own) as (grant, follower):
        await zk.create(f"/admin/controlled_shutdown/2-{follower.epoch}", make_parents=True)
        async with grant.track_followers(0) as tracker:
            await tracker.wait_followers({})
            proxy.requests.clear()
            for length in range(1, 200):
                tracker.report_length(length)
                report(tracker, follower, length)
                await tracker.wait_replicated(length)
                await trio.sleep(0.01)
            assert tracker.isr == (1,)
            assert 0 < len(proxy.requests) < 40


@pytest.mark.parametrize("cause", ["new epoch", "deletion", "expiry"])
async def test_the_loss_of_the_grant_ends_every_wait(zk, hosts, cause):
    async with (
        coord.connect(hosts) as own,
        granted(zk, own=own) as (grant, follower),
        grant.track_followers(1, max_lag=math.inf) as tracker,
    ):
        known = await tracker.wait_followers({})
        async with trio.open_nursery() as nursery:
            nursery.start_soon(expect_loss, "orders-0 in epoch 0", tracker.wait_replicated, 1)
            nursery.start_soon(expect_loss, "orders-0 in epoch 0", tracker.wait_followers, known)
            await trio.sleep(1)
            if cause == "new epoch":
                await elect(zk, 2, 1)
            elif cause == "deletion":
                await zk.delete(state_path(*ORDERS))
            else:
                await end_session(hosts, own)
        report(tracker, follower, 1)
        tracker.report_length(2)
        assert tracker.high_watermark == 0
        await expect_loss("lost", tracker.wait_replicated, 0)
        await expect_loss("lost", tracker.wait_replicated, 2)


@pytest.mark.slow
async def test_a_write_that_reveals_the_loss_acknowledges_nothing(zk, hosts):
    async with behind_proxy(hosts) as (proxy, own), granted(zk, own=own) as (grant, _):
        held = proxy.hold(Op.MULTI)
        async with grant.track_followers(1, max_lag=1) as tracker:
            await held.wait()
            await elect(zk, 2, 1)
            proxy.let_pass()
            await expect_loss("lost", tracker.wait_replicated, 1)
            await trio.sleep(1)
            assert tracker.high_watermark == 0


async def test_the_end_of_the_block_ends_every_wait(zk):
    async with granted(zk) as (grant, _), trio.open_nursery() as nursery:
        async with grant.track_followers(1) as tracker:
            known = await tracker.wait_followers({})
            nursery.start_soon(expect_loss, "tracker has ended", tracker.wait_replicated, 1)
            nursery.start_soon(expect_loss, "tracker has ended", tracker.wait_followers, known)
            await trio.sleep(1)
        assert not grant.lost


async def test_the_isr_has_one_owner(zk):
    async with granted(zk) as (grant, _):
        async with grant.track_followers(0):
            with pytest.raises(RuntimeError, match="a tracker owns the ISR"):
                await grant.change_isr(remove=[2])
        with pytest.raises(RuntimeError, match=r"track_followers\(\) was already called"):
            async with grant.track_followers(0):
                pass
        assert (await grant.change_isr(remove=[2])).isr == (1,)


async def test_a_tracker_cannot_follow_a_change_of_the_isr(zk):
    async with granted(zk) as (grant, _):
        await grant.change_isr(remove=[2])
        with pytest.raises(RuntimeError, match=r"change_isr\(\) was already called"):
            async with grant.track_followers(0):
                pass


async def test_a_tracker_requires_a_disk_id(zk):
    async with leading(zk, disk_id=None) as leader:
        await elect(zk, 1, 0)
        grant = await leader.grant(1)
        with pytest.raises(RuntimeError, match=r"pass disk_id to register\(\)"):
            async with grant.track_followers(0):
                pass
        assert (await grant.change_isr(remove=[2])).isr == (1,)


async def test_invalid_arguments_are_refused_and_change_nothing(zk):
    async with granted(zk) as (grant, follower):
        for name, value in [("length", -1), ("max_lag", 0), ("max_lag", math.nan), ("min_in_sync", 0)]:
            with pytest.raises(ValueError, match=f"{name} must be"):
                async with grant.track_followers(**{"length": 0, name: value}):
                    pass
        async with grant.track_followers(2**40) as tracker:
            with pytest.raises(ValueError, match=r"call report_length\(\) first"):
                await tracker.wait_replicated(2**40 + 1)
            with pytest.raises(ValueError, match="leader_epoch must be an integer"):
                tracker.report_follower(2, 1, broker_epoch=follower.epoch, leader_epoch="0")
            with pytest.raises(TypeError, match="earlier value of `followers`"):
                await tracker.wait_followers([2])
            report(tracker, follower, 2**40)
            await tracker.wait_replicated(2**40)
