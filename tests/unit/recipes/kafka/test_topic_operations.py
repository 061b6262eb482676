"""The methods of `Topics` for operators: reports, plans, unclean elections and waits."""

from __future__ import annotations

from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial

import pytest
import trio

import coord
from coord import NoNode
from coord.recipes.kafka.records import decode_reassignment, encode_state, state_path
from coord.testing import embedded_ensemble
from coord.wire.records import Op
from recipes import Move, PartitionState, TopicPartition, Topics
from tests.support.ensemble.lag import lagging
from tests.support.proxy import open_proxy
from tests.support.waiting import until
from tests.unit.recipes.kafka.kafka_cluster import ORDERS, SECONDS, broker, controlled, until_led, until_view

REQUEST = "/admin/reassign_partitions"
STATE = state_path(*ORDERS)
KAFKAS_CONTROLLER = b'{"version":2,"brokerid":1,"timestamp":"1"}'


@asynccontextmanager
async def brokers(zk, *ids):
    async with AsyncExitStack() as stack:
        for broker_id in ids:
            await stack.enter_async_context(broker(zk, broker_id))
        yield


async def set_state(zk, leader, isr, which=ORDERS, leader_epoch=4):
    await zk.ensure_path(state_path(*which))
    await zk.set(state_path(*which), encode_state(PartitionState(leader, leader_epoch, 0, isr)))


async def requested(zk):
    try:
        return decode_reassignment((await zk.get(REQUEST))[0])
    except NoNode:
        return {}


async def until_requested(zk, keys):
    async def is_requested():
        return sorted(await requested(zk)) == keys

    await until(is_requested)


def orders(*numbers):
    return [TopicPartition("orders", number) for number in numbers]


# -- describe and extend ----------------------------------------------------------------------------------


async def test_a_report_counts_unregistered_brokers_as_dead_without_a_controller(zk):
    topics = Topics(zk)
    async with brokers(zk, 1, 2):
        await topics.create("orders", {0: [1, 2], 1: [1, 3], 2: [3, 4], 3: [2, 1]})
        await topics.create("old", {0: [1]})
        await topics.delete("old")
        for key, leader, isr in zip(
            orders(0, 1, 2, 3), (1, 1, 3, 2), ((1, 2), (1, 3), (3,), (2,)), strict=True
        ):
            await set_state(zk, leader, isr, key)
        report = await topics.describe(["orders"])
        assert (report.offline, report.under_replicated, report.moving) == (orders(2), orders(1, 2, 3), [])
        assert (report.dead_brokers, report.controller, report.deleting) == ({3: 2, 4: 1}, None, frozenset())
        assert (await topics.describe()).deleting == {"old"}
        with pytest.raises(NoNode, match="there is no topic payments"):
            await topics.describe(["orders", "payments"])
        with pytest.raises(TypeError, match="list of topics"):
            await topics.describe("orders")


@pytest.mark.slow
async def test_a_report_says_what_a_move_is_waiting_for(zk):
    topics = Topics(zk)

    async def waiting_for():
        return (await topics.describe()).partitions[ORDERS].waiting_for

    async with broker(zk, 2):
        async with broker(zk, 3), broker(zk, 1):
            await topics.create("orders", {0: [1]})
            await topics.reassign({ORDERS: [2, 3]})
            assert await waiting_for() == "the controller to begin the move"
            async with controlled(zk):
                await until_view(topics, lambda view: view.states and view.topics["orders"].reassigning)
            await set_state(zk, 1, (1,))
            report = await topics.describe()
            assert (report.moving, report.under_replicated) == ([ORDERS], [])
            assert report.partitions[ORDERS].target == (2, 3)
            assert await waiting_for() == "brokers 2, 3 to catch up"
        assert await waiting_for() == "broker 3 to register"
        async with broker(zk, 3):
            assert await waiting_for() == "a leader"
            await set_state(zk, 2, (2, 3))
            assert await waiting_for() == "the controller to end the move"


