"""A partition's state records who has left the ISR, and an unclean election prefers the last of them."""

from __future__ import annotations

import json
from functools import partial

import pytest
import trio

from coord.internal.tasks import gather
from coord.recipes.kafka.partition_rules import begin_reassignment, merge_partitions, select_partition
from coord.recipes.kafka.records import (
    INT_MAX,
    ISR_CHANGES,
    NO_LEADER,
    REASSIGN_PARTITIONS,
    TopicRecord,
    encode_reassignment,
    encode_state,
    encode_topic,
    state_path,
    topic_path,
)
from recipes import PartitionState, TopicPartition, Topics
from tests.unit.recipes.kafka.failure_histories import (
    STATE,
    ask_operator,
    come_and_go,
    departed,
    fail_in_turn,
    settle,
    store_partition,
    winner,
)
from tests.unit.recipes.kafka.kafka_cluster import ORDERS, broker, controlled, until_view, written
from tests.unit.recipes.kafka.partition_leader import leading
from tests.unit.recipes.kafka.test_disk_ids import recover, until_state


async def settle_uncleanly(zk):
    await settle(zk, unclean=True)


async def run_controller(zk):
    async with controlled(zk, unclean=True) as topics:
        await until_view(topics, lambda view: view.states[ORDERS].leader != NO_LEADER)


every_elector = pytest.mark.parametrize("elect", [run_controller, settle_uncleanly, ask_operator])


# -- the election ---------------------------------------------------------------------------------------


@every_elector
async def test_the_last_to_leave_wins_and_the_others_keep_their_entries(zk, elect):
    await fail_in_turn(zk, 1, 3, 2, 4)
    assert await winner(zk, elect, 1, 2, 3) == 2
    assert await departed(zk) == [1, 3, 4]


@pytest.mark.slow
@every_elector
async def test_an_entry_does_not_count_for_another_disk(zk, elect):
    await fail_in_turn(zk, 1, 2, 3, 4)
    await come_and_go(zk, 3, "second")
    assert await winner(zk, elect, 1, 2, 3) == 2


@pytest.mark.slow
@every_elector
async def test_an_entry_counts_for_a_disk_that_was_replaced_before(zk, elect):
    await come_and_go(zk, 2, "older")
    await fail_in_turn(zk, 1, 2, 3)
    assert await winner(zk, elect, 1, 2) == 2


@pytest.mark.slow
@every_elector
async def test_imported_entries_neither_count_nor_survive_a_write(zk, elect):
    await fail_in_turn(zk, 1, 2, 3)
    state = await written(zk, STATE)
    _, stat = await zk.get(STATE)
    state["last_in_sync"] = [[2, stat.czxid - 1], [4, stat.mzxid + 3]]
    await zk.set(STATE, json.dumps(state).encode())
    assert await winner(zk, elect, 1, 2) == 1
    assert await departed(zk) == [3]


@pytest.mark.parametrize("field", [None, 7, "12", [[2]], [[2, "x"]], [[2, 1e999]], {"2": 5}])
async def test_an_invalid_field_does_not_damage_the_state(zk, field):
    await fail_in_turn(zk, 1, 2, 3)
    await zk.set(STATE, json.dumps(await written(zk, STATE) | {"last_in_sync": field}).encode())
    assert (await Topics(zk).view()).damaged_states == {}
    assert await winner(zk, ask_operator, 1, 2) == 1


async def test_brokers_without_data_are_elected_in_the_order_of_the_replicas(zk):
    await fail_in_turn(zk, 1, 2, 3)
    async with broker(zk, 1), broker(zk, 2), controlled(zk, assume_in_sync=True, rebalance=False) as topics:
        view = await until_view(topics, lambda view: view.states[ORDERS].leader != NO_LEADER)
    assert view.states[ORDERS].leader == 1


@pytest.mark.slow
@every_elector
async def test_all_electors_date_an_added_replica_by_the_request_for_moves(zk, elect):
    topics = await store_partition(zk, NO_LEADER, (2,), replicas=(1, 2))
    await zk.create(REASSIGN_PARTITIONS, encode_reassignment({ORDERS: (3, 4)}), make_parents=True)
    await come_and_go(zk, 1, "second")
    moving = begin_reassignment((await topics.view()).topics["orders"], 0, (3, 4))
    await zk.set(topic_path("orders"), encode_topic(moving))
    assert await winner(zk, elect, 1, 3) == 3


# -- the record -----------------------------------------------------------------------------------------


