"""The compound reads, and the hooks of `States` that recipes use."""

from __future__ import annotations

import pytest
import trio

import coord
from coord import ACL, GetChildren, GetData, Id, NoAuth, NoNode, Perms, States
from coord.client.compound_operations import filter_persistent, get_many, read_many, read_or_watch
from coord.testing import embedded_server
from coord.wire.records import Op
from tests.support.proxy import open_proxy
from tests.support.waiting import time_limit

NOBODY = [ACL(Perms.ALL, Id("digest", "nobody:nothing"))]


async def fill(zk, count, size=0):
    paths = [f"/{number:03}" for number in range(count)]
    async with zk.transaction() as transaction:
        for path in paths:
            transaction.create(path, path.encode().ljust(size))
    return paths


@pytest.mark.parametrize("watched", [False, True])
async def test_results_and_errors_come_in_the_order_of_the_reads(zk, watched):
    paths = await fill(zk, 130)
    await zk.create("/closed", acl=NOBODY)
    reads = [GetData("/missing"), *map(GetData, paths), GetData("/closed"), GetChildren("/000")]
    missing, *found, closed, names = await read_many(
        zk, reads, watch=zk.watch() if watched else None, batch=4
    )
    assert [data.decode() for data, _ in found] == paths
    assert (type(missing), type(closed), names) == (NoNode, NoAuth, [])
    assert await read_many(zk, []) == []


async def test_a_batch_whose_reply_is_too_large_is_halved(monkeypatch):
    async with (
        embedded_server() as server,
        open_proxy(server.connect_string) as proxy,
        coord.connect(proxy.hosts) as zk,
    ):
        paths = await fill(zk, 16, size=1000)
        monkeypatch.setattr("coord.state.reads.MULTI_READ_REPLY_BYTES_MAX", 5000)
        assert [node.data.decode().strip() for node in await get_many(zk, paths)] == paths
        assert proxy.requests.count(Op.MULTI_READ) == 1 + 2 + 4
        assert Op.GET_DATA not in proxy.requests


async def test_the_batches_for_a_coord_server_keep_their_size_during_a_reconnect():
    async with (
        embedded_server() as server,
        open_proxy(server.connect_string) as proxy,
        coord.connect(proxy.hosts) as zk,
    ):
        paths = await fill(zk, 40)
        proxy.cut()
        with time_limit("the reads"):
            await zk.session.state.wait_value(lambda state: state is not coord.SessionState.CONNECTED)
            assert all(await get_many(zk, paths))
        assert proxy.requests.count(Op.MULTI_READ) == 1


async def test_a_result_that_is_too_large_for_any_batch_is_read_singly(monkeypatch):
    async with embedded_server() as server, coord.connect(server.connect_string) as zk:
        await fill(zk, 30, size=1000)
        monkeypatch.setattr("coord.state.reads.MULTI_READ_REPLY_BYTES_MAX", 100)
        (data, _), names, missing = await read_many(zk, [GetData("/000"), GetChildren("/"), GetData("/x")])
        assert (len(data), len(names), type(missing)) == (1000, 31, NoNode)


async def test_get_many_watches_and_raises_what_is_not_a_missing_znode(zk):
    paths = await fill(zk, 2)
    with zk.watch() as watch, time_limit("the event"):
        assert (await get_many(zk, ["/missing", *paths], watch))[0] is None
        await zk.set("/001", b"")
        assert (await watch.wait()).path == "/001"
    await zk.create("/closed", acl=NOBODY)
    with pytest.raises(NoAuth):
        await get_many(zk, ["/closed"])
    with pytest.raises(coord.BadArguments):
        await get_many(zk, ["/000", "no-slash"])


async def test_filter_persistent_omits_missing_and_ephemeral_znodes(zk):
    await zk.create("/lasting")
    await zk.create("/ephemeral", ephemeral=True)
    assert await filter_persistent(zk, "/", ["missing", "lasting", "ephemeral"]) == {"lasting"}


async def test_read_or_watch_watches_for_the_creation_of_a_missing_znode(zk):
    with zk.watch() as watch, time_limit("the event"):
        assert await read_or_watch(zk, zk.children, "/a", None) is None
        assert await read_or_watch(zk, zk.children, "/a", watch) is None
        await zk.create("/a")
        assert (await watch.wait()).type is coord.EventType.CREATED
        assert await read_or_watch(zk, zk.children, "/a", watch) == []


async def test_states_invalidate_what_has_changed_and_report_differences(zk):
    paths, cached, reads = await fill(zk, 3), {}, []

    async def read(watch):
        for path in sorted({*paths} - cached.keys()):
            reads.append(path)
            cached[path], _ = await zk.get(path, watch=watch)
        return dict(cached)

    def diff(state, previous):
        return {path: data for path, data in state.items() if previous is None or path in reads[3:]}

    states = States(zk.watch(), read, invalidate=lambda event: cached.pop(event.path), diff=diff)
    async with states:
        assert len(await states.receive()) == 3
        await zk.set("/000", b"a")
        await zk.set("/002", b"c")
        with time_limit("the next state"):
            assert await states.receive() == {"/000": b"a", "/002": b"c"}


async def test_states_can_follow_a_persistent_watch(zk):
    await zk.create("/a")
    async with zk.add_watch("/a") as events, States(events, lambda _: zk.count_descendants("/a")) as states:
        assert await states.receive() == 0
        await zk.create("/a/b/c", make_parents=True)
        with time_limit("the next state"):
            assert await states.receive() == 2
        await states.aclose()
        with pytest.raises(trio.ClosedResourceError):
            events.receive_nowait()


async def test_iterators_as_arguments_are_consumed_once(zk):
    await zk.create("/a/b/c", acl=iter(coord.OPEN_ACL), make_parents=True)
    await zk.create_with_stat("/d/e", acl=iter(coord.OPEN_ACL), make_parents=True)
    await zk.ensure_path("/f/g/h", acl=iter(coord.OPEN_ACL))
    await zk.set_acl("/a", iter(coord.READ_ACL))
    assert (await zk.get_acl("/a"))[0] == list(coord.READ_ACL)
    assert await zk.multi_read(GetChildren(path) for path in ("/d", "/f")) == [["e"], ["g"]]
