"""The cache: a live copy of a tree. Pitfalls are numbered as in tests/known_bugs.md.

Pitfall 49: cannot occur, since a persistent watch covers the tree, and does not end with a missing znode.
Pitfall 50: cannot occur, since that watch has a single mode; the client sets it again, and tests that.
"""

# ruff: noqa: PT012, SIM117 (the whole `async with` block is expected to raise)

from __future__ import annotations

import pytest
import trio
import trio.testing
from trio.testing import MockClock

import coord
from coord import ACL, OPEN_ACL, Client, Id, NoAuth, Node, Perms, Resynced, SessionState
from coord.testing import embedded_server
from coord.wire.records import Op
from recipes import Added, Cache, CachedTree, CacheEvents, Removed, Updated
from tests.support.proxy import Proxy, open_proxy
from tests.support.waiting import time_limit
from tests.unit.recipes.contenders import end_session
from tests.unit.recipes.faults import cancel_everywhere

CLOSED_TO_READERS = [ACL(Perms.ALL & ~Perms.READ, Id("world", "anyone"))]
NOBODY = [ACL(Perms.ALL, Id("digest", "nobody:nothing"))]


async def walk(zk: Client, path: str) -> dict[str, tuple[bytes, int, int]]:
    """The tree at `path`, read znode by znode, which the cache has to equal."""
    try:
        data, stat = await zk.get(path)
        names = await zk.children(path)
    except coord.NoNode:
        return {}
    found = {path: (data, stat.czxid, stat.mzxid)}
    for name in names:
        found |= await walk(zk, path.rstrip("/") + "/" + name)
    return found


def picture(nodes: dict[str, Node]) -> dict[str, tuple[bytes, int, int]]:
    return {path: (node.data, node.stat.czxid, node.stat.mzxid) for path, node in nodes.items()}


def replay(events: CacheEvents, nodes: dict[str, Node]) -> list[str]:
    """Apply the waiting events to `nodes`, and check that each is possible; returns them in a short form."""
    told: list[str] = []
    while True:
        try:
            event = events.receive_nowait()
        except (trio.WouldBlock, trio.EndOfChannel):
            return told
        apply(event, nodes)
        told.append(short(event))


def apply(event: Added | Updated | Removed | Resynced, nodes: dict[str, Node]) -> None:
    match event:
        case Added(path, node):
            assert path not in nodes
            # parents first; the topmost has none
            assert not nodes or path.rpartition("/")[0] in nodes
            nodes[path] = node
        case Updated(path, node, old):
            assert nodes[path] == old
            assert old.stat.czxid == node.stat.czxid
            nodes[path] = node
        case Removed(path, node):
            assert nodes.pop(path) == node
            assert not [
                node_path for node_path in nodes if node_path.startswith(path + "/")
            ]  # children first


def short(event: Added | Updated | Removed | Resynced) -> str:
    match event:
        case Added(path, node):
            return f"+{path}={node.data.decode()}"
        case Updated(path, node):
            return f"{path}={node.data.decode()}"
        case Removed(path):
            return f"-{path}"
        case _:
            return "resynced"


async def until_agreed(cache: CachedTree, zk: Client) -> None:
    """Wait until the cache equals the server's tree."""
    wanted = await walk(zk, cache.path)
    with time_limit("the cache equals the server's tree", 20):
        await cache.until(lambda cache: not cache.stale and picture(cache.snapshot()) == wanted)


# -- the copy -------------------------------------------------------------------------------------------


