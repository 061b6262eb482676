"""After a reconnect, a cache reads only what has changed. If that is unknown, it reads everything again."""

from __future__ import annotations

import gc
import logging
import tracemalloc
from contextlib import asynccontextmanager

import pytest
import trio

import coord
from coord import ACL, CREATOR_ACL, OPEN_ACL, EventType, Id, Perms, Resynced
from coord.client.protocol.watch_position import WatchPosition
from coord.state.acl import AccessList
from coord.state.recent_changes import RecentChanges
from coord.testing import embedded_ensemble, embedded_server
from coord.wire.cache_resumption import REREADING, MissedChanges, Position
from coord.wire.records import REPLY_HEADER_BYTES, Op
from recipes import Added, Cache, Removed, Topics, Updated
from tests.support.proxy import open_proxy
from tests.support.waiting import time_limit, until

OWNER = [("digest", "owner:password")]


class Scene:
    """A cache of /tree, whose client reaches the server through a proxy."""

    def __init__(self, server, admin, proxy, zk, tree) -> None:
        self.server = server
        self.admin = admin
        self.proxy = proxy
        self.zk = zk
        self.tree = tree

    @asynccontextmanager
    async def gap(self):
        """Disconnect the client during the block, and then wait until its cache is current."""
        await self.zk.sync()
        self.proxy.close()
        with time_limit("the cache is current again", 60):
            await self.tree.until(lambda tree: tree.stale)
            yield
            self.proxy.reopen()
            await self.tree.until(lambda tree: not tree.stale)

    @property
    def outcomes(self) -> tuple[int, int]:
        totals = self.server.server.replica.totals
        return totals.watch_resumptions, totals.watch_rereads


@asynccontextmanager
async def cached(server, chroot=""):
    async with coord.connect(server.connect_string, auth=OWNER, timeout=30) as root:
        await root.ensure_path(f"{chroot}/tree")
    async with (
        coord.connect(server.connect_string + chroot, auth=OWNER, timeout=30) as admin,
        open_proxy(server.connect_string + chroot) as proxy,
        coord.connect(proxy.hosts, timeout=30) as zk,
    ):
        for name in ("a", "b", "b/child", "c", *map(str, range(50))):
            await admin.create(f"/tree/{name}", b"x" * 1000)
        await zk.sync()
        async with Cache(zk, "/tree") as tree:
            yield Scene(server, admin, proxy, zk, tree)


@pytest.fixture(autouse=True)
def virtual_time(autojump_clock, caplog):
    caplog.set_level(logging.INFO, "coord.client")


@pytest.mark.slow
@pytest.mark.parametrize("chroot", ["", "/app"])
@pytest.mark.parametrize("expires", [False, True])
async def test_only_the_changes_are_read_and_their_events_keep_their_order(chroot, expires) -> None:
    async with embedded_server() as server, cached(server, chroot) as scene:
        events = scene.tree.events()
        async with scene.gap():
            if expires:
                await server.expire_session(scene.zk.session.id)
            await scene.admin.set("/tree/a", b"new")
            await scene.admin.delete_recursive("/tree/b")
            await scene.admin.create("/tree/b/other/leaf", make_parents=True)
            await scene.admin.create("/treetop")
            bytes_before = scene.proxy.reply_bytes
        assert scene.proxy.reply_bytes - bytes_before < 2000
        assert scene.outcomes == (1, 0)
        assert events.receive_nowait() == Resynced()
        received = [events.receive_nowait() for _ in range(6)]
        assert [(type(event), event.path) for event in received] == [
            (Updated, "/tree/a"),
            (Removed, "/tree/b/child"),
            (Removed, "/tree/b"),
            (Added, "/tree/b"),
            (Added, "/tree/b/other"),
            (Added, "/tree/b/other/leaf"),
        ]


@pytest.mark.slow
@pytest.mark.parametrize("is_connected", [True, False])
@pytest.mark.parametrize("path", ["/tree", "/tree/a"])
async def test_a_changed_acl_causes_one_reread(caplog, is_connected, path) -> None:
    acl = CREATOR_ACL if path == "/tree/a" else [*CREATOR_ACL, ACL(Perms.READ, Id("world", "anyone"))]
    async with embedded_server() as server, cached(server) as scene:
        if is_connected:
            await scene.admin.set_acl(path, acl)
        async with scene.gap():
            if not is_connected:
                await scene.admin.set_acl(path, acl)
        assert ("/tree/a" in scene.tree) == (path == "/tree")
        assert "reading all znodes below /tree again, because an ACL has changed" in caplog.text
        async with scene.gap():
            await scene.admin.create("/other")
            await scene.admin.set_acl("/other", OPEN_ACL)
        assert scene.outcomes == (1, 1)


