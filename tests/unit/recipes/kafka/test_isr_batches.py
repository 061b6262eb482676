"""The ISR changes of a broker's partitions are written together, with all checks of a single change."""

from __future__ import annotations

import logging
from contextlib import asynccontextmanager, nullcontext
from functools import partial

import pytest
import trio

import coord
from coord import ACL, OPEN_ACL, Id, Perms
from coord.internal.tasks import gather
from coord.recipes.kafka.broker_side.isr_changes import IsrChange, IsrWriter
from coord.recipes.kafka.records import (
    ISR_CHANGES,
    TOPICS,
    TopicRecord,
    encode_state,
    encode_topic,
    state_path,
    topic_path,
)
from coord.testing import embedded_server
from coord.wire.records import Op
from recipes import LeadershipLost, PartitionState, TopicPartition, Topics
from tests.support.ensemble.lag import lagging
from tests.support.waiting import until
from tests.unit.recipes.kafka.kafka_cluster import broker, end_session, written
from tests.unit.recipes.kafka.partition_leader import behind_proxy, elect, leading, on_a_follower

READ_ONLY = [ACL(Perms.READ | Perms.ADMIN, Id("world", "anyone"))]


def partitions_of(count, topics=1):
    return [TopicPartition(f"t{topic}", number) for topic in range(topics) for number in range(count)]


@asynccontextmanager
async def granted(zk, own, keys, isr=(1,)):
    """Yield the grants of broker 1, which uses the client `own`, in the order of `keys`."""
    async with leading(own) as leader:
        for topic in {key.topic for key in keys}:
            replicas = {key.partition: [1, 2, 3] for key in keys if key.topic == topic}
            await Topics(zk).create(topic, replicas)
        state = encode_state(PartitionState(1, 0, 1, isr))
        await gather(lambda key: zk.create(state_path(*key), state, make_parents=True), keys)
        await zk.ensure_path(ISR_CHANGES)
        await leader.grant(len(keys))
        yield sorted(leader.grants, key=lambda grant: grant.partition)


async def change(grant, **arguments):
    """Return the new ISR, or "lost"."""
    try:
        return (await grant.change_isr(**arguments)).isr
    except LeadershipLost:
        return "lost"


@asynccontextmanager
async def changing(grants, **arguments):
    """Change all ISRs during the block. The yielded list has the results after it."""
    results = []

    async def change_all():
        results.extend(await gather(partial(change, **arguments), grants))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(change_all)
        yield results


async def stored_isrs(zk, keys):
    await zk.sync()
    states = await Topics(zk).states(keys)
    return [states[key][0].isr for key in keys]


def isr_lines(caplog):
    return [message for message in caplog.messages if message.startswith("broker 1 ") and "ISR" in message]


# -- cost -----------------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize(
    ("count", "topics", "seconds"),
    [pytest.param(600, 1, 0, marks=pytest.mark.slow), (1, 100, 0), (200, 1, 0.5)],
)
async def test_a_rejoin_takes_fewer_requests_than_it_has_partitions(
    zk, hosts, autojump_clock, count, topics, seconds
):
    async def rejoin(grant):
        async with grant.track_followers(0) as tracker:
            await tracker.wait_followers({})
            await trio.sleep(seconds * grant.partition.partition / count)
            tracker.report_follower(2, 0, broker_epoch=follower.epoch, leader_epoch=0)
            await until(lambda: tracker.isr == (1, 2), interval=0.2)

    keys = partitions_of(count, topics)
    async with behind_proxy(hosts) as (proxy, own), granted(zk, own, keys) as grants:
        async with broker(zk, 2) as follower:
            proxy.requests.clear()
            with trio.fail_after(60):
                await gather(rejoin, grants)
        assert len(proxy.requests) < 0.85 * len(keys)
    notified = []
    for name in await zk.children(ISR_CHANGES):
        notification = await written(zk, f"{ISR_CHANGES}/{name}")
        assert notification["version"] == 1
        notified += [(entry["topic"], entry["partition"]) for entry in notification["partitions"]]
    assert sorted(notified) == sorted(keys)


