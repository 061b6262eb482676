"""A topic view becomes correct again after a repaired ACL, a cancelled wait or a recreated znode."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass

import pytest
import trio

import coord
from coord import CREATOR_ACL, OPEN_ACL, Client, States
from coord.recipes.kafka.records import (
    TOPICS,
    encode_state,
    encode_topic,
    partition_path,
    state_path,
    topic_path,
)
from coord.recipes.kafka.topic_cache import UNREADABLE_SECONDS
from coord.testing import EmbeddedServer, embedded_server
from coord.wire.records import Op
from recipes import PartitionState, TopicPartition, TopicRecord, Topics, TopicsView, WrongCluster
from tests.support.proxy import Proxy, open_proxy
from tests.support.waiting import time_limit

pytestmark = pytest.mark.usefixtures("autojump_clock")

RECORD = encode_topic(TopicRecord({0: (1,)}))
STATE = encode_state(PartitionState(1, 0, 1, (1,)))
OLD = TopicPartition("old", 0)
SOON_SECONDS = 2 * UNREADABLE_SECONDS


@dataclass
class Scene:
    """A watcher of the topics, which reaches the server through a proxy and lacks the admin's identity."""

    server: EmbeddedServer
    admin: Client
    proxy: Proxy
    zk: Client
    views: States[TopicsView]
    view: TopicsView

    async def follow_for(self, seconds: float) -> None:
        with trio.move_on_after(seconds):
            while True:
                self.view = await anext(self.views)

    async def follow_until(self, condition: Callable[[TopicsView], object]) -> None:
        with time_limit("the expected view is received", SOON_SECONDS):
            while not condition(self.view):
                self.view = await anext(self.views)

    async def assert_only_pings(self) -> None:
        await self.follow_for(SOON_SECONDS)
        self.proxy.requests.clear()
        await self.follow_for(100)
        assert set(self.proxy.requests) == {Op.PING}


@asynccontextmanager
async def watched(chroot: str = "") -> AsyncIterator[Scene]:
    async with embedded_server() as server:
        async with coord.connect(server.connect_string) as root:
            await root.ensure_path(chroot + TOPICS)
        hosts = server.connect_string + chroot
        async with (
            coord.connect(hosts, auth=[("digest", "owner:password")], timeout=30) as admin,
            open_proxy(hosts) as proxy,
            coord.connect(proxy.hosts, timeout=30) as zk,
        ):
            await admin.create(topic_path(OLD.topic), RECORD)
            await admin.create(state_path(*OLD), STATE, make_parents=True)
            async with Topics(zk).watch() as views:
                yield Scene(server, admin, proxy, zk, views, await anext(views))


@pytest.mark.slow
@pytest.mark.parametrize("chroot", ["", "/app"])
@pytest.mark.parametrize("seconds_until_repair", [0, 100])
async def test_a_topic_appears_after_each_repair_of_an_acl(chroot: str, seconds_until_repair: int) -> None:
    async with watched(chroot) as scene:
        for name in ("first", "second"):
            await scene.admin.create(topic_path(name), RECORD, acl=CREATOR_ACL)
            await scene.follow_for(seconds_until_repair)
            await scene.admin.set_acl(topic_path(name), OPEN_ACL)
            await scene.follow_until(lambda view, name=name: name in view.topics)
        await scene.assert_only_pings()


@pytest.mark.slow
async def test_znodes_that_were_created_unreadable_are_not_polled() -> None:
    async with watched() as scene:
        await scene.admin.create(topic_path("private"), RECORD, acl=CREATOR_ACL)
        await scene.admin.create(topic_path("new"), RECORD)
        await scene.admin.ensure_path(partition_path("new", 0))
        await scene.follow_for(1)
        await scene.admin.create(state_path("new", 0), STATE, acl=CREATOR_ACL)
        await scene.assert_only_pings()


@pytest.mark.slow
async def test_a_cancelled_search_for_topics_delays_no_event_and_is_repeated() -> None:
    async with watched() as scene:
        held = scene.proxy.hold(Op.GET_CHILDREN)
        await scene.admin.create(topic_path("new"), RECORD, acl=CREATOR_ACL)
        await scene.admin.set_acl(topic_path("new"), OPEN_ACL)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(scene.follow_for, 100)
            with time_limit("the topics are listed", 60):
                await held.wait()
            nursery.cancel_scope.cancel()
        scene.proxy.let_pass()
        await scene.admin.set(state_path(*OLD), encode_state(PartitionState(1, 7, 1, (1,))))
        await scene.follow_until(lambda view: view.states[OLD].leader_epoch == 7)
        assert scene.proxy.requests.count(Op.GET_CHILDREN) == 2  # including that of the first load
        await scene.follow_until(lambda view: "new" in view.topics)