async def test_extend_keeps_the_replication_factor_and_never_shrinks(zk):
    topics = Topics(zk)
    async with brokers(zk, 1, 2, 3):
        await topics.create("orders", {0: [1, 9]})
        for _ in range(2):
            await topics.extend("orders", partitions=4)
        assignments = await topics.assignments()
        assert assignments.pop(ORDERS) == (1, 9)
        assert sorted(replicas[0] for replicas in assignments.values()) == [1, 2, 3]
        assert {len(replicas) for replicas in assignments.values()} == {2}
        with pytest.raises(ValueError, match="has 4 partitions and cannot shrink, got 3"):
            await topics.extend("orders", partitions=3)
        with pytest.raises(ValueError, match="number of partitions"):
            await topics.extend("orders", partitions=10**9)
        with pytest.raises(NoNode):
            await topics.extend("payments", partitions=2)


# -- plans ------------------------------------------------------------------------------------------------


@pytest.mark.slow
async def test_dead_brokers_that_are_drained_one_at_a_time_add_no_replicas(zk):
    async with brokers(zk, 1, 4, 5), controlled(zk, assume_in_sync=True) as topics:
        await topics.create("orders", {0: [1, 2, 3]})
        await topics.execute_plan(await topics.plan_moves(drain=[3]))
        view = await until_view(topics, lambda view: view.topics["orders"].reassigning)
        assert view.topics["orders"].target(0) == (1, 2, 4)
        with pytest.raises(trio.TooSlowError, match="orders-0 is waiting for broker 2 to register"):
            await topics.wait_for_moves(timeout=0)
        await topics.execute_plan(await topics.plan_moves(drain=[2]))
        await topics.wait_for_moves(timeout=SECONDS)
        assert await topics.assignments() == {ORDERS: (1, 5, 4)}


@pytest.mark.slow
async def test_a_plan_starts_from_requested_moves_and_omits_deleted_topics(zk):
    topics = Topics(zk)
    async with brokers(zk, 1, 2, 3):
        await topics.create("orders", {0: [1], 1: [2]})
        await topics.create("old", {0: [1]})
        await topics.delete("old")
        await topics.reassign(dict(zip(orders(0, 1), ([2], [1]), strict=True)))
        assert await topics.plan_moves(drain=[1]) == [Move(*orders(1), (1,), (3,))]


@pytest.mark.slow
async def test_a_plan_is_submitted_as_its_moves_end_and_passes_one_that_is_stuck(zk):
    async with brokers(zk, 1, 2), controlled(zk) as topics, trio.open_nursery() as nursery:
        await topics.create("orders", {0: [9], 1: [1], 2: [1], 3: [1]})
        await until_led(topics, 1, *orders(3))
        plan = [Move(key, replicas, (2,)) for key, replicas in (await topics.assignments()).items()]
        await set_state(zk, -1, (9,))
        with pytest.raises(trio.TooSlowError, match="3 of its moves are left, and orders-1 is waiting"):
            await topics.execute_plan(plan, batch_size=1, timeout=0)
        nursery.start_soon(lambda: topics.execute_plan(plan, batch_size=1))
        for key, pending in zip(orders(1, 2, 3), (orders(1), orders(2), orders(0, 3)), strict=True):
            await until_requested(zk, pending)
            await until_view(topics, lambda view, key=key: key.partition in view.topics["orders"].reassigning)
            await topics.change_isr(key, leader=1, leader_epoch=0, add=[2])
        await topics.wait_for_moves(orders(1, 2, 3), timeout=SECONDS)
        assert (await topics.describe()).moving == [ORDERS]


