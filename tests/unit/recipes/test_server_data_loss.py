"""A server that has lost its data issues the same session ids and zxids again. Clients must notice that."""

from __future__ import annotations

import pytest
import trio

import coord
from coord import Loss, SessionState
from coord.console.znodes import ChildListCache
from coord.recipes.kafka.broker_side.topic_records import TopicRecords
from coord.recipes.kafka.records import (
    PartitionState,
    TopicRecord,
    encode_state,
    encode_topic,
    state_path,
    topic_path,
)
from coord.recipes.party.layout import Member, PartyView
from coord.testing import embedded_server
from recipes import Cache, Election, GrantLost, Lock, Party, ReadWriteLock, Semaphore, Topics
from tests.support.data_loss import client_of_server_that_loses_its_data
from tests.support.recording import Recorder
from tests.support.waiting import time_limit, until

pytestmark = pytest.mark.usefixtures("autojump_clock")

EXCLUSIVE = {
    "Lock": lambda zk, policy: Lock(zk, "/job", policy=policy),
    "ReadWriteLock": lambda zk, policy: ReadWriteLock(zk, "/job", policy=policy).write,
    "Semaphore": lambda zk, policy: Semaphore(zk, "/job", 1, policy=policy),
    "Election": lambda zk, policy: Election(zk, "/job", policy=policy).lead(),
}


@pytest.mark.sampled
@pytest.mark.parametrize("policy", Loss)
@pytest.mark.parametrize("recipe", EXCLUSIVE)
async def test_the_holder_loses_its_grant_and_the_waiters_take_turns(recipe, policy):
    grants = []

    async def hold(task_status):
        async with EXCLUSIVE[recipe](zk, policy) as grant:
            task_status.started(grant)
            await trio.sleep_forever()

    async def hold_until_lost(task_status):
        with pytest.raises(GrantLost):
            await hold(task_status)

    async def take_turn():
        async with EXCLUSIVE[recipe](zk, policy) as grant:
            assert first.lost
            grants.append(grant)
            await trio.sleep(1)
            await grant.verify()
            assert grants[-1] is grant

    async with client_of_server_that_loses_its_data() as (zk, lose_data):
        with time_limit("each waiter has had its turn"):
            async with trio.open_nursery() as nursery:
                first = await nursery.start(hold_until_lost)
                for _ in range(3):
                    nursery.start_soon(take_turn)
                await trio.sleep(1)
                await lose_data()
    assert len(grants) == 3
    assert first.session_id not in [grant.session_id for grant in grants]


@pytest.mark.slow
async def test_a_member_rejoins_its_party():
    async with client_of_server_that_loses_its_data() as (zk, lose_data):
        party = Party(zk, "/party")
        async with party.join():
            session_id, generation = zk.session.id, zk.session.generation
            await lose_data()
            await until(lambda: zk.session.generation != generation)
            await until(party.members)
            assert zk.session.id != session_id


async def until_next_session(zk, generation):
    await until(
        lambda: zk.session.generation > generation and zk.session.state.value is SessionState.CONNECTED
    )


@pytest.mark.slow
async def test_each_session_has_a_new_id_and_discarded_sessions_are_closed():
    async with client_of_server_that_loses_its_data() as (zk, lose_data):
        ids = [zk.session.id]
        for generation in range(1, 5):
            await zk.create("/written")
            server = await lose_data()
            await until_next_session(zk, generation)
            assert zk.session.generation == generation + 1
            assert server.sessions() == (zk.session.id,)
            ids.append(zk.session.id)
    assert len(set(ids)) == 5


@pytest.mark.slow
async def test_a_view_of_lost_topics_is_stale():
    async with client_of_server_that_loses_its_data() as (zk, lose_data):
        await Topics(zk).create("orders", {0: [1]})
        view = await Topics(zk).view()
        assert not view.stale
        await lose_data()
        await until_next_session(zk, 1)
        assert view.stale


@pytest.fixture(params=[1, 0], ids=["other timestamps", "same timestamps"])
def pause(request):
    """In virtual time, two servers give their writes the same timestamps unless time passes in between."""
    return request.param


async def write_settings(zk, number):
    await zk.create("/settings", b"db%d" % number)
    await zk.create(f"/settings/child{number}")


