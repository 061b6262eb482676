"""`Topics.recover`: its inventories, its decisions and its writes."""

from __future__ import annotations

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st

import coord
from coord.recipes.kafka.admin.inventories import parse_inventory
from coord.recipes.kafka.recovery_plans import Metadata, plan_recovery
from coord.recipes.kafka.removals import ReplicaRemoval, encode_removal
from coord.testing import embedded_server
from coord.wire.records import Op
from recipes import PartitionState, TopicPartition, TopicRecord, Topics, WrongCluster
from tests.support.proxy import Proxy, open_proxy
from tests.unit.recipes.kafka.kafka_cluster import ORDERS, broker
from tests.unit.recipes.kafka.sample_inventories import inventory, log


def files(*disks):
    return {f"{number}.json": inventory(number, logs) for number, logs in enumerate(disks, 1)}


def plan(*disks, lost=(), **metadata):
    inventories = [parse_inventory(*file) for file in files(*disks).items()]
    return plan_recovery(Metadata(**metadata), inventories, range(1, len(disks) + 1), lost)


def recorded(*replicas, topic_id="A"):
    return {"orders": TopicRecord(dict(enumerate(replicas)), topic_id=topic_id)}


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_byte_order_mark_and_crlf_are_accepted(encoding):
    data = inventory(1, [log()])
    assert parse_inventory("f", data.decode().replace("\n", "\r\n").encode(encoding)) == parse_inventory(
        "f", data
    )


@pytest.mark.parametrize(
    "entry",
    [
        {},
        log(partition=1),
        log(length=0),
        log(length="1"),
        log(leader_epoch=2),
        log(leader_epoch=2**31 - 1),
        log(topic="a/b"),
    ],
)
async def test_a_bad_entry_is_named_before_anything_is_written(zk, entry):
    with pytest.raises(ValueError, match=r"^2\.json: replicas\[1\]: "):
        await Topics(zk).recover(files([log()], [log(partition=1), entry]), brokers=[1, 2], execute=True)
    assert await zk.exists("/brokers") is None


VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(), st.lists, max_leaves=3
)


@pytest.mark.slow
@given(
    st.sampled_from([*log(), "version", "cluster_id", "broker_id", "replicas"]),
    VALUES,
    st.binary(),
    st.integers(0, 220),
)
def test_any_file_is_usable_or_named_in_the_error(name, value, noise, offset):
    valid = inventory(1, [log()])
    for data in (
        inventory(1, [log(**{name: value})], **{name: value}),
        valid[:offset] + noise + valid[offset + 1 :],
        noise,
    ):
        try:
            parsed = parse_inventory("f", data)
        except ValueError as error:
            if not str(error).startswith("f: "):
                raise
        else:
            result = plan_recovery(Metadata(), [parsed], [parsed.broker_id], ())
            assert len(result.states) + len(result.skipped) == len(parsed.replicas)


def test_a_follower_that_crashed_before_truncating_its_log_loses():
    crashed = log(leader_epoch=5, last_entry_epoch=2, length=99)
    assert plan([crashed], [log(length=9)], [log()]).states == {ORDERS: PartitionState(3, 6, 0, (3,))}


def test_the_epoch_exceeds_the_restored_one():
    result = plan([log()], [], topics=recorded((2, 1)), states={ORDERS: PartitionState(2, 8, 0, (1, 2))})
    assert (result.states[ORDERS].leader_epoch, result.topics) == (9, recorded((2, 1)))


def test_moved_and_added_partitions_keep_the_replication_factor():
    result = plan([], [log(), log(partition=1)], lost=[3], topics=recorded((3, 1)))
    assert result.topics == recorded((2, 1), (2, 1))


@pytest.mark.parametrize(
    ("logs", "metadata", "reason"),
    [
        ([log(), log(topic_id="B")], {}, "several IDs"),
        ([log()], {"topics": recorded((1,), topic_id="B")}, "several IDs"),
        ([log(), log(partition=2**31 - 1)], {}, "partition 1 is missing"),
        ([log()], {"deleting": {"orders"}}, "being deleted"),
        ([log()], {"topics": recorded()}, "being deleted"),
        ([log()], {"damaged": {"orders": "invalid"}}, "damaged"),
        ([], {"topics": recorded((1,)), "states": {ORDERS: None}}, "no inventory"),
    ],
)
def test_an_undecidable_topic_is_skipped(logs, metadata, reason):
    result = plan([*logs, log(topic="other", topic_id="C")], **metadata)
    assert reason in result.skipped["orders"]
    assert list(result.topics) == ["other"]