async def test_it_has_the_whole_tree_when_entered_and_follows_changes(zk: Client) -> None:
    await zk.create("/s/a/x", b"1", make_parents=True)
    await zk.create("/s/b", b"2")
    await zk.create("/sibling")
    async with Cache(zk, "/s") as cache:
        assert not cache.stale
        assert list(cache) == ["/s", "/s/a", "/s/a/x", "/s/b"]
        assert (cache["/s/a/x"].data, cache["/s/b"].data, len(cache)) == (b"1", b"2", 4)
        assert cache["/s/b"].stat == (await zk.get("/s/b"))[1]
        assert "/sibling" not in cache
        assert cache.children("/s") == ["a", "b"]
        assert cache.children("/s/b") == []
        with pytest.raises(KeyError):
            cache.children("/s/c")
        await zk.set("/s/b", b"3")
        await zk.create("/s/c/deep", b"4", make_parents=True)
        await zk.delete_recursive("/s/a")
        await until_agreed(cache, zk)
        assert list(cache) == ["/s", "/s/b", "/s/c", "/s/c/deep"]
        assert cache.children("/s") == ["b", "c"]


@pytest.mark.parametrize(
    ("depth", "paths"), [(0, ["/s"]), (1, ["/s", "/s/a"]), (2, ["/s", "/s/a", "/s/a/b"])]
)
async def test_the_depth_limits_the_copy(zk: Client, depth: int, paths: list[str]) -> None:
    await zk.create("/s")
    async with Cache(zk, "/s", depth=depth) as late:
        await zk.create("/s/a/b/c/d", make_parents=True)
        async with Cache(zk, "/s", depth=depth) as cache:
            assert list(cache) == paths
            await zk.set("/s/a/b/c/d", b"unseen")
            await zk.set("/s", b"seen")
            for copy in (cache, late):
                await copy.until(lambda cache: cache["/s"].data == b"seen")
                assert list(copy) == paths


async def test_a_cache_of_the_root(zk: Client) -> None:
    await zk.create("/a/b", make_parents=True)
    async with Cache(zk, "/") as cache:
        assert {"/", "/a", "/a/b"} <= set(cache)
        assert "a" in cache.children("/")
        await zk.create("/c")
        await cache.until(lambda cache: "/c" in cache)
        assert cache["/c"].data == b""


async def test_pitfall_47_a_missing_znode_is_an_empty_cache(zk: Client) -> None:
    """The root can be created and deleted at any time (CURATOR-183)."""
    async with Cache(zk, "/s/t") as cache:
        assert len(cache) == 0
        assert not cache.stale
        events, nodes = cache.events(), cache.snapshot()
        await zk.create("/s/t/a", make_parents=True)
        await cache.until(lambda cache: len(cache) == 2)
        await zk.delete("/s/t/a")
        await zk.delete("/s/t")
        await cache.until(lambda cache: len(cache) == 0)
        await zk.create("/s/t", b"again")
        await cache.until(lambda cache: len(cache) == 1)
        assert replay(events, nodes) == ["+/s/t=", "+/s/t/a=", "-/s/t/a", "-/s/t", "+/s/t=again"]


@pytest.mark.slow
async def test_many_znodes_need_few_requests_and_a_burst_of_changes_one_read(hosts: str, zk: Client) -> None:
    await zk.create("/s")
    for begin in range(0, 1000, 200):
        async with zk.transaction() as transaction:
            for number in range(begin, begin + 200):
                transaction.create(f"/s/{number:04}", b"x")
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as reader:
        async with Cache(reader, "/s") as cache:
            assert len(cache) == 1001
            reads = [op for op in proxy.requests if op in (Op.MULTI_READ, Op.GET_DATA, Op.GET_CHILDREN)]
            assert len(reads) <= 1 + 1000 // 15 + 5  # (the last request of each round may have fewer)
            before = len(proxy.requests)
            async with zk.transaction() as transaction:
                for number in range(500):
                    transaction.set("/s/0007", str(number).encode())
            await until_agreed(cache, zk)
            assert cache["/s/0007"].data == b"499"
            assert len(proxy.requests) - before < 50