@pytest.mark.slow
async def test_earlier_moves_count_unless_they_are_blocked_or_replaced(zk):
    topics = Topics(zk)
    async with brokers(zk, 1, 3), trio.open_nursery() as nursery:
        await topics.create("orders", {0: [1], 1: [1], 2: [1]})
        for key in orders(0, 1, 2):
            await set_state(zk, 1, (1,), key)
        plan = [Move(*orders(2), (1,), (3,))]
        async with broker(zk, 2):
            await topics.reassign(dict.fromkeys(orders(0, 1), (2,)))
            with pytest.raises(trio.TooSlowError, match="1 of its moves"):
                await topics.execute_plan(plan, batch_size=2, timeout=0)
            nursery.start_soon(partial(topics.execute_plan, plan, batch_size=2))
            await topics.execute_plan([Move(ORDERS, (2,), (3,))], batch_size=2, timeout=0)
        await until_requested(zk, orders(0, 1, 2))


@pytest.mark.slow
async def test_a_restart_of_the_target_does_not_lift_the_batch_size(zk, caplog):
    topics = Topics(zk)
    async with broker(zk, 1), trio.open_nursery() as nursery:
        await topics.create("orders", {0: [1], 1: [1], 2: [1]})
        for key in orders(0, 1, 2):
            await set_state(zk, 1, (1,), key)
        plan = [Move(key, (1,), (2,)) for key in orders(0, 1, 2)]
        async with broker(zk, 2):
            nursery.start_soon(partial(topics.execute_plan, plan, batch_size=1))
            await until_requested(zk, orders(0))
        await until(lambda: "broker 2 to register" in caplog.text or not nursery.child_tasks)
        assert (await topics.describe()).moving == [ORDERS]
        nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_moves_that_become_blocked_during_the_run_count_although_they_are_idle(zk, caplog):
    topics = Topics(zk)
    async with brokers(zk, 1, 3), trio.open_nursery() as nursery:
        await topics.create("orders", {0: [1, 2], 1: [1, 2]})
        for key in orders(0, 1):
            await set_state(zk, 1, (1, 2), key)
        plan = [Move(key, (1, 2), (3, 2)) for key in orders(0, 1)]
        async with broker(zk, 2):
            nursery.start_soon(partial(topics.execute_plan, plan, batch_size=1))
            await until_requested(zk, orders(0))
        await set_state(zk, 1, (1, 3))
        await until(lambda: "dead target" in caplog.text or not nursery.child_tasks)
        assert (await topics.describe()).moving == [ORDERS]
        nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_a_move_with_a_dead_follower_counts_until_its_copy_is_complete(zk):
    topics = Topics(zk)
    async with brokers(zk, 1, 3), trio.open_nursery() as nursery:
        await topics.create("orders", {number: [1, 2] for number in range(5)})
        for key in orders(0, 1, 2):
            await set_state(zk, 1, (1,), key)
        for key in orders(3, 4):
            await set_state(zk, -1, (2,), key)
        plan = await topics.plan_moves(drain=[1])
        for _ in range(2):
            with pytest.raises(trio.TooSlowError, match="2 of its moves are left"):
                await topics.execute_plan(plan, batch_size=1, timeout=0)
            assert sorted(await requested(zk)) == orders(0, 3, 4)
            plan = await topics.plan_moves(drain=[1])
        nursery.start_soon(partial(topics.execute_plan, plan, batch_size=1))
        await set_state(zk, 1, (1, 3))
        await until_requested(zk, orders(0, 1, 3, 4))
        await set_state(zk, 1, (1, 3), *orders(1))
        await until_requested(zk, orders(0, 1, 2, 3, 4))


@pytest.mark.slow
async def test_a_plan_passes_a_stopped_destination_and_waits_for_its_return(zk, caplog):
    topics = Topics(zk)
    async with brokers(zk, 1, 3), trio.open_nursery() as nursery:
        await topics.create("orders", {0: [1], 1: [1], 2: [1]})
        for key in orders(0, 1, 2):
            await set_state(zk, 1, (1,), key)
        plan = [Move(key, (1,), (target,)) for key, target in zip(orders(0, 1, 2), (3, 2, 3), strict=True)]
        async with broker(zk, 2):
            nursery.start_soon(partial(topics.execute_plan, plan, batch_size=1))
            await until_requested(zk, orders(0))
        await zk.delete(REQUEST)
        await until_requested(zk, orders(2))
        await zk.delete(REQUEST)
        await until(lambda: "broker 2 to register" in caplog.text)
        async with broker(zk, 2):
            await until_requested(zk, orders(1))


