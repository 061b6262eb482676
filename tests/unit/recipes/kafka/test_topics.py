"""Topics for brokers and operators: create them, request changes, report in-sync replicas, and watch.

Pitfall 15: cannot occur, since none of these znodes is a container.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack

import pytest
import trio
import trio.testing

import coord
from coord import ACL, Client, Id, NodeExists, NoNode, Perms, RequestTooLarge, SessionExpired
from coord.recipes.kafka.records import decode_reassignment, encode_topic
from coord.wire.records import Op
from recipes import BrokerRegistry, NotLeader, PartitionState, TopicPartition, TopicRecord, Topics, TopicsView
from tests.support.proxy import open_proxy
from tests.support.waiting import time_limit
from tests.unit.recipes.faults import cancel_everywhere, open_world
from tests.unit.recipes.kafka.kafka_cluster import ORDERS, broker, end_session, info, written

STATE = "/brokers/topics/orders/partitions/0/state"
REQUEST = "/admin/reassign_partitions"
LED_BY_1 = b'{"version":1,"leader":1,"leader_epoch":0,"controller_epoch":1,"isr":[1]}'


# -- create, add, delete --------------------------------------------------------------------------------


async def test_a_topic_has_kafkas_format(zk: Client) -> None:
    topics = Topics(zk, chroot="/kafka/")
    await topics.create("orders", {1: [2, 1], 0: [1, 2]})
    record = await written(zk, "/kafka/brokers/topics/orders")
    topic_id = record.pop("topic_id")
    assert record == {
        "version": 3,
        "partitions": {"0": [1, 2], "1": [2, 1]},
        "adding_replicas": {},
        "removing_replicas": {},
    }
    assert re.fullmatch(r"[\w][\w-]{21}", topic_id)
    with pytest.raises(NodeExists):
        await topics.create("orders", {0: [1]})


async def test_an_existing_topic_is_reported_while_its_brokers_are_down(zk: Client) -> None:
    topics = Topics(zk)
    await topics.create("orders", {0: [1, 2]})
    with pytest.raises(NodeExists, match="orders already exists"):
        await topics.create("orders", partitions=1, replication=2)
    with pytest.raises(ValueError, match="the number of brokers"):
        await topics.create("other", partitions=1, replication=2)
    with pytest.raises(ValueError, match="replication"):
        await topics.create("orders", partitions=1, replication=0)


@pytest.mark.slow
async def test_data_that_are_too_large_are_refused(autojump_clock: trio.testing.MockClock) -> None:
    many = {number: [1] for number in range(100_000)}
    async with open_world(1) as world:
        topics = Topics(world.members[0].zk)
        await topics.create("small", {0: [1]})
        await topics.create("x" * 249, {number: [1] for number in range(4000)})
        targets = {TopicPartition("x" * 249, number): [1] for number in range(4000)}
        requests: list[Callable[[], Awaitable[None]]] = [
            lambda: topics.create("orders", many),
            lambda: topics.add_partitions("small", {1 + number: [1] for number in many}),
            lambda: topics.reassign(targets),
        ]
        for request in requests:
            with time_limit("the oversized request is refused", 100), pytest.raises(RequestTooLarge):
                await request()


@pytest.mark.parametrize("name", ["", ".", "..", "a/b", "a b", "ä", "x" * 250])
async def test_names_that_kafka_would_refuse(zk: Client, name: str) -> None:
    with pytest.raises(ValueError, match="a topic name must have"):
        await Topics(zk).create(name, {0: [1]})
    with pytest.raises(ValueError, match="a topic name must have"):
        await Topics(zk).add_partitions(name, {1: [1]})
    with pytest.raises(ValueError, match="a topic name must have"):
        await Topics(zk).delete(name)


async def test_a_name_must_not_collide_or_be_marked_for_deletion(zk: Client) -> None:
    topics = Topics(zk)
    for name in ("shop.orders", "shop-orders", "shop_users"):
        await topics.create(name, {0: [1]})
    with pytest.raises(ValueError, match=r"'shop_orders' collides with 'shop\.orders'"):
        await topics.create("shop_orders", {0: [1]})
    await zk.create("/brokers/topics/shop_orders")  # an earlier version allowed this
    with pytest.raises(NodeExists):
        await topics.create("shop.orders", {0: [1]})
    await zk.create("/admin/delete_topics/doomed", make_parents=True)
    with pytest.raises(NodeExists, match="being deleted"):
        await topics.create("doomed", {0: [1]})


@pytest.mark.slow
async def test_small_topics_are_spread_over_all_brokers_and_racks(zk: Client) -> None:
    topics, racks = Topics(zk), {1: "a", 2: "a", 3: "b", 4: "b"}
    with pytest.raises(ValueError, match=r"the number of brokers \(0\)"):
        await topics.create("orders", partitions=1, replication=1)
    with pytest.raises(TypeError, match="either an assignment"):
        await topics.create("orders", {0: [1]}, partitions=1)
    async with AsyncExitStack() as stack:
        for broker_id, rack in racks.items():
            await stack.enter_async_context(BrokerRegistry(zk).register(info(broker_id, rack)))
        for number in range(40):  # the chance that a broker leads nothing is 4 / 2**40
            await topics.create(f"topic{number}", partitions=2, replication=2)
    assigned = (await topics.assignments()).values()
    assert {replicas[0] for replicas in assigned} == set(racks)
    assert all({racks[replica] for replica in replicas} == {"a", "b"} for replicas in assigned)


@pytest.mark.parametrize(
    ("assignment", "reason"),
    [
        ({}, "at least one partition"),
        ({"0": [1]}, "a partition number"),
        ({1: [1]}, "numbered consecutively"),
        ({0: [1], 2: [1]}, "numbered consecutively"),
        ({0: []}, "distinct broker ids"),
        ({0: [1, 1]}, "distinct broker ids"),
        ({0: [-1]}, "a broker id"),
        ({0: [2**31]}, "a broker id"),
        ({0: [1.0]}, "a broker id"),
        ({0: "12"}, "a broker id"),
        ({0: [1], 1: [1, 2]}, "the same number"),
    ],
)
async def test_assignments_that_kafka_would_refuse(
    zk: Client, assignment: dict[int, list[int]], reason: str
) -> None:
    with pytest.raises(ValueError, match=reason):
        await Topics(zk).create("orders", assignment)
    assert await Topics(zk).records() == {}


async def test_adding_partitions_keeps_everything_else(zk: Client) -> None:
    topics = Topics(zk)
    await zk.create("/brokers/topics/old", b'{"version":1,"partitions":{"0":[1,2]}}', make_parents=True)
    data = (
        b'{"version":3,"partitions":{"0":[1,2,3]},"adding_replicas":{"0":[3]},'
        b'"removing_replicas":{"0":[1]},"topic_id":"ikAub9q6QcW9qUakngNwfQ"}'
    )
    await zk.create("/brokers/topics/orders", data)
    await topics.add_partitions("old", {1: [2, 1]})
    await topics.add_partitions("orders", {1: [2, 3], 2: [3, 1]})
    found = {topic: record for topic, (record, _) in (await topics.records()).items()}
    assert found == {
        "old": TopicRecord({0: (1, 2), 1: (2, 1)}),
        "orders": TopicRecord(
            {0: (1, 2, 3), 1: (2, 3), 2: (3, 1)}, {0: (3,)}, {0: (1,)}, "ikAub9q6QcW9qUakngNwfQ"
        ),
    }
    assert (await written(zk, "/brokers/topics/old"))["version"] == 2
    with pytest.raises(ValueError, match="consecutively from 3"):
        await topics.add_partitions("orders", {2: [1]})
    with pytest.raises(NoNode):
        await topics.add_partitions("missing", {0: [1]})


async def test_added_partitions_need_the_topics_replication_and_known_brokers(zk: Client) -> None:
    topics = Topics(zk)
    await topics.create("orders", {0: [1, 2]})
    async with broker(zk, 3):
        with pytest.raises(ValueError, match=r"the same number of replicas \(2\), but partition 1 has 1"):
            await topics.add_partitions("orders", {1: [1]})
        with pytest.raises(ValueError, match=r"registered brokers \[3\], got \[33\]"):
            await topics.add_partitions("orders", {1: [1, 33]})
        await topics.add_partitions("orders", {1: iter([1, 3])})
    assert list((await topics.assignments()).values()) == [(1, 2), (1, 3)]


async def test_two_clients_that_add_partitions_do_not_overwrite_each_other(hosts: str, zk: Client) -> None:
    await Topics(zk).create("orders", {0: [0, 1, 2, 3, 4]})
    refused = 0

    async def add(broker_id: int) -> None:
        nonlocal refused
        try:
            await Topics(zk).add_partitions("orders", {1: [(broker_id + n) % 5 for n in range(5)]})
        except ValueError:
            refused += 1

    async with trio.open_nursery() as nursery:
        for broker_id in range(5):
            nursery.start_soon(add, broker_id)
    assert refused == 4
    assert len(await Topics(zk).assignments()) == 2


async def test_deleting_creates_one_marker(zk: Client) -> None:
    topics = Topics(zk)
    with pytest.raises(NoNode):
        await topics.delete("orders")
    await topics.create("orders", {0: [1]})
    await topics.delete("orders")
    await topics.delete("orders")
    assert await zk.children("/admin/delete_topics") == ["orders"]


async def test_requests_have_kafkas_format(zk: Client) -> None:
    topics = Topics(zk)
    await topics.create("orders", {0: [1], 1: [2]})
    async with broker(zk, 3), broker(zk, 4):
        await topics.reassign({TopicPartition("orders", 1): [3, 4]})
    assert await written(zk, "/admin/reassign_partitions") == {
        "version": 1,
        "partitions": [{"topic": "orders", "partition": 1, "replicas": [3, 4]}],
    }
    await topics.elect_preferred()
    assert await written(zk, "/admin/preferred_replica_election") == {
        "version": 1,
        "partitions": [{"topic": "orders", "partition": 0}, {"topic": "orders", "partition": 1}],
    }
    with pytest.raises(NodeExists):
        await topics.elect_preferred([ORDERS])
    with pytest.raises(ValueError, match="orders-0"):
        await topics.reassign({ORDERS: []})


async def test_an_invalid_reassignment_submits_nothing(zk: Client) -> None:
    topics, other = Topics(zk), TopicPartition("orders", 1)
    await topics.create("orders", {0: [1, 2], 1: [1, 2]})
    async with broker(zk, 3):
        with pytest.raises(ValueError, match=r"registered brokers \[3\], got \[33\]"):
            await topics.reassign({ORDERS: [1, 3], other: [1, 33]})
        for unknown in (TopicPartition("orders", 2), TopicPartition("missing", 0)):
            with pytest.raises(NoNode, match=f"no partition {unknown}"):
                await topics.reassign({ORDERS: [1, 3], unknown: [3]})
        assert await zk.exists(REQUEST) is None
        await topics.reassign({ORDERS: iter([1, 3])})  # broker 1 is down, but it is not a new replica
    assert await requested(zk) == {ORDERS: (1, 3)}


async def requested(zk: Client) -> dict[TopicPartition, tuple[int, ...]]:
    return decode_reassignment((await zk.get(REQUEST))[0])


async def test_concurrent_reassignments_are_merged_and_can_be_cancelled(zk: Client) -> None:
    topics, partitions = Topics(zk), [TopicPartition("orders", number) for number in range(4)]
    await topics.create("orders", {number: [1, 2] for number in range(5)})
    assert await topics.cancel_reassignment() == []
    async with trio.open_nursery() as nursery:
        for which in partitions:
            nursery.start_soon(topics.reassign, {which: [2]})
    assert await requested(zk) == dict.fromkeys(partitions, (2,))
    assert await topics.cancel_reassignment(iter([ORDERS, TopicPartition("orders", 4)])) == [ORDERS]
    assert await requested(zk) == dict.fromkeys(partitions, (2,)) | {ORDERS: (1, 2)}
    assert await topics.cancel_reassignment() == partitions[1:]


@pytest.mark.slow
async def test_a_request_that_was_created_again_is_not_overwritten(hosts: str, zk: Client) -> None:
    done, theirs, ours = (TopicPartition("orders", number) for number in range(3))
    await Topics(zk).create("orders", {number: [1, 2] for number in range(3)})
    await Topics(zk).reassign({done: [1]})
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as client:
        held = proxy.hold(Op.MULTI)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(Topics(client).reassign, {ours: [1]})
            await held.wait()
            await zk.delete(REQUEST)  # as the controller does
            await Topics(zk).reassign({theirs: [1]})
            proxy.let_pass()
    assert (await requested(zk)).keys() == {theirs, ours}


async def test_only_merging_needs_the_permission_to_write_to_admin(zk: Client) -> None:
    topics = Topics(zk)
    await topics.create("orders", {0: [1, 2]})
    await zk.create("/admin", acl=[ACL(Perms.READ | Perms.CREATE | Perms.DELETE, Id("world", "anyone"))])
    await topics.reassign({ORDERS: [2]})
    with pytest.raises(NodeExists, match="permission to write"):
        await topics.reassign({ORDERS: [1]})
    assert await requested(zk) == {ORDERS: (2,)}


async def test_kafkas_controller_gets_no_changes_that_it_would_miss(zk: Client) -> None:
    topics = Topics(zk)
    await zk.create("/controller", b'{"version":2,"brokerid":1,"timestamp":"1","kraftControllerEpoch":-1}')
    await topics.create("orders", {0: [1, 2]})
    await topics.reassign({ORDERS: [2]})
    with pytest.raises(NodeExists, match="Kafka's controller"):
        await topics.reassign({ORDERS: [1]})
    await zk.set("/brokers/topics/orders", encode_topic(TopicRecord({0: (2, 1)}, {}, {0: (1,)})))
    with pytest.raises(ValueError, match="during its reassignment"):
        await topics.add_partitions("orders", {1: [1]})
    assert await requested(zk) == {ORDERS: (2,)}


# -- lost replies -----------------------------------------------------------------------------------------

Change = Callable[[Topics], Awaitable[object]]
CHANGES: dict[str, tuple[int, Change]] = {
    "create": (Op.CREATE, lambda topics: topics.create("new", {0: [1]})),
    "add_partitions": (Op.SET_DATA, lambda topics: topics.add_partitions("orders", {1: [2, 1]})),
    "delete": (Op.MULTI, lambda topics: topics.delete("orders")),
    "reassign": (Op.MULTI, lambda topics: topics.reassign({ORDERS: [2, 1]})),
    "elect_preferred": (Op.CREATE, lambda topics: topics.elect_preferred([ORDERS])),
    "change_isr": (Op.MULTI, lambda topics: topics.change_isr(ORDERS, leader=1, leader_epoch=0, add={2})),
}


async def done(zk: Client) -> dict[str, bool]:
    """The changes that have been made, and each only once."""
    topics = Topics(zk)
    state = await topics.state(ORDERS)
    notes = await zk.children("/isr_change_notification")
    records = await topics.records()
    return {
        "create": "new" in records,
        "add_partitions": len(records["orders"][0].replicas) == 2 and records["orders"][1] == 1,
        "delete": await zk.children("/admin/delete_topics") == ["orders"],
        "reassign": await zk.exists("/admin/reassign_partitions") is not None,
        "elect_preferred": await zk.exists("/admin/preferred_replica_election") is not None,
        "change_isr": state == PartitionState(1, 0, 1, (1, 2)) and len(notes) == 1,
    }


async def prepare(zk: Client) -> None:
    for path in ("/admin/delete_topics", "/isr_change_notification", "/brokers/topics"):
        await zk.ensure_path(path)
    await Topics(zk).create("orders", {0: [1, 2]})
    await zk.create(STATE, LED_BY_1, make_parents=True)


@pytest.mark.sampled
@pytest.mark.parametrize("session", ["kept", "lost"])
@pytest.mark.parametrize("change", CHANGES)
async def test_a_change_whose_reply_was_lost_is_made_once(
    hosts: str, zk: Client, change: str, session: str
) -> None:
    op, do = CHANGES[change]
    async with broker(zk, 1), broker(zk, 2), open_proxy(hosts) as proxy:
        await prepare(zk)
        async with coord.connect(proxy.hosts, timeout=30) as client, trio.open_nursery() as nursery:
            proxy.swallow_reply(op, then_closed=session == "lost")
            nursery.start_soon(ignoring, SessionExpired if change == "change_isr" else (), do, Topics(client))
            await proxy.lost.wait()
            if session == "lost":
                await end_session(hosts, client)
                proxy.reopen()
        assert [name for name, is_done in (await done(zk)).items() if is_done] == [change]


async def ignoring(error: type[Exception] | tuple[()], do: Change, topics: Topics) -> None:
    try:
        await do(topics)
    except error:
        pass


async def test_a_topic_that_another_client_has_created_is_not_ours(hosts: str, zk: Client) -> None:
    await zk.ensure_path("/brokers/topics")
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as client:
        await Topics(zk).create("orders", {0: [1]})
        proxy.swallow_reply(Op.CREATE)  # the lost reply says that the topic exists
        with pytest.raises(NodeExists):
            await Topics(client).create("orders", {0: [1]})
        assert proxy.lost.is_set()


async def test_a_request_of_another_client_is_not_ours(hosts: str, zk: Client) -> None:
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as client:
        await Topics(zk).elect_preferred([ORDERS])
        proxy.swallow_reply(Op.CREATE)
        with pytest.raises(NodeExists):
            await Topics(client).elect_preferred([TopicPartition("orders", 1)])
        assert proxy.lost.is_set()


async def test_a_topic_that_is_deleted_before_the_reply_counts_as_deleted(hosts: str, zk: Client) -> None:
    await prepare(zk)
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as client:
        proxy.swallow_reply(Op.MULTI, then_closed=True)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(Topics(client).delete, "orders")
            await proxy.lost.wait()
            await zk.delete("/admin/delete_topics/orders")  # as the controller does
            await zk.delete_recursive("/brokers/topics/orders")
            proxy.reopen()
    assert await zk.children("/admin/delete_topics") == []


@pytest.mark.slow
@pytest.mark.parametrize("change", CHANGES)
async def test_a_cancelled_change_is_made_or_not(change: str, autojump_clock: trio.testing.MockClock) -> None:
    _, do = CHANGES[change]
    outcomes = set()
    async with open_world(0) as world:
        zk = world.zk

        async def attempt() -> None:
            await do(Topics(zk))

        async def look_and_begin_afresh() -> None:
            await zk.sync()
            outcomes.add((await done(zk))[change])
            for path in ("/admin", "/brokers/topics", "/isr_change_notification"):
                await zk.delete_recursive(path)
            await prepare(zk)

        async with broker(zk, 1), broker(zk, 2):
            await prepare(zk)
            with trio.CancelScope() as before:
                before.cancel()
                await attempt()
            await look_and_begin_afresh()
            # From then on it may be applied whenever it is cancelled: a single request is sent at once.
            assert await cancel_everywhere(attempt, look_and_begin_afresh) > 2
    assert outcomes == {True, False}


# -- changes by a leader ----------------------------------------------------------------------------------


async def test_a_leader_changes_the_replicas_in_sync(zk: Client) -> None:
    topics = Topics(zk)
    async with broker(zk, 1), broker(zk, 2):
        await prepare(zk)
        grown = await topics.change_isr(ORDERS, leader=1, leader_epoch=0, add=iter([2, 3]))
        assert grown == PartitionState(1, 0, 1, (1, 2))  # in the same leader epoch; 3 is not a replica
        assert await topics.state(ORDERS) == grown
        assert await topics.change_isr(ORDERS, leader=1, leader_epoch=0, add=[2]) == grown
        shrunk = await topics.change_isr(ORDERS, leader=1, leader_epoch=0, remove=[1, 2])
        assert shrunk == PartitionState(1, 0, 1, (1,))  # a leader cannot remove itself
    notes = await zk.children("/isr_change_notification")
    assert len(notes) == 2  # and none for calls that changed nothing
    assert await written(zk, f"/isr_change_notification/{notes[0]}") == {
        "version": 1,
        "partitions": [{"topic": "orders", "partition": 0}],
    }


async def test_only_the_present_leader_may_do_so(zk: Client) -> None:
    await prepare(zk)
    topics = Topics(zk)
    await zk.set(STATE, LED_BY_1.replace(b"[1]", b"[1,2]"))
    with pytest.raises(NotLeader, match="broker 1 is not registered"):
        await topics.change_isr(ORDERS, leader=1, leader_epoch=0, remove=[2])
    async with broker(zk, 1), broker(zk, 2):
        with pytest.raises(NotLeader, match="broker 1 has restarted"):
            await topics.change_isr(ORDERS, leader=1, leader_epoch=0, remove=[2])
        for leader, epoch in ((2, 0), (1, 1), (1, -1)):
            with pytest.raises(NotLeader, match="orders-0"):
                await topics.change_isr(ORDERS, leader=leader, leader_epoch=epoch, remove=[2])
        with pytest.raises(NotLeader, match="orders-7"):
            await topics.change_isr(TopicPartition("orders", 7), leader=1, leader_epoch=0, add=[2])
    assert await topics.state(ORDERS) == PartitionState(1, 0, 1, (1, 2))


async def test_brokers_that_are_gone_or_leaving_are_not_added(zk: Client) -> None:
    topics = Topics(zk)
    async with broker(zk, 1):
        await prepare(zk)
        assert (await topics.change_isr(ORDERS, leader=1, leader_epoch=0, add=[2])).isr == (1,)
        async with broker(zk, 2) as me:
            path = f"/admin/controlled_shutdown/2-{me.epoch}"
            await zk.create(path, b"{}", ephemeral=True, make_parents=True)
            assert (await topics.change_isr(ORDERS, leader=1, leader_epoch=0, add=[2])).isr == (1,)
            await zk.delete(path)
            assert (await topics.change_isr(ORDERS, leader=1, leader_epoch=0, add=[2])).isr == (1, 2)


async def test_a_leaders_write_does_not_hide_the_restart_of_a_follower(zk: Client) -> None:
    topics = Topics(zk)
    async with broker(zk, 1), broker(zk, 3):
        await topics.create("orders", {0: [1, 2, 3]})
        await zk.create(STATE, LED_BY_1.replace(b"[1]", b"[1,2]"), make_parents=True)
        async with broker(zk, 2):
            assert (await topics.change_isr(ORDERS, leader=1, leader_epoch=0, add=[3])).isr == (1, 3)


@pytest.mark.slow
async def test_simultaneous_changes_are_all_applied(zk: Client) -> None:
    others = range(2, 7)
    async with AsyncExitStack() as stack:
        for broker_id in (1, *others):
            await stack.enter_async_context(broker(zk, broker_id))
        await prepare(zk)
        await zk.set("/brokers/topics/orders", encode_topic(TopicRecord({0: (1, *others)})))

        async def add(broker_id: int) -> None:
            await Topics(zk).change_isr(ORDERS, leader=1, leader_epoch=0, add=[broker_id])

        async with trio.open_nursery() as nursery:
            for broker_id in others:
                nursery.start_soon(add, broker_id)
    state = await Topics(zk).state(ORDERS)
    assert state is not None
    assert set(state.isr) == {1, *others}
    assert len(await zk.children("/isr_change_notification")) == len(others)


# -- watching ---------------------------------------------------------------------------------------------


async def test_views_show_topics_and_leaders(hosts: str, zk: Client) -> None:
    async with coord.connect(hosts, timeout=30) as watcher, Topics(watcher).watch() as views:
        with time_limit("the views show each change", 10):
            assert await anext(views) == TopicsView({}, {})
            await Topics(zk).create("orders", {0: [1, 2]})
            view = await anext(views)
            assert (list(view.topics), view.states, view.leaderless) == (["orders"], {}, [ORDERS])
            await end_session(hosts, watcher)
            await zk.ensure_path(STATE)
            await zk.set(STATE, LED_BY_1)
            while not view.states:
                view = await anext(views)
            assert (view.led_by(1), view.led_by(2), view.leaderless) == ([ORDERS], [], [])
            await zk.delete_recursive("/brokers/topics/orders")
            while view.topics:
                view = await anext(views)
            assert view == TopicsView({}, {})


async def test_unreadable_records_are_left_out(zk: Client) -> None:
    await prepare(zk)
    await zk.create("/brokers/topics/broken", b"garbage")
    await zk.set(STATE, b"garbage")
    topics = Topics(zk)
    assert list(await topics.records()) == ["orders"]
    assert await topics.states([ORDERS]) == {ORDERS: (None, 1)}
    async with topics.watch() as views:
        assert (await anext(views)).states == {}


@pytest.mark.parametrize("change", ["create", "extend"])
async def test_the_watch_of_the_records_fires_for_a_new_or_changed_topic(zk, change):
    topics = Topics(zk)
    await topics.create("orders", {0: [1]})
    with zk.watch() as watch:
        await topics.records(watch)
        if change == "create":
            await topics.create("audit", {0: [1]})
        else:
            await topics.add_partitions("orders", {1: [1]})
        assert watch.ready