@pytest.mark.slow
async def test_a_view_waits_after_it_has_reported_another_cluster() -> None:
    async with watched() as scene:
        await scene.admin.create("/cluster/id", b'{"version":"1","id":"first"}', make_parents=True)
        await scene.admin.create(topic_path("new"), RECORD)
        await scene.follow_until(lambda view: "new" in view.topics)
        await scene.admin.set("/cluster/id", b'{"version":"1","id":"second"}')
        scene.proxy.cut()
        with pytest.raises(WrongCluster):
            await scene.follow_for(SOON_SECONDS)
        await scene.assert_only_pings()


async def test_a_topic_disappears_although_its_deletion_is_withheld() -> None:
    async with watched() as scene:
        await scene.admin.set_acl(topic_path(OLD.topic), CREATOR_ACL)
        await scene.admin.delete_recursive(topic_path(OLD.topic))
        await scene.follow_until(lambda view: not view.topics)


@pytest.mark.slow
async def test_a_view_outlasts_an_unreadable_list_of_topics() -> None:
    async with watched() as scene:
        await scene.admin.set_acl(TOPICS, CREATOR_ACL)
        await scene.admin.create(topic_path("new"), RECORD, acl=CREATOR_ACL)
        await scene.admin.set_acl(topic_path("new"), OPEN_ACL)
        await scene.assert_only_pings()
        await scene.admin.set_acl(TOPICS, OPEN_ACL)
        await scene.follow_until(lambda view: "new" in view.topics)


@pytest.mark.slow
async def test_a_busy_unreadable_znode_causes_no_rereads_and_hides_no_repair() -> None:
    async with watched() as scene:
        await scene.admin.create("/brokers/private", acl=CREATOR_ACL)
        scene.proxy.requests.clear()
        seconds = 60
        for _ in range(seconds):
            await scene.admin.set("/brokers/private", b"")
            await scene.follow_for(1)
        assert set(scene.proxy.requests) <= {Op.PING, Op.ADD_WATCH, Op.EXISTS, Op.GET_CHILDREN}
        assert scene.proxy.requests.count(Op.ADD_WATCH) <= seconds / UNREADABLE_SECONDS
        assert scene.proxy.requests.count(Op.GET_CHILDREN) == 1
        await scene.admin.create(topic_path("new"), RECORD, acl=CREATOR_ACL)
        await scene.admin.set_acl(topic_path("new"), OPEN_ACL)
        await scene.follow_until(lambda view: "new" in view.topics)


@pytest.mark.slow
async def test_a_reconnect_still_finds_a_withheld_write() -> None:
    async with watched() as scene:
        await scene.admin.set_acl(state_path(*OLD), CREATOR_ACL)
        await scene.admin.set(state_path(*OLD), encode_state(PartitionState(1, 7, 1, (1,))))
        await scene.admin.set_acl(state_path(*OLD), OPEN_ACL)
        await scene.assert_only_pings()
        scene.proxy.cut()
        await scene.follow_until(lambda view: view.states[OLD].leader_epoch == 7)


@pytest.mark.slow
async def test_a_view_becomes_current_although_the_check_of_the_cluster_id_is_cancelled() -> None:
    async with watched() as scene:
        held = scene.proxy.hold(Op.GET_DATA)
        await scene.server.expire_session(scene.zk.session.id)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(scene.views.receive)
            with time_limit("the cluster's ID is requested", 60):
                await held.wait()
            nursery.cancel_scope.cancel()
        scene.proxy.let_pass()
        assert scene.view.stale
        await scene.follow_for(SOON_SECONDS)
        assert not scene.view.stale
        await scene.assert_only_pings()


@pytest.mark.slow
async def test_a_recreated_partition_is_not_damaged_until_it_is_deleted_again() -> None:
    async with watched() as scene:
        await scene.admin.delete_recursive(partition_path(*OLD))
        await scene.follow_until(lambda view: OLD in view.damaged_states)
        await scene.admin.create(partition_path(*OLD))
        await scene.follow_until(lambda view: not view.damaged_states)
        assert scene.view == await Topics(scene.zk).view()
        await scene.admin.delete(partition_path(*OLD))
        await scene.follow_until(lambda view: OLD in view.damaged_states)
        assert scene.view == await Topics(scene.zk).view()