@pytest.mark.slow
async def test_successive_calls_of_change_isr_do_not_wait_for_a_batch(zk, autojump_clock):
    async with granted(zk, zk, partitions_of(20), (1, 2)) as grants:
        began = trio.current_time()
        for grant in grants:
            assert await change(grant, remove=[2]) == (1,)
        assert trio.current_time() - began < 1


@pytest.mark.slow
async def test_a_batch_shrinks_to_the_size_limit_of_the_server():
    keys = partitions_of(100)
    async with (
        embedded_server(jute_maxbuffer=4000) as server,
        coord.connect(server.connect_string) as zk,
        granted(zk, zk, keys, (1, 2)) as grants,
    ):
        assert await gather(partial(change, remove=[2]), grants) == [(1,)] * 100


# -- the checks of each change --------------------------------------------------------------------------


@pytest.mark.parametrize("delayed", [Op.SYNC, Op.MULTI], ids=["read", "write"])
@pytest.mark.parametrize("event", ["new epoch", "recreation", "deletion"])
async def test_a_lost_partition_is_left_out(zk, hosts, delayed, event):
    keys = partitions_of(1, topics=3)
    path = state_path(*keys[1])
    async with behind_proxy(hosts) as (proxy, own), granted(zk, own, keys, (1, 2)) as grants:
        held = proxy.hold(delayed)
        async with changing(grants, remove=[2]) as results:
            await until(held.is_set)
            if event == "new epoch":
                await elect(zk, 1, 1, partition=keys[1])
            else:
                await zk.delete(path)
            if event == "recreation":  # the state has the same version and epoch as before
                await zk.set(TOPICS, b"")
                await elect(zk, 1, 0, partition=keys[1])
            proxy.let_pass()
        assert results == [(1,), "lost", (1,)]
        if event != "deletion":
            assert await stored_isrs(zk, keys) == [(1,), (1, 2), (1,)]


@pytest.mark.parametrize("delayed", [Op.SYNC, Op.MULTI], ids=["read", "write"])
@pytest.mark.parametrize("has_returned", [False, True])
async def test_a_follower_that_has_stopped_is_not_added(zk, hosts, delayed, has_returned):
    keys = partitions_of(3)
    async with behind_proxy(hosts) as (proxy, own), granted(zk, own, keys) as grants, broker(zk, 3) as third:
        async with trio.open_nursery() as nursery:
            async with broker(zk, 2) as second:
                held = proxy.hold(delayed)
                for grant in grants:
                    nursery.start_soon(partial(change, grant, add={2: second.epoch, 3: third.epoch}))
                await until(held.is_set)
            async with broker(zk, 2) if has_returned else nullcontext():
                proxy.let_pass()
                await until(lambda: not nursery.child_tasks)
        assert await stored_isrs(zk, keys) == [(1, 3)] * 3


async def test_a_recreated_state_is_recognized_before_the_topic_cache_has_read_it(zk, hosts):
    (key,) = keys = partitions_of(1)
    removal = IsrChange(key, 1, 0, frozenset(), frozenset([2]), {})
    async with behind_proxy(hosts) as (proxy, own), granted(zk, own, keys, (1, 2)) as (grant,):
        proxy.hold(Op.MULTI_READ)
        await zk.delete(state_path(*key))
        await elect(zk, 1, 0, partition=key)
        assert not grant.lost
        with pytest.raises(LeadershipLost, match="deleted"):
            await IsrWriter(zk, "").apply(removal, grant)
        proxy.let_pass()
        assert await stored_isrs(zk, keys) == [(1, 2)]