async def test_pending_removals_show_deletions_and_epochs(zk):
    removals = [("gone", "G", None), ("orders", "old", None), ("orders", "A", {0: 7})]
    for name, removal in enumerate(removals):
        await zk.create(
            f"/admin/replica_removals/1/{name}", encode_removal(ReplicaRemoval(*removal)), make_parents=True
        )
    result = await Topics(zk).recover(
        files([log(), log(topic_id="old"), log(topic="gone", topic_id="G")]), brokers=[1]
    )
    assert (list(result.skipped), result.states[ORDERS].leader_epoch) == (["gone"], 8)


async def test_an_unsafe_recovery_is_refused(zk):
    topics, given_files = Topics(zk), files([log()])
    await topics.create("other", {0: [3]})
    with pytest.raises(ValueError, match=r"none of brokers 2\D+3"):
        await topics.recover(given_files, brokers=[1, 2], execute=True)
    with pytest.raises(ValueError, match="one inventory of broker 1"):
        await topics.recover(given_files | {"copy": inventory(1, [])}, brokers=[1], execute=True)
    async with broker(zk, 1):
        with pytest.raises(ValueError, match="no registered broker"):
            await topics.recover(given_files, brokers=[1], lost=[3], execute=True)
    with pytest.raises(WrongCluster, match=r"1\.json"):
        await topics.recover(given_files, brokers=[1], lost=[3], execute=True)
    assert list(await topics.records()) == ["other"]


@pytest.mark.slow
async def test_an_interrupted_recovery_can_be_repeated(hosts, zk):
    given_files = files(*[[log(partition=number) for number in range(600)]] * 2)
    expected = await Topics(zk).recover(given_files, brokers=[1, 2])
    async with (
        open_proxy(hosts) as proxy,
        coord.connect(proxy.hosts, timeout=30) as client,
        trio.open_nursery() as nursery,
    ):
        proxy.swallow_reply(Op.MULTI)
        nursery.start_soon(lambda: Topics(client).recover(given_files, brokers=[1, 2], execute=True))
        await proxy.lost.wait()
        nursery.cancel_scope.cancel()
    assert await zk.exists("/cluster/id") is None
    for _ in range(2):
        await Topics(zk).recover(given_files, brokers=[1, 2], execute=True)
        view = await Topics(zk).view()
        assert (view.topics, view.states) == (expected.topics, expected.states)
    assert b'"shop"' in (await zk.get("/cluster/id"))[0]


async def test_an_election_appends_only_the_next_partition(zk):
    topics = Topics(zk)
    await topics.create("orders", {0: [1, 2]})
    with pytest.raises(coord.NoNode):
        await topics.elect_unclean(TopicPartition("orders", 2), 3, leader_epoch=4)
    await topics.elect_unclean(added := TopicPartition("orders", 1), 3, leader_epoch=4)
    assert (await topics.assignments())[added] == (3, 1)
    assert await topics.state(added) == PartitionState(3, 4, 0, (3,))


@pytest.mark.slow
async def test_the_batches_adapt_to_a_small_size_limit():
    given_files = files([log(partition=number) for number in range(100)])
    async with embedded_server(jute_maxbuffer=8000) as server, coord.connect(server.connect_string) as zk:
        await Topics(zk).recover(given_files, brokers=[1], execute=True)
        assert len((await Topics(zk).view()).states) == 100


async def test_a_broker_that_has_run_during_the_recovery_ends_it(hosts, zk):
    class Interfering(Proxy):
        async def _sent(self, connection, frame):
            if b'"isr"' in frame:
                async with broker(zk, 1):
                    pass
            return True

    async with trio.open_nursery() as nursery:
        proxy = Interfering(hosts, nursery)
        await proxy.start()
        async with coord.connect(proxy.hosts, timeout=30) as client:
            with pytest.raises(ValueError, match="registered during the recovery"):
                await Topics(client).recover(files([log()]), brokers=[1], execute=True)
        nursery.cancel_scope.cancel()
    assert await Topics(zk).records() == {}