async def test_a_leader_records_a_departure_and_leaves_no_trace_after_the_return(zk):
    async with broker(zk, 1), broker(zk, 2), broker(zk, 3):
        topics = Topics(zk)
        await topics.create("orders", {0: [1, 2, 3]})
        await settle(zk)
        healthy, stat = await zk.get(STATE)
        assert healthy == b'{"version":1,"leader":1,"leader_epoch":0,"controller_epoch":1,"isr":[1,2,3]}'
        await topics.change_isr(ORDERS, leader=1, leader_epoch=0, remove=[3])
        assert (await written(zk, STATE))["last_in_sync"] == [[3, stat.mzxid]]
        await topics.change_isr(ORDERS, leader=1, leader_epoch=0, remove=[2])
        assert await departed(zk) == [3, 2]
        await topics.change_isr(ORDERS, leader=1, leader_epoch=0, add=[2, 3])
        assert (await zk.get(STATE))[0] == healthy


@pytest.mark.slow
async def test_a_running_controller_keeps_the_entries_of_its_own_writes(zk):
    async with controlled(zk) as topics, broker(zk, 1):
        async with broker(zk, 2):
            async with broker(zk, 3):
                await topics.create("orders", {0: [1, 2, 3]})
                await topics.wait_for_leaders("orders", timeout=10)
            await until_state(topics, 1, (1, 2))
        await until_state(topics, 1, (1,))
    assert await departed(zk) == [3, 2]


@pytest.mark.slow
async def test_a_move_drops_the_entries_of_the_replicas_that_it_removes(zk):
    await fail_in_turn(zk, 2, 3, 1)
    async with broker(zk, 1), broker(zk, 4), controlled(zk) as topics:
        await topics.reassign({ORDERS: [1, 4]})
        await until_view(topics, lambda view: view.topics["orders"].reassigning)
        await topics.cancel_reassignment()
        await topics.wait_for_moves(timeout=10)
        assert await departed(zk) == [2, 3]
        await topics.reassign({ORDERS: [1]})
        await topics.wait_for_moves(timeout=10)
    assert "last_in_sync" not in await written(zk, STATE)


async def test_a_recovery_drops_the_entries_of_a_state_that_it_does_not_change(zk):
    topics = await store_partition(zk, 3, (3,), replicas=(3,))
    _, stat = await zk.get(STATE)
    state = await topics.state(ORDERS)
    await zk.set(STATE, encode_state(state, ((2, stat.mzxid),)))
    await recover(zk)
    assert (await zk.get(STATE))[0] == encode_state(state)


# -- the size of transactions ---------------------------------------------------------------------------

FOLLOWERS = tuple(range(INT_MAX - 140, INT_MAX))
KEYS = [TopicPartition("orders", number) for number in range(500)]
in_real_time = pytest.mark.trio(run=trio.run)
"""These transfers fill the sockets' buffers. A virtual clock would jump meanwhile, and cause a reconnect."""


async def store_wide_topic(zk, caplog):
    caplog.set_level("INFO", logger="coord.client")
    await Topics(zk).create("orders", {key.partition: (1, *FOLLOWERS) for key in KEYS})
    state = encode_state(PartitionState(1, 0, 0, (1, *FOLLOWERS)))
    await gather(lambda key: zk.create(state_path(*key), state, make_parents=True), KEYS)


async def assert_written_without_a_reconnect(zk, caplog):
    for key in KEYS:
        assert len(await departed(zk, state_path(*key))) == len(FOLLOWERS)
    assert "connected to" not in caplog.text, "a request was too large"


@pytest.mark.slow
@in_real_time
async def test_the_controllers_batches_of_degraded_partitions_fit(zk, caplog):
    async with broker(zk, 1):
        await store_wide_topic(zk, caplog)
        await settle(zk)
    await assert_written_without_a_reconnect(zk, caplog)


@pytest.mark.slow
@in_real_time
async def test_a_leaders_batches_of_degraded_partitions_fit(zk, caplog):
    async with leading(zk) as leader:
        await zk.ensure_path(ISR_CHANGES)
        await store_wide_topic(zk, caplog)
        await leader.grant(len(KEYS))
        async with trio.open_nursery() as nursery:
            for grant in leader.grants:
                nursery.start_soon(partial(grant.change_isr, remove=FOLLOWERS))
    await assert_written_without_a_reconnect(zk, caplog)


@pytest.mark.slow
@in_real_time
async def test_cancelled_moves_of_degraded_partitions_fit_beside_a_large_record(zk, caplog):
    async with broker(zk, 1):
        await store_wide_topic(zk, caplog)
        await settle(zk)
        record = (await Topics(zk).view()).topics["orders"]
        await zk.set(topic_path("orders"), encode_topic(with_cancelled_moves(record)))
        async with controlled(zk) as topics:
            await topics.wait_for_moves(timeout=100)
    await assert_written_without_a_reconnect(zk, caplog)


def with_cancelled_moves(record: TopicRecord) -> TopicRecord:
    parts = []
    for number, origin in record.replicas.items():
        moving = begin_reassignment(select_partition(record, number), number, (*origin, 2))
        parts.append(begin_reassignment(moving, number, origin))
    return merge_partitions(record, parts)