@pytest.mark.slow
async def test_after_a_reconnect_unchanged_znodes_stay_the_same(hosts: str, zk: Client) -> None:
    for number in range(20):
        for name in "ab":
            await zk.create(f"/s/{number}/{name}", make_parents=True)
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as reader:
        async with Cache(reader, "/s") as cache:
            before, first = cache.snapshot(), len(proxy.requests)
            proxy.close()
            await cache.until(lambda cache: cache.stale)
            await zk.delete("/s/7/a")
            await zk.create("/s/7/c")
            await zk.set("/s/8/a", b"new")
            proxy.reopen()
            await cache.until(lambda cache: not cache.stale)
            await until_agreed(cache, zk)
            assert cache.children("/s/7") == ["b", "c"]
            changed = {path for path in before.keys() | set(cache) if cache.get(path) is not before.get(path)}
            assert changed == {"/s/7/a", "/s/7/c", "/s/8/a"}
            assert len(proxy.requests) - first < first


async def test_answers_that_are_too_long_for_one_reply_are_requested_singly(
    zk: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in "abc":
        await zk.create(f"/s/{name}", b"x" * 100, make_parents=True)
    monkeypatch.setattr("coord.state.reads.MULTI_READ_REPLY_BYTES_MAX", 200)
    async with Cache(zk, "/s") as cache:
        await until_agreed(cache, zk)
        assert cache["/s/c"].data == b"x" * 100


async def test_znodes_that_may_not_be_read(zk: Client) -> None:
    await zk.create("/s/open", make_parents=True)
    await zk.create("/s/closed", acl=NOBODY)
    async with Cache(zk, "/s") as cache:
        assert list(cache) == ["/s", "/s/open"]
        await zk.create("/s/later", acl=NOBODY)
        await zk.set("/s/open", b"1")
        await cache.until(lambda cache: cache["/s/open"].data == b"1")
        assert list(cache) == ["/s", "/s/open"]
        await zk.create("/s/open/below", b"")
        await zk.create("/s/seen", acl=CLOSED_TO_READERS)
        await zk.create("/s/seen/below", b"")
        await zk.set_acl("/s/seen", OPEN_ACL)  # which makes no event
        await zk.set("/s/seen", b"2")
        await cache.until(lambda cache: "/s/seen/below" in cache)
    with pytest.raises(NoAuth):
        async with Cache(zk, "/s/closed"):
            pytest.fail("entered")


def test_a_negative_depth_is_refused() -> None:
    with pytest.raises(ValueError, match=r"got -1 \(cache /s\)"):
        Cache(None, "/s", depth=-1)  # type: ignore[arg-type]  # refused before the client is used


async def test_an_invalid_path(zk: Client) -> None:
    with pytest.raises(coord.BadArguments):
        async with Cache(zk, "s"):
            pytest.fail("entered")


# -- events ---------------------------------------------------------------------------------------------


async def test_events_lead_from_one_snapshot_to_the_next_one(zk: Client) -> None:
    await zk.create("/s/a/x", b"1", make_parents=True)
    async with Cache(zk, "/s") as cache:
        events, nodes = cache.events(), cache.snapshot()
        async with zk.transaction() as transaction:
            transaction.create("/s/n")
            transaction.create("/s/n/m")
            transaction.create("/s/n/m/o", b"2")
        await until_agreed(cache, zk)
        async with zk.transaction() as transaction:
            transaction.delete("/s/a/x")
            transaction.delete("/s/a")
            transaction.set("/s/n", b"3")
        await until_agreed(cache, zk)
        told = replay(events, nodes)
        assert told[:3] == ["+/s/n=", "+/s/n/m=", "+/s/n/m/o=2"]
        assert told[-3:].index("-/s/a/x") < told[-3:].index("-/s/a")
        assert len(told) == 6
        assert nodes == cache.snapshot() == events.snapshot


async def test_pitfall_47_a_znode_that_was_created_again_is_a_new_one(hosts: str, zk: Client) -> None:
    """Even with the same data and version (CURATOR-391), and also for its children; connected or not."""
    await zk.create("/s/a/x", b"1", make_parents=True)

    async def replace() -> None:
        async with zk.transaction() as transaction:
            transaction.delete("/s/a/x")
            transaction.delete("/s/a")
            transaction.create("/s/a")
            transaction.create("/s/a/x", b"1")

    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as reader:
        async with Cache(reader, "/s") as cache:
            events, nodes = cache.events(), cache.snapshot()
            await replace()
            await until_agreed(cache, zk)
            told = replay(events, nodes)
            assert [event for event in told if "x" not in event] == ["-/s/a", "+/s/a="]
            assert told.count("+/s/a/x=1") == told.count("-/s/a/x") >= 1
            await trio.testing.wait_all_tasks_blocked()  # or else a read could continue after the reconnect
            proxy.close()
            await cache.until(lambda cache: cache.stale)
            await replace()
            proxy.reopen()
            await until_agreed(cache, zk)
            assert replay(events, nodes) == ["resynced", "-/s/a/x", "-/s/a", "+/s/a=", "+/s/a/x=1"]
            assert nodes == cache.snapshot()


async def test_a_reader_with_unread_changes_is_told_of_a_reconnect(hosts: str, zk: Client) -> None:
    """Behind those changes, and once however often it happens before the reader looks."""
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as reader:
        async with Cache(reader, "/s") as cache:
            events, nodes = cache.events(), cache.snapshot()
            await zk.create("/s", b"1")
            await until_agreed(cache, zk)
            for _ in range(2):
                proxy.close()
                await cache.until(lambda cache: cache.stale)
                proxy.reopen()
                await until_agreed(cache, zk)
            assert replay(events, nodes) == ["+/s=1", "resynced"]


@pytest.mark.slow
async def test_a_slow_reader_gets_the_difference(zk: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("coord.recipes.caches.cache.EVENTS_MAX", 3)
    await zk.create("/s/old", make_parents=True)
    async with Cache(zk, "/s") as cache:
        events, nodes = cache.events(), cache.snapshot()
        for number in range(10):
            await zk.create(f"/s/{number}")
        await zk.delete("/s/0")
        await zk.delete("/s/old")
        await zk.set("/s", b"new")
        await until_agreed(cache, zk)
        first = await events.receive()
        assert first == Resynced()
        # More events arrive while it reads the difference, and it still makes progress.
        told = 0
        while told < 11:
            await zk.set("/s", str(told).encode())
            await until_agreed(cache, zk)
            event = await events.receive()
            apply(event, nodes)
            told += not isinstance(event, Resynced)
        replay(events, nodes)
        assert nodes == cache.snapshot() == events.snapshot


async def test_a_reader_waits_and_ends_together_with_the_cache(zk: Client) -> None:
    heard: list[str] = []
    something = trio.Event()

    async def follow(events: CacheEvents) -> None:
        async for event in events:
            heard.append(short(event))
            something.set()

    async with trio.open_nursery() as nursery:
        async with Cache(zk, "/s") as cache:
            nursery.start_soon(follow, cache.events())
            await trio.testing.wait_all_tasks_blocked()
            await zk.create("/s")
            await something.wait()
        # the loop ends by itself here
    assert heard == ["+/s="]
    assert cache.stale
    with pytest.raises(trio.EndOfChannel):
        await cache.events().receive()
    with pytest.raises(trio.ClosedResourceError):
        await cache.until(lambda cache: False)
    events = cache.events()
    await events.aclose()
    with pytest.raises(trio.ClosedResourceError):
        await events.receive()


async def test_several_tasks_share_a_reader(zk: Client) -> None:
    got: list[str] = []
    async with trio.open_nursery() as nursery:
        async with Cache(zk, "/s") as cache:
            events = cache.events()

            async def read() -> None:
                async for event in events:
                    assert isinstance(event, Added)
                    got.append(event.path)

            for _ in range(3):
                nursery.start_soon(read)
            await trio.testing.wait_all_tasks_blocked()
            await zk.create("/s")
            await cache.until(lambda cache: "/s" in cache)
        nursery.cancel_scope.deadline = trio.current_time() + 5
    assert not nursery.cancel_scope.cancelled_caught  # all of them have seen the end
    assert got == ["/s"]


async def test_the_end_of_the_cache_ends_until(zk: Client) -> None:
    async def wait() -> None:
        with pytest.raises(trio.ClosedResourceError):
            await cache.until(lambda cache: False)

    async with trio.open_nursery() as nursery:
        async with Cache(zk, "/s") as cache:
            nursery.start_soon(wait)
            await trio.testing.wait_all_tasks_blocked()


# -- losing connection and session ------------------------------------------------------------------------


async def absence(proxy: Proxy, hosts: str, reader: Client, *, session_too: bool) -> None:
    proxy.close()
    await reader.session.state.wait_value(SessionState.SUSPENDED)
    if session_too:
        await end_session(hosts, reader)


@pytest.mark.parametrize("session_too", [False, True], ids=["connection", "session"])
async def test_pitfall_48_changes_during_an_interruption_are_seen(
    hosts: str, zk: Client, session_too: bool
) -> None:
    for name in ("changed", "deleted", "stays"):
        await zk.create(f"/s/{name}", b"1", make_parents=True)
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as reader:
        async with Cache(reader, "/s") as cache:
            events, nodes = cache.events(), cache.snapshot()
            await absence(proxy, hosts, reader, session_too=session_too)
            await cache.until(lambda cache: cache.stale)
            assert cache["/s/changed"].data == b"1"
            await zk.set("/s/changed", b"2")
            await zk.delete("/s/deleted")
            await zk.create("/s/new/below", b"3", make_parents=True)
            await zk.create("/s/of_a_moment")
            await zk.delete("/s/of_a_moment")
            proxy.reopen()
            await until_agreed(cache, zk)
            told = replay(events, nodes)
            assert told[0] == "resynced"
            assert sorted(told[1:]) == ["+/s/new/below=3", "+/s/new=", "-/s/deleted", "/s/changed=2"]
            assert nodes == cache.snapshot()
            await zk.set("/s/stays", b"4")  # and it continues
            await until_agreed(cache, zk)
            assert replay(events, nodes) == ["/s/stays=4"]


async def test_it_is_stale_until_everything_was_read_again(hosts: str, zk: Client) -> None:
    await zk.create("/s/a", b"1", make_parents=True)
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as reader:
        async with Cache(reader, "/s") as cache:
            await absence(proxy, hosts, reader, session_too=False)
            await zk.set("/s/a", b"2")
            proxy.reopen()
            # It never claims to be up to date with old data.
            await cache.until(lambda cache: not cache.stale)
            assert cache["/s/a"].data == b"2"


@pytest.mark.slow
async def test_more_events_than_the_client_keeps(zk: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    """The client drops them without losing its connection. The cache finds the changes all the same."""
    monkeypatch.setattr("coord.client.watching.EVENTS_MAX", 5)
    await zk.create("/s/a/b", make_parents=True)
    async with Cache(zk, "/s") as cache:
        events, nodes = cache.events(), cache.snapshot()
        async with zk.transaction() as transaction:
            transaction.delete("/s/a/b")
            for number in range(100):
                transaction.create(f"/s/a/{number}")
        await until_agreed(cache, zk)
        assert "resynced" in replay(events, nodes)
        assert nodes == cache.snapshot()


async def test_it_is_stale_until_all_is_read_although_part_of_it_changes(
    zk: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The event for the znode is dropped. That for its parent arrives after the notice that events are
    missing."""
    monkeypatch.setattr("coord.client.watching.EVENTS_MAX", 5)
    await zk.create("/s/a/lost", b"old", make_parents=True)
    async with Cache(zk, "/s") as cache, trio.open_nursery() as nursery:

        async def change() -> None:
            async with zk.transaction() as transaction:
                transaction.set("/s/a/lost", b"new")
                for _ in range(8):
                    transaction.set("/s/a", b"")

        nursery.start_soon(change)
        await cache.until(lambda cache: cache.stale)
        await cache.until(lambda cache: not cache.stale)
        assert cache["/s/a/lost"].data == b"new"


async def test_a_read_whose_reply_is_lost_is_repeated(hosts: str, zk: Client) -> None:
    await zk.create("/s/a", b"1", make_parents=True)
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as reader:
        for op in (Op.ADD_WATCH, Op.MULTI_READ):
            proxy.swallow_reply(op)
            async with Cache(reader, "/s") as cache:
                assert proxy.lost.is_set()
                await until_agreed(cache, zk)
        proxy.swallow_reply(Op.MULTI_READ, then_closed=True)
        async with trio.open_nursery() as nursery:

            async def enter() -> None:
                async with Cache(reader, "/s") as cache:
                    assert cache["/s/a"].data == b"1"

            nursery.start_soon(enter)
            await proxy.lost.wait()
            await end_session(hosts, reader)
            proxy.reopen()


# -- leaving --------------------------------------------------------------------------------------------


@pytest.mark.parametrize("failure", [ValueError("mine"), ExceptionGroup("mine", [ValueError("inner")])])
async def test_exceptions_of_the_block_are_raised_as_they_are(zk: Client, failure: Exception) -> None:
    with pytest.raises(type(failure)) as caught:
        async with Cache(zk, "/s"):
            raise failure
    assert caught.value is failure
    with trio.CancelScope() as scope:
        async with Cache(zk, "/s"):
            scope.cancel()
            await trio.sleep_forever()
    assert scope.cancelled_caught


async def test_a_closed_client_ends_the_block(hosts: str) -> None:
    async with trio.open_nursery() as nursery:
        ready, leave = trio.Event(), trio.Event()

        async def use(task_status: trio.TaskStatus[Client]) -> None:
            async with coord.connect(hosts, timeout=30) as zk:
                task_status.started(zk)
                await leave.wait()

        zk = await nursery.start(use)
        with pytest.raises(coord.ClientClosed):
            async with Cache(zk, "/s"):
                ready.set()
                leave.set()
                await trio.sleep_forever()


async def test_an_object_can_be_used_by_several_tasks(zk: Client) -> None:
    await zk.create("/s")
    description = Cache(zk, "/s")
    async with description as one, description as two:
        assert one is not two
        assert dict(one) == dict(two)
    assert one.stale
    async with description as outer:
        async with description as inner:
            pass
        await zk.create("/s/later")  # each cache has its own watch
        with time_limit("the new znode is in the cache", 10):
            await outer.until(lambda cache: "/s/later" in cache)
        assert "/s/later" not in inner
    assert two.stale


@pytest.mark.slow
async def test_pitfall_51_cancelled_at_any_step_it_leaves_no_watch(autojump_clock: MockClock) -> None:
    async with embedded_server() as server, coord.connect(server.connect_string, timeout=30) as zk:
        await zk.create("/s/a", make_parents=True)

        async def attempt() -> None:
            async with Cache(zk, "/s") as cache:
                await zk.set("/s/a", b"")
                await cache.until(lambda cache: cache["/s/a"].stat.version > 0)

        async def nothing_stays() -> None:
            await zk.sync()
            stream = await trio.open_tcp_stream("127.0.0.1", server.port)
            async with stream:
                await stream.send_all(b"wchs")
                answer = b"".join([chunk async for chunk in stream])
            assert b"Total watches:0" in answer, answer
            await zk.delete("/s/a")
            await zk.create("/s/a")

        assert await cancel_everywhere(attempt, nothing_stays) > 20
