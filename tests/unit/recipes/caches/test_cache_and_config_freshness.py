"""`watch_config` and `Cache` stay current, or say that they are not, and are quiet when nothing changes."""

from __future__ import annotations

import json
from contextlib import nullcontext

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

import coord
from coord import ACL, OPEN_ACL, Id, NoAuth, Perms
from coord.testing import embedded_server
from coord.wire.records import Op
from recipes import Cache, watch_config
from tests.support.proxy import open_proxy
from tests.support.waiting import until

UNREADABLE = [ACL(Perms.ALL & ~Perms.READ, Id("world", "anyone"))]


@pytest.fixture
async def server(autojump_clock):
    async with embedded_server(tick_time=5) as server:
        yield server


@pytest.fixture
async def zk(server):
    async with coord.connect(server.connect_string, timeout=30) as zk:
        yield zk


async def collect(values, seen):
    async for value in values:
        seen.append(value)


async def write(zk, config, data):
    stat = await zk.set(config.path, data)
    await until(lambda: config.stat == stat)
    await wait_all_tasks_blocked()


async def test_json_follows_every_change_of_the_bytes(zk):
    versions = ['{"a": 1, "b": 2}', '{"b": 2, "a": 1}', '{"b": 2, "a": true}']
    await zk.create("/c", versions[0].encode())
    values = []
    transitions = []
    async with watch_config(zk, "/c") as config, trio.open_nursery() as nursery:
        nursery.start_soon(collect, config.eventual_values(), values)
        nursery.start_soon(collect, config.transitions(), transitions)
        for text in sorted(2 * versions, key=versions.index):
            await write(zk, config, text.encode())
            assert json.dumps(config.value) == text
        nursery.cancel_scope.cancel()
    assert [json.dumps(value) for value in values] == versions
    assert len(transitions) == 2


async def test_an_equal_result_of_a_parser_replaces_the_value_and_notifies_nobody(zk):
    await zk.create("/c", b"1")
    values = []
    async with (
        watch_config(zk, "/c", lambda data: json.loads(data.decode())) as config,
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(collect, config.eventual_values(), values)
        await wait_all_tasks_blocked()
        await write(zk, config, b"true")
        assert config.value is True
        await write(zk, config, b"2")
        nursery.cancel_scope.cancel()
    assert repr(values) == "[1, 2]"


@pytest.mark.sampled
@pytest.mark.parametrize("denied_seconds", [0, 60])
@pytest.mark.parametrize("neighbor", ["none", "cache", "persistent", "recursive"])
async def test_a_configuration_survives_a_withheld_event(zk, neighbor, denied_seconds, caplog):
    neighbors = {
        "none": nullcontext(),
        "cache": Cache(zk, "/c"),
        "persistent": zk.add_watch("/c", recursive=False),
        "recursive": zk.add_watch("/c"),
    }
    await zk.create("/c", b"1")
    async with watch_config(zk, "/c") as config, neighbors[neighbor]:
        await zk.set_acl("/c", UNREADABLE)
        await zk.set("/c", b"2")
        await trio.sleep(denied_seconds)
        assert config.value == 1
        assert isinstance(config.error, NoAuth) == bool(denied_seconds)
        await zk.set_acl("/c", OPEN_ACL)
        await trio.sleep(6)
        assert (config.value, config.error) == (2, None)
        await zk.set("/c", b"3")
        await trio.sleep(1)  # the watch is set again, so this needs no check
        assert config.value == 3
    assert caplog.text.count("/c cannot be read") == bool(denied_seconds)


async def test_a_withheld_event_uses_up_a_one_shot_watch_but_not_a_persistent_one(zk):
    await zk.create("/plain")
    await zk.create("/persistent")
    async with zk.add_watch("/persistent") as events:
        with zk.watch() as watch:
            await zk.get("/plain", watch=watch)
            for path in "/plain", "/persistent":
                await zk.set_acl(path, UNREADABLE)
                await zk.set(path, b"withheld")
                await zk.set_acl(path, OPEN_ACL)
                stat = await zk.set(path, b"later")
            assert (await events.receive()).zxid == stat.mzxid
            assert not watch.ready


@pytest.mark.parametrize("recipe", [watch_config, Cache])
async def test_a_refusal_in_a_new_session_ends_an_async_block(server, zk, recipe):
    async def use():
        async with recipe(zk, "/c"):
            await zk.set_acl("/c", UNREADABLE)
            await trio.sleep(20)
            await server.expire_session(zk.session.id)
            await trio.sleep(60)

    await zk.create("/c", b"1")
    with pytest.raises(NoAuth):
        await use()


async def test_a_cache_recovers_a_descendant_that_was_unreadable_in_a_new_session(server, zk, caplog):
    await zk.create("/s/a/b", make_parents=True)
    async with Cache(zk, "/s") as cache:
        await zk.set("/s", b"an event")
        await zk.set_acl("/s/a", UNREADABLE)
        await server.expire_session(zk.session.id)
        await trio.sleep(30)
        assert list(cache) == ["/s"]
        await zk.set_acl("/s/a", OPEN_ACL)
        await trio.sleep(61)
        assert list(cache) == ["/s", "/s/a", "/s/a/b"]
    assert caplog.text.count("skipping a znode") == 1


@pytest.mark.parametrize("view", ["items", "values"])
async def test_a_loop_over_a_cache_survives_a_deletion(zk, view):
    for name in "abc":
        await zk.create(f"/s/{name}", make_parents=True)
    async with Cache(zk, "/s") as cache:
        entries = getattr(cache, view)()
        before = list(entries)
        loop = iter(entries)
        first = next(loop)
        await zk.delete("/s/b")
        await cache.until(lambda cache: "/s/b" not in cache)
        assert [first, *loop] == before
        assert list(entries) == [before[0], before[1], before[3]]
        assert before[1] in entries
        assert before[2] not in entries


async def test_a_cache_of_an_unchanged_tree_sends_only_pings(server, zk):
    await zk.create("/s/a", make_parents=True)
    await zk.create("/s/unreadable", acl=UNREADABLE)
    async with (
        open_proxy(server.connect_string) as proxy,
        coord.connect(proxy.hosts, timeout=30) as reader,
        Cache(reader, "/s"),
    ):
        proxy.requests.clear()
        await trio.sleep(120)
        assert set(proxy.requests) <= {Op.PING}