async def test_a_plan_refuses_a_destination_that_was_never_registered(zk):
    topics = Topics(zk)
    await topics.create("orders", {0: [1]})
    with pytest.raises(ValueError, match=r"registered brokers \[\], got \[77\]"):
        await topics.execute_plan([Move(ORDERS, (1,), (77,))], timeout=SECONDS)


async def test_a_move_that_blocks_kafkas_request_is_named(zk, caplog):
    topics = Topics(zk)
    async with broker(zk, 2), trio.open_nursery() as nursery:
        await zk.create("/controller", KAFKAS_CONTROLLER)
        await topics.create("orders", {0: [1], 1: [1]})
        await topics.reassign({ORDERS: [2]})
        nursery.start_soon(topics.execute_plan, await topics.plan_moves(drain=[1]))
        await until(lambda: "the move of orders-0, which has no leader" in caplog.text)
        await zk.delete(REQUEST)


async def test_an_old_plan_does_not_undo_later_changes(zk):
    topics = Topics(zk)
    async with brokers(zk, 2, 3):
        await topics.create("marked", {0: [1]})
        await topics.create("old", {0: [1]})
        await topics.create("orders", {0: [1], 1: [1]})
        plan = await topics.plan_moves(drain=[1])
        await topics.delete("marked")
        await zk.delete("/brokers/topics/old")
        await topics.reassign({ORDERS: [2, 3]})
        assert await topics.execute_plan(plan, timeout=SECONDS) == plan[:3]
        assert await requested(zk) == {ORDERS: (2, 3), plan[3].partition: plan[3].target}


@pytest.mark.slow
async def test_a_batch_that_does_not_fit_into_a_znode_is_divided(zk):
    name = "x" * 249
    async with broker(zk, 2), trio.open_nursery() as nursery:
        topics = Topics(zk)
        await topics.create(name, {number: [1] for number in range(4000)})
        plan = await topics.plan_moves(drain=[1])
        nursery.start_soon(lambda: topics.execute_plan(plan, batch_size=10_000))
        for batch in (plan[:2000], plan[2000:]):
            await until_requested(zk, [move.partition for move in batch])
            await zk.delete(REQUEST)


async def test_kafkas_controller_gets_one_batch_at_a_time(zk):
    topics = Topics(zk)
    async with broker(zk, 2), trio.open_nursery() as nursery:
        await zk.create("/controller", KAFKAS_CONTROLLER)
        await topics.create("orders", {0: [1], 1: [1], 2: [1]})
        await topics.reassign({ORDERS: [2]})
        plan = await topics.plan_moves(drain=[1])
        with pytest.raises(trio.TooSlowError, match="2 of its moves are left"):
            await topics.execute_plan(plan, timeout=0)
        nursery.start_soon(topics.execute_plan, plan)
        await zk.delete(REQUEST)
        await until_requested(zk, orders(1, 2))


# -- unclean elections ------------------------------------------------------------------------------------