async def test_each_partition_has_its_own_replicas(zk):
    keys = partitions_of(2, topics=2)
    async with granted(zk, zk, keys) as grants, broker(zk, 2) as follower:
        await zk.set(topic_path("t1"), encode_topic(TopicRecord({0: (1, 2), 1: (1, 3)})))
        assert await gather(partial(change, add={2: follower.epoch}), grants) == [(1, 2)] * 3 + [(1,)]


async def test_concurrent_changes_of_one_partition_are_all_applied(zk):
    keys = partitions_of(1)
    async with granted(zk, zk, keys, (1, 2, 3)) as (grant,):
        await gather(lambda follower: change(grant, remove=[follower]), [2, 3])
        assert await stored_isrs(zk, keys) == [(1,)]


@pytest.mark.slow
@pytest.mark.parametrize("event", ["new epoch", "shutdown", "restart", "removal", "nothing"])
async def test_a_lagging_member_decides_no_change(event):
    """On the lagging member, the last change seems to need no write, which no transaction would check."""
    keys = partitions_of(3)
    async with on_a_follower() as (zk, member, own), broker(zk, 2) as follower:
        await own.sync()
        async with granted(zk, own, keys) as grants, trio.open_nursery() as nursery:
            assert await change(grants[2], add={2: follower.epoch}) == (1, 2)
            await zk.sync()
            results = []

            async def change_all():
                results.extend(await gather(partial(change, add={2: follower.epoch}), grants))

            async with lagging(member):
                if event == "new epoch":
                    await elect(zk, 2, 1, partition=keys[2])
                elif event == "shutdown":
                    await zk.create(f"/admin/controlled_shutdown/2-{follower.epoch}", make_parents=True)
                elif event == "restart":
                    async with zk.transaction() as transaction:
                        transaction.delete("/brokers/ids/2")
                        transaction.create("/brokers/ids/2", b"{}", ephemeral=True)
                elif event == "removal":
                    await elect(zk, 1, 0, (1,), partition=keys[2])
                nursery.start_soon(change_all)
                await trio.sleep(2)
                assert results == []
            await until(lambda: results)
            expected = {
                "new epoch": [(1, 2), (1, 2), "lost"],
                "shutdown": [(1,), (1,), (1, 2)],
                "restart": [(1,), (1,), (1, 2)],
            }
            assert results == expected.get(event, [(1, 2)] * 3)
            assert (await stored_isrs(zk, keys))[2] == (1, 2)


# -- refusals, cancellations and lost connections -------------------------------------------------------


@pytest.mark.slow
async def test_a_refused_change_costs_the_others_one_retry(zk, hosts, caplog):
    keys = partitions_of(40)
    async with behind_proxy(hosts) as (proxy, own), granted(zk, own, keys, (1, 2)) as grants:
        await zk.set_acl(state_path(*keys[7]), READ_ONLY)
        proxy.requests.clear()
        async with changing([grants.pop(7)], remove=[2]) as refused:
            assert await gather(partial(change, remove=[2]), grants) == [(1,)] * 39
            await until(lambda: "cannot change the ISR of t0-7" in caplog.text)
            assert proxy.requests.count(Op.MULTI) <= 4  # the batch, its two halves, and the refused change
            await zk.set_acl(state_path(*keys[7]), OPEN_ACL)
        assert refused == [(1,)]
        assert caplog.text.count("cannot change") == 1


@pytest.mark.slow
async def test_an_invalid_record_stops_only_the_changes_of_its_topic(zk, hosts):
    keys = partitions_of(1, topics=3)
    async with (
        behind_proxy(hosts) as (proxy, own),
        granted(zk, own, keys) as grants,
        broker(zk, 2) as follower,
    ):
        held = proxy.hold(Op.GET_CHILDREN)  # the last read before the records
        async with changing(grants, add={2: follower.epoch}) as results:
            await until(held.is_set)
            await zk.set(topic_path("t1"), b"{")
            proxy.let_pass()
        assert results == [(1, 2), "lost", (1, 2)]