@pytest.mark.slow
async def test_an_unreadable_path_is_not_named(caplog) -> None:
    async with embedded_server() as server, cached(server) as scene:
        async with scene.gap():
            await scene.admin.delete("/tree/a")
            await scene.admin.create("/tree/a", acl=CREATOR_ACL)
        assert "/tree/a" not in scene.tree
        assert "that the client may not read" in caplog.text


@pytest.mark.slow
async def test_a_withheld_event_causes_a_reread_and_one_notice(caplog) -> None:
    async with embedded_server() as server, cached(server) as scene:
        events_before = scene.proxy.events
        for name in "xyz":
            await scene.admin.create(f"/tree/{name}", acl=CREATOR_ACL)
        await scene.zk.sync()
        assert scene.proxy.events == events_before + 1
        async with scene.gap():
            pass
        assert "skipping a znode" in caplog.text
        assert scene.outcomes == (0, 1)


async def test_the_history_does_not_keep_an_acl_in_use() -> None:
    """A backup needs the permission to read under every ACL that is in use."""
    async with embedded_server() as server, coord.connect(server.connect_string, auth=OWNER) as zk:
        acls = server.server.replica.machine.tree.acls
        before = len(list(acls.in_use()))
        await zk.create("/private", acl=CREATOR_ACL)
        await zk.delete("/private")
        await zk.create("/public")
        assert len(list(acls.in_use())) == before


@pytest.mark.slow
async def test_new_credentials_cause_a_reread(caplog) -> None:
    async with embedded_server() as server, cached(server) as scene:
        await scene.admin.create("/tree/private", acl=CREATOR_ACL)
        async with scene.gap():  # This reread settles the withheld event.
            pass
        await scene.zk.add_auth(*OWNER[0])
        async with scene.gap():
            pass
        assert "/tree/private" in scene.tree
        assert "credentials" in caplog.text


@pytest.mark.slow
async def test_a_short_history_causes_a_reread(caplog) -> None:
    async with embedded_server(watch_history_size_kb=4) as server, cached(server) as scene:
        async with scene.gap():
            await scene.admin.set("/tree/a", b"new")
            for _ in range(30):
                await scene.admin.set("/tree/c", b"")
        assert scene.tree["/tree/a"].data == b"new"
        assert "does not reach back" in caplog.text


@pytest.mark.slow
async def test_too_many_changes_cause_a_reread(caplog) -> None:
    async with embedded_server() as server, cached(server) as scene:
        async with scene.gap():
            for number in range(25):
                await scene.admin.create(f"/tree/{'n' * 45_000}{number}", bytes(50_000))
        assert len(scene.tree) == 80
        assert "too many znodes" in caplog.text


@pytest.mark.slow
async def test_a_cache_of_quota_statistics_rereads(caplog) -> None:
    async with embedded_server() as server, cached(server) as scene:
        await scene.admin.create(
            "/zookeeper/quota/tree/zookeeper_limits", b"count=99,bytes=-1", make_parents=True
        )
        await scene.admin.create("/zookeeper/quota/tree/zookeeper_stats", b"count=0,bytes=0")
        async with Cache(scene.zk, "/zookeeper") as quotas:
            async with scene.gap():
                await scene.admin.delete("/tree/a")
            await quotas.until(lambda tree: not tree.stale)
            assert quotas["/zookeeper/quota/tree/zookeeper_stats"].data.startswith(b"count=54,")
        assert scene.outcomes == (1, 1)


@pytest.mark.slow
async def test_a_lost_answer_loses_no_change() -> None:
    async with embedded_server() as server, cached(server) as scene:
        async with scene.gap():
            await scene.admin.set("/tree/a", b"new")
            scene.proxy.swallow_reply(Op.ADD_WATCH)
        assert scene.proxy.lost.is_set()
        assert scene.tree["/tree/a"].data == b"new"


@pytest.mark.slow
async def test_a_restarted_standalone_server_may_be_another_one(caplog) -> None:
    async with embedded_server() as server, cached(server) as scene:
        async with scene.gap():
            await server.restart()
        assert "restored or replaced" in caplog.text


@pytest.mark.slow
async def test_a_cache_resumes_after_an_election_and_at_a_restarted_member() -> None:
    async with embedded_ensemble() as ensemble:
        leader = await ensemble.wait_leader()
        member = next(member for member in ensemble.members if member is not leader)
        async with cached(member) as scene:
            await ensemble.kill_leader()
            await ensemble.wait_leader()
            await scene.admin.ensure_path("/tree/after")
            await leader.start()
            async with scene.gap():
                await member.restart()
                await until(lambda: member.serves)
                await scene.admin.ensure_path("/tree/last")
            assert {"/tree/after", "/tree/last"} <= scene.tree.keys()
            assert scene.outcomes == (1, 0)