@pytest.mark.slow
async def test_watches_yield_a_new_value_with_the_same_zxids(pause):
    async with (
        client_of_server_that_loses_its_data(write_settings, pause) as (zk, lose_data),
        zk.watch_data("/settings") as nodes,
        zk.watch_exists("/settings") as stats,
    ):
        old = await nodes.receive()
        await stats.receive()
        await lose_data()
        with time_limit("both watches have yielded"):
            new = await nodes.receive()
            assert await stats.receive() == new.stat
    assert new.data == b"db2"
    assert new.stat.mzxid == old.stat.mzxid
    assert (new.stat == old.stat) == (pause == 0)


@pytest.mark.slow
async def test_a_cache_gets_new_values_and_children_with_the_same_zxids(pause):
    async with (
        client_of_server_that_loses_its_data(write_settings, pause) as (zk, lose_data),
        Cache(zk, "/settings") as cache,
    ):
        await lose_data()
        await until(lambda: list(cache) == ["/settings", "/settings/child2"])
        assert cache["/settings"].data == b"db2"


@pytest.mark.slow
async def test_the_console_lists_new_children_with_the_same_zxids(pause):
    cache = ChildListCache()
    async with client_of_server_that_loses_its_data(write_settings, pause) as (zk, lose_data):
        assert (await cache.get(zk, "/settings")).names == ["child1"]
        await lose_data()
        await until_next_session(zk, 1)
        assert (await cache.get(zk, "/settings")).names == ["child2"]


@pytest.mark.slow
async def test_a_semaphore_obeys_a_new_limit_with_the_same_zxid(pause):
    async def store_limit(zk, number):
        await zk.create("/job", b"5" if number == 1 else b"1")

    async with client_of_server_that_loses_its_data(store_limit, pause) as (zk, lose_data):
        semaphore = Semaphore(zk, "/job", None)
        async with semaphore:
            pass
        await lose_data()
        await until_next_session(zk, 1)
        async with Semaphore(zk, "/job", None):
            with pytest.raises(trio.WouldBlock):
                async with semaphore.acquire(wait=False):
                    pass


@pytest.mark.slow
async def test_topics_with_the_same_zxids_are_read_again(pause):
    async def write_topic(zk, broker):
        await zk.create(topic_path("orders"), encode_topic(TopicRecord({0: (broker,)})), make_parents=True)
        state = PartitionState(leader=broker, leader_epoch=0, isr=(broker,), controller_epoch=1)
        await zk.create(state_path("orders", 0), encode_state(state), make_parents=True)

    async with client_of_server_that_loses_its_data(write_topic, pause) as (zk, lose_data):
        records = TopicRecords(zk, "")
        async with Topics(zk).watch() as views:
            (partition,) = (await views.receive()).led_by(1)
            assert await records.read(["orders"]) == {"orders": TopicRecord({0: (1,)})}
            await lose_data()
            with time_limit("the new view has arrived"):
                view = await views.receive()
        assert view.led_by(2) == [partition]
        assert await records.read(["orders"]) == {"orders": TopicRecord({0: (2,)})}


def test_a_member_with_the_same_czxid_in_another_session_has_joined_again():
    old = Member("a", b"", session_id=1, czxid=5)
    new = Member("a", b"", session_id=2, czxid=5)
    view = PartyView(frozenset([new])).after(PartyView(frozenset([old])))
    assert (view.joined, view.left) == ({new}, {old})


@pytest.mark.slow
async def test_an_ordinary_expiry_causes_no_event_and_no_additional_request():
    async def requests_of_an_attempt():
        seen.events.clear()
        async with semaphore.acquire(wait=False):
            pass
        await trio.sleep(1)
        return [event[1] for event in seen.of("request_ended")]

    seen = Recorder()
    async with embedded_server() as server, coord.connect(server.connect_string, observer=seen) as zk:
        await write_settings(zk, 1)
        semaphore = Semaphore(zk, "/job", 2)
        await requests_of_an_attempt()
        before = await requests_of_an_attempt()
        async with zk.watch_data("/settings") as nodes, zk.watch_exists("/settings") as stats:
            await nodes.receive()
            await stats.receive()
            await server.expire_session(zk)
            await until_next_session(zk, 1)
            for states in (nodes, stats):
                with pytest.raises(trio.TooSlowError), trio.fail_after(5):
                    await states.receive()
        assert (await requests_of_an_attempt()).count("get") == before.count("get") == 0