@pytest.mark.slow
async def test_changes_resume_when_a_shared_znode_is_writable_again(zk, caplog):
    async with granted(zk, zk, partitions_of(5), (1, 2)) as grants:
        await zk.set_acl(ISR_CHANGES, READ_ONLY)
        async with changing(grants, remove=[2]) as results:
            await until(lambda: caplog.text.count("cannot change") == 5)
            await zk.set_acl(ISR_CHANGES, OPEN_ACL)
        assert results == [(1,)] * 5


@pytest.mark.parametrize("cancelled", [0, 1], ids=["the caller that writes", "another caller"])
async def test_a_cancelled_change_is_not_written_and_stops_no_other(zk, hosts, cancelled):
    async def shrink(number):
        with scopes[number]:
            await change(grants[number], remove=[2])

    keys = partitions_of(3)
    scopes = [trio.CancelScope() for _ in keys]
    async with behind_proxy(hosts) as (proxy, own), granted(zk, own, keys, (1, 2)) as grants:
        held = proxy.hold(Op.SYNC)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(shrink, 0)
            await trio.lowlevel.checkpoint()
            nursery.start_soon(shrink, 1)
            nursery.start_soon(shrink, 2)
            await until(held.is_set)
            scopes[cancelled].cancel()
            await trio.sleep(0.1)
            proxy.let_pass()
        assert await stored_isrs(zk, keys) == [(1, 2) if number == cancelled else (1,) for number in range(3)]


@pytest.mark.slow
async def test_an_expiry_ends_every_change(zk, hosts):
    async def shrink(grant):
        with pytest.raises((LeadershipLost, coord.SessionExpired)):
            await grant.change_isr(remove=[2])

    keys = partitions_of(3)
    async with behind_proxy(hosts) as (proxy, own), granted(zk, own, keys, (1, 2)) as grants:
        held = proxy.hold(Op.SYNC)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(gather, shrink, grants)
            await until(held.is_set)
            await end_session(hosts, own)
            proxy.cut()
        assert await stored_isrs(zk, keys) == [(1, 2)] * 3


async def test_a_batch_whose_reply_is_lost_is_written_and_logged_once(zk, hosts, caplog):
    caplog.set_level(logging.INFO, "recipes")
    async with behind_proxy(hosts) as (proxy, own), granted(zk, own, partitions_of(4), (1, 2)) as grants:
        proxy.swallow_reply(Op.MULTI)
        assert await gather(partial(change, remove=[2]), grants) == [(1,)] * 4
        assert len(await zk.children(ISR_CHANGES)) == 1
        assert "".join(isr_lines(caplog)).count("t0-") == 4


# -- the log --------------------------------------------------------------------------------------------


@pytest.mark.slow
async def test_the_log_has_one_line_for_each_batch_and_reason(zk, caplog, autojump_clock):
    async def track(grant):
        async with grant.track_followers(1, max_lag=5) as tracker:
            while True:
                await trio.sleep(1)
                if 3 in tracker.followers:
                    tracker.report_follower(3, 1, broker_epoch=tracker.followers[3].epoch, leader_epoch=0)

    caplog.set_level(logging.INFO, "recipes")
    async with broker(zk, 2), granted(zk, zk, partitions_of(3), (1, 2, 3)) as grants:
        await change(grants.pop(), remove=[2, 3])
        async with broker(zk, 3), trio.open_nursery() as nursery:
            nursery.start_soon(gather, track, grants)
            await trio.sleep(6)
            await until(lambda: len(isr_lines(caplog)) == 4)
            nursery.cancel_scope.cancel()
    removed = "broker 1 removed followers from the ISR"
    assert isr_lines(caplog) == [
        f"{removed} in a call of change_isr(): broker 2 in t0-2; broker 3 in t0-2",
        f"{removed} because they have restarted: broker 3 in t0-0, t0-1",
        "broker 1 added followers to the ISR because they have caught up: broker 3 in t0-0, t0-1",
        f"{removed} because they have lagged for more than max_lag: broker 2 in t0-0, t0-1",
    ]