@pytest.mark.slow
async def test_an_unclean_election_affects_one_partition(zk, caplog):
    topics = Topics(zk)
    async with brokers(zk, 2, 3):
        await topics.create("orders", {0: [1, 2, 3], 1: [1, 2, 3], 2: [1, 2, 3]})
        for key in orders(0, 1, 2):
            await set_state(zk, -1, (1,), key)
        async with controlled(zk):
            assert (await topics.elect_unclean(ORDERS)).isr == (2,)
            assert (await topics.elect_unclean(*orders(1), 3)).leader_epoch == 5
            assert "unclean election for orders-1 on request: broker 3" in caplog.text
            await topics.create("later", {0: [2]})
            await topics.wait_for_leaders("later", timeout=SECONDS)
            assert (await topics.describe()).offline == orders(2)
            assert (await topics.change_isr(ORDERS, leader=2, leader_epoch=5, add=[3])).isr == (2, 3)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("replicas", "state", "arguments", "message"),
    [
        ([1, 2], (2, (2,)), {}, "is not offline: broker 2 leads it"),
        ([1, 2], (1, (1, 2)), {}, "the controller can elect broker 2 without losing writes"),
        ([1, 3], (-1, (1,)), {}, r"none of the replicas \[1, 3\]"),
        ([1, 2], (-1, (1,)), {"broker": 1}, r"registered replicas \[2\], got 1"),
        ([1, 2], None, {"broker": 2}, "has no valid state"),
        ([1, 2], (-1, (1,)), {"leader_epoch": 9}, "also needs the broker"),
        ([1, 2], (-1, (1,)), {"broker": 2, "leader_epoch": 4}, r"greater than its current one \(4\), got 4"),
    ],
)
async def test_an_election_that_is_not_needed_or_not_possible_is_refused(
    zk, replicas, state, arguments, message
):
    topics = Topics(zk)
    async with broker(zk, 2):
        await topics.create("orders", {0: replicas})
        if state is not None:
            await set_state(zk, *state)
        before = await topics.states([ORDERS])
        with pytest.raises(ValueError, match=message):
            await topics.elect_unclean(ORDERS, **arguments)
        assert await topics.states([ORDERS]) == before


async def test_an_election_is_refused_for_an_unknown_partition_and_for_kafkas_controller(zk):
    topics = Topics(zk)
    await topics.create("orders", {0: [1]})
    with pytest.raises(NoNode, match="there is no partition orders-1"):
        await topics.elect_unclean(*orders(1))
    await zk.create("/controller", KAFKAS_CONTROLLER)
    with pytest.raises(ValueError, match=r"kafka-leader-election\.sh"):
        await topics.elect_unclean(ORDERS, 1, leader_epoch=9)


@pytest.mark.sampled
@pytest.mark.parametrize("state", ["led", "lost", "damaged"])
@pytest.mark.parametrize(("leader", "replicas"), [(2, (1, 2)), (3, (1, 2, 3))])
async def test_any_broker_can_be_elected_in_a_higher_epoch(zk, state, leader, replicas):
    topics = Topics(zk)
    await topics.create("orders", {0: [1, 2]})
    if state == "led":
        await set_state(zk, 1, (1, 2))
    elif state == "damaged":
        await zk.create(STATE, b"{", make_parents=True)
    assert await topics.elect_unclean(ORDERS, leader, leader_epoch=9) == PartitionState(
        leader, 9, 0, (leader,)
    )
    assert await topics.assignments() == {ORDERS: replicas}
    async with brokers(zk, 1, 2, 3), controlled(zk):
        view = await until_view(
            topics, lambda view: view.states[ORDERS].leader_epoch > 9 and not view.leaderless
        )
        assert view.states[ORDERS].isr == (leader,)


async def test_an_election_whose_reply_was_lost_is_made_once(hosts, zk):
    async with broker(zk, 2), open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as client:
        await Topics(zk).create("orders", {0: [1, 2]})
        await set_state(zk, -1, (1,))
        proxy.swallow_reply(Op.MULTI)
        elected = await Topics(client).elect_unclean(ORDERS)
        assert proxy.lost.is_set()
        assert elected == await Topics(zk).state(ORDERS) == PartitionState(2, 5, 0, (2,))


# -- waits ------------------------------------------------------------------------------------------------


@pytest.mark.slow
async def test_wait_for_leaders_ends_when_the_last_partition_has_one(zk):
    topics = Topics(zk)
    with pytest.raises(NoNode, match="there is no topic orders"):
        await topics.wait_for_leaders("orders")
    await topics.create("orders", {0: [2], 1: [1]})
    with pytest.raises(trio.TooSlowError, match="there is no controller"):
        await topics.wait_for_leaders("orders", timeout=0)
    async with controlled(zk), broker(zk, 1), trio.open_nursery() as nursery:
        nursery.start_soon(lambda: topics.wait_for_leaders("orders", timeout=SECONDS))
        await until_led(topics, 1, *orders(1))
        with pytest.raises(
            trio.TooSlowError, match="did not get its leaders within 0 s: orders-0 is offline"
        ):
            await topics.wait_for_leaders("orders", timeout=0)
        assert nursery.child_tasks
        async with broker(zk, 2):
            await until(lambda: not nursery.child_tasks)