@pytest.mark.slow
async def test_an_idle_topic_cache_only_pings_and_then_resumes() -> None:
    async with embedded_server() as server, cached(server) as scene:
        await Topics(scene.admin).create("old", {0: [1]})
        async with Topics(scene.zk).watch() as views:
            await anext(views)
            scene.proxy.requests.clear()
            with trio.move_on_after(40):
                await anext(views)
            assert set(scene.proxy.requests) == {Op.PING}
            async with scene.gap():
                await scene.admin.delete_recursive("/brokers/topics/old")
                await Topics(scene.admin).create("new", {0: [1]})
            assert list((await anext(views)).topics) == ["new"]
            assert scene.outcomes == (2, 0)


def reply_with(zxid: int, tag: int) -> bytes:
    return (
        bytes(REPLY_HEADER_BYTES + 4) + Position(zxid, tag, 9).encode() + MissedChanges("", [], []).encode()
    )


@pytest.mark.parametrize(
    ("later_zxid", "requested"), [(5, Position(5, 7, 9)), (6, Position(REREADING, 0, 0))]
)
def test_a_second_connection_keeps_the_position_only_if_nothing_newer_was_seen(later_zxid, requested) -> None:
    position = WatchPosition("/tree")
    position.begin_request()
    position.finish_request(reply_with(4, tag=7))
    position.note_connection(5)
    position.begin_request()
    position.note_connection(later_zxid)
    assert position.finish_request(reply_with(later_zxid, tag=7)) is None
    assert position.begin_request() == requested


def test_a_reason_during_a_request_stays_for_the_next_one() -> None:
    position = WatchPosition("/tree")
    position.begin_request()
    position.require_reread("an ACL has changed")
    assert not position.finish_request(reply_with(4, tag=7)).reread_reason
    assert position.begin_request().zxid == REREADING
    position.abandon_request()
    assert position.begin_request().zxid == REREADING


def packed(recent, zxid, *changes):
    recent.pending.extend((EventType.DATA_CHANGED, path, acl) for path, acl in changes)
    recent.pack(zxid)


def long_acl(tenant):
    return AccessList(tuple(ACL(Perms.READ, Id("ip", f"10.0.{tenant}.{number}")) for number in range(50)))


def test_large_acls_do_not_evict_each_other() -> None:
    recent = RecentChanges(100_000)
    acls = [long_acl(tenant) for tenant in range(20)]
    for zxid in range(1, 101):
        packed(recent, zxid, ("/a", acls[zxid % 20]))
    assert recent.start == 0


def test_an_acl_that_is_created_again_is_stored_once() -> None:
    recent = RecentChanges(100_000)
    for zxid in (1, 2):
        packed(recent, zxid, ("/a", long_acl(0)))
    newer, older = recent.batches_after(0)
    assert newer.acls[0] is older.acls[0]


@pytest.mark.parametrize("bytes_max", [0, 10_000])
def test_a_batch_that_exceeds_the_history_is_not_packed(bytes_max) -> None:
    recent = RecentChanges(bytes_max)
    changes = [("/" + "a" * 100_000, AccessList(tuple(OPEN_ACL)))] * 50
    tracemalloc.start()
    try:
        packed(recent, 7, *changes)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 1_000_000
    assert (recent.start, recent.pending, recent.batches_after(0)) == (7, [], [])


def test_a_zxid_beyond_the_end_of_its_epoch_is_unknown() -> None:
    recent = RecentChanges(1000)
    recent.restart(1 << 32, tag=7)
    recent.begin_epoch(2, tag=8, previous_zxid=(1 << 32) + 5)
    applied = (2 << 32) + 1
    assert recent.has_zxid((1 << 32) + 5, 7, applied)
    assert not recent.has_zxid((1 << 32) + 6, 7, applied)
    assert not recent.has_zxid(applied, 7, applied)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("batch", "name", "has_own_acl"), [(1, "a", False), (50, "ü€" * 99, False), (5, "a", True)]
)
def test_the_memory_of_the_history_is_bounded(batch, name, has_own_acl) -> None:
    shared = AccessList(tuple(OPEN_ACL))
    recent = RecentChanges(100_000)
    tracemalloc.start()
    try:
        for zxid in range(1 << 32, (1 << 32) + 1000):
            for number in range(batch):
                acl = (
                    AccessList((ACL(Perms.ALL, Id("digest", f"{zxid}:{number}")),)) if has_own_acl else shared
                )
                recent.pending.append((EventType.CREATED, f"/{name}{zxid}", acl))
            recent.pack(zxid)
        gc.collect()  # This also empties the interpreter's free lists.
        used, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert 30_000 < used < 110_000