@pytest.mark.slow
async def test_wait_for_moves_finds_a_move_that_no_request_lists(zk):
    async with brokers(zk, 1, 2), controlled(zk) as topics, trio.open_nursery() as nursery:
        await topics.create("orders", {0: [1], 1: [1]})
        await until_led(topics, 1)
        await topics.reassign({ORDERS: [2]})
        await until_view(topics, lambda view: view.topics["orders"].reassigning)
        await zk.delete(REQUEST)
        nursery.start_soon(lambda: topics.wait_for_moves(timeout=SECONDS))
        await topics.wait_for_moves(orders(1), timeout=0)
        with pytest.raises(trio.TooSlowError, match="orders-0 is waiting for broker 2 to catch up"):
            await topics.wait_for_moves([ORDERS], timeout=0)
        await topics.change_isr(ORDERS, leader=1, leader_epoch=0, add=[2])


async def test_wait_for_deletion_ends_when_the_name_is_free(zk):
    topics = Topics(zk)
    await topics.create("orders", {0: [1]})
    with pytest.raises(trio.TooSlowError, match="it is not marked for deletion"):
        await topics.wait_for_deletion("orders", timeout=0)
    await topics.delete("orders")
    with pytest.raises(trio.TooSlowError, match="there is no controller"):
        await topics.wait_for_deletion("orders", timeout=0)
    async with controlled(zk):
        await topics.wait_for_deletion("orders", timeout=SECONDS)
        await topics.create("orders", {0: [1]})


# -- a member that lags -----------------------------------------------------------------------------------


async def sees_the_move(topics):
    assert (await topics.describe()).moving == [ORDERS]


async def plans_from_its_target(topics):
    assert await topics.plan_moves(drain=[2]) == [Move(ORDERS, (2,), (1,))]


async def keeps_waiting(method, arguments, topics):
    with pytest.raises(trio.TooSlowError):
        await getattr(topics, method)(*arguments, timeout=0)


@pytest.mark.slow
@pytest.mark.parametrize(
    "check",
    [
        sees_the_move,
        plans_from_its_target,
        partial(keeps_waiting, "wait_for_leaders", ["orders"]),
        partial(keeps_waiting, "wait_for_moves", []),
        partial(keeps_waiting, "wait_for_deletion", ["orders"]),
    ],
)
async def test_an_operator_on_a_lagging_member_sees_earlier_changes(check):
    async with embedded_ensemble(tick_time=2) as ensemble:
        leader = await ensemble.wait_leader()
        follower = next(member for member in ensemble.members if member is not leader)
        async with (
            coord.connect(leader.connect_string, timeout=30) as zk,
            coord.connect(follower.connect_string, timeout=30) as behind,
            brokers(zk, 1, 2),
            trio.open_nursery() as nursery,
            lagging(follower),
        ):
            await Topics(zk).create("orders", {0: [1]})
            await Topics(zk).reassign({ORDERS: [2]})
            nursery.start_soon(check, Topics(behind))
            await trio.sleep(0.2)  # the duration of the lag


async def test_messages_use_the_singular_for_one_replica_or_move(zk):
    async with brokers(zk, 1, 2), controlled(zk) as topics:
        await topics.create("orders", {0: [1], 1: [1]})
        await until_led(topics, 1, *orders(1))
        with pytest.raises(ValueError, match="needs 1 replica,"):
            await topics.plan_moves(drain=[1, 2])
        plan = [Move(key, (1,), (2,)) for key in orders(0, 1)]
        with pytest.raises(trio.TooSlowError, match="1 of its moves is left"):
            await topics.execute_plan(plan, batch_size=1, timeout=0)
