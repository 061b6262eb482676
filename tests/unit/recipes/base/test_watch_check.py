"""A provider catches up after an ACL has withheld an event, and the checks of a client are cheap."""

from __future__ import annotations

from collections import Counter
from contextlib import AsyncExitStack

import pytest
import trio

import coord
from coord import ACL, OPEN_ACL, Id, Perms
from coord.recipes.base.watch_check import CHECK_SECONDS, CHILDREN_PER_CHECK
from coord.recipes.party.discovery import encode_instance
from coord.testing import embedded_ensemble, embedded_server
from coord.wire.records import Op
from recipes import ServiceInstance, ServiceProvider, watch_config
from tests.support.ensemble.lag import lagging
from tests.support.proxy import open_proxy

UNREADABLE = [ACL(Perms.ALL & ~Perms.READ, Id("world", "anyone"))]
ONE_CHECK = CHECK_SECONDS + 1


@pytest.fixture
async def server(autojump_clock):
    async with embedded_server() as server:
        yield server


@pytest.fixture
async def zk(server):
    async with coord.connect(server.connect_string, timeout=30) as zk:
        await zk.create("/s/web", make_parents=True)
        yield zk


@pytest.fixture
async def proxy(server):
    async with open_proxy(server.connect_string) as proxy:
        yield proxy


@pytest.fixture
async def reader(proxy):
    async with coord.connect(proxy.hosts, timeout=30) as reader:
        yield reader


def instance(key, port=1):
    return encode_instance(ServiceInstance("web", id=key, port=port))


def ports(provider):
    return {picked.id: picked.port for _ in range(100) if (picked := provider.pick())}


def take_requests(proxy):
    counts = Counter(op for op in proxy.requests if op != Op.PING)
    proxy.requests.clear()
    return counts


@pytest.mark.slow
@pytest.mark.parametrize("denied_seconds", [0, 60])
async def test_a_provider_finds_a_withheld_change_of_the_list(zk, denied_seconds, caplog):
    await zk.create("/s/web/a", instance("a"))
    async with ServiceProvider(zk, "/s", "web") as provider:
        await zk.set_acl("/s/web", UNREADABLE)
        await zk.create("/s/web/b", instance("b"))
        await trio.sleep(denied_seconds)
        assert ports(provider) == {"a": 1}
        await zk.set_acl("/s/web", OPEN_ACL)
        await trio.sleep(ONE_CHECK)
        assert ports(provider) == {"a": 1, "b": 1}
        await zk.create("/s/web/c", instance("c"))
        await trio.sleep(0.1)  # the watch is set again, so this needs no check
        assert "c" in ports(provider)
    assert caplog.text.count("/s/web cannot be read") == bool(denied_seconds)


@pytest.mark.slow
@pytest.mark.parametrize("denied_seconds", [0, 60])
async def test_a_provider_finds_a_withheld_change_of_an_instance(zk, denied_seconds, caplog):
    await zk.create("/s/web/a", instance("a"))
    async with ServiceProvider(zk, "/s", "web") as provider:
        await zk.set_acl("/s/web/a", UNREADABLE)
        await zk.set("/s/web/a", instance("a", 2))
        await trio.sleep(denied_seconds)
        assert ports(provider) == {"a": 1}
        await zk.set_acl("/s/web/a", OPEN_ACL)
        await trio.sleep(ONE_CHECK)
        assert ports(provider) == {"a": 2}
        await zk.set("/s/web/a", instance("a", 3))
        await trio.sleep(0.1)
        assert ports(provider) == {"a": 3}
    assert caplog.text.count("/s/web/a cannot be read") == bool(denied_seconds)


@pytest.mark.slow
async def test_a_provider_finds_an_instance_that_was_unreadable_at_first(zk, caplog):
    await zk.create("/s/web/a", instance("a"), acl=UNREADABLE)
    async with ServiceProvider(zk, "/s", "web") as provider:
        await trio.sleep(60)
        assert provider.pick() is None
        await zk.set_acl("/s/web/a", OPEN_ACL)
        await trio.sleep(ONE_CHECK)
        assert ports(provider) == {"a": 1}
    assert caplog.text.count("skipping the party member") == 1


@pytest.mark.slow
async def test_a_provider_finds_a_service_that_was_created_unreadable(zk):
    await zk.delete("/s/web")
    async with ServiceProvider(zk, "/s", "web") as provider:
        await zk.create("/s/web", acl=UNREADABLE)
        await zk.create("/s/web/a", instance("a"))
        await trio.sleep(60)
        await zk.set_acl("/s/web", OPEN_ACL)
        await trio.sleep(ONE_CHECK)
        assert ports(provider) == {"a": 1}


@pytest.mark.slow
async def test_a_large_busy_service_is_checked_in_turns(zk):
    keys = [f"{number:03}" for number in range(3 * CHILDREN_PER_CHECK)]
    for key in keys:
        await zk.create(f"/s/web/{key}", instance(key))
    last = f"/s/web/{keys[-1]}"
    async with ServiceProvider(zk, "/s", "web") as provider:
        await zk.set_acl(last, UNREADABLE)
        await zk.set(last, instance(keys[-1], 2))
        await zk.set_acl(last, OPEN_ACL)
        for port in range(int(3 * ONE_CHECK)):
            await zk.set("/s/web/000", instance("000", port))
            await trio.sleep(1)
        assert ports(provider)[keys[-1]] == 2


@pytest.mark.slow
async def test_an_idle_provider_rereads_nothing(zk, proxy, reader):
    keys = [str(number) for number in range(2 * CHILDREN_PER_CHECK)]
    for key in keys:
        await zk.create(f"/s/web/{key}", instance(key))
    async with ServiceProvider(reader, "/s", "web") as provider:
        take_requests(proxy)
        await trio.sleep(10 * CHECK_SECONDS + 1)
        assert take_requests(proxy) == {Op.EXISTS: 10 * (1 + CHILDREN_PER_CHECK)}
        assert ports(provider).keys() == set(keys)


@pytest.mark.slow
async def test_a_provider_on_a_lagging_member_keeps_its_instances_and_catches_up(autojump_clock):
    async with embedded_ensemble() as ensemble:
        leader = await ensemble.wait_leader()
        follower = next(member for member in ensemble.members if member is not leader)
        async with (
            coord.connect(leader.connect_string, timeout=30) as zk,
            open_proxy(follower.connect_string) as proxy,
            coord.connect(proxy.hosts, timeout=30) as reader,
        ):
            await zk.create("/s/web/a", instance("a"), make_parents=True)
            await reader.sync()
            async with ServiceProvider(reader, "/s", "web") as provider:
                take_requests(proxy)
                async with lagging(follower):
                    await zk.set_acl("/s/web/a", UNREADABLE)
                    await zk.set("/s/web/a", instance("a", 2))
                    await zk.set_acl("/s/web/a", OPEN_ACL)
                    await trio.sleep(ONE_CHECK)
                    assert ports(provider) == {"a": 1}
                    assert take_requests(proxy) == {Op.EXISTS: 2}
                await trio.sleep(ONE_CHECK)
                assert ports(provider) == {"a": 2}


@pytest.mark.slow
async def test_the_blocks_of_a_client_share_one_timer(proxy, reader):
    async with AsyncExitStack() as stack:
        for number in range(4):
            await stack.enter_async_context(watch_config(reader, f"/c{number}", default=0))
            await trio.sleep(1)
        take_requests(proxy)
        await trio.sleep(CHECK_SECONDS - 3.5)
        assert take_requests(proxy) == {Op.EXISTS: 4}


@pytest.mark.slow
async def test_a_refused_configuration_is_read_only_once_after_the_repair(zk, proxy, reader):
    await zk.create("/c", b"1")
    async with watch_config(reader, "/c") as config:
        await zk.set_acl("/c", UNREADABLE)
        await zk.set("/c", b"2")
        await trio.sleep(ONE_CHECK)
        take_requests(proxy)
        await trio.sleep(60)
        await zk.set_acl("/c", OPEN_ACL)
        await trio.sleep(ONE_CHECK)
        assert config.value == 2
        assert take_requests(proxy)[Op.GET_DATA] == 1


async def test_the_checks_continue_after_the_oldest_block_and_the_session_have_ended(server, zk):
    async def watch_briefly(task_status):
        async with watch_config(zk, "/other", default=0):
            task_status.started()
            await trio.sleep(ONE_CHECK)

    await zk.create("/c", b"1")
    async with trio.open_nursery() as nursery:
        await nursery.start(watch_briefly)
        async with watch_config(zk, "/c") as config:
            await server.expire_session(zk.session.id)
            await trio.sleep(2 * ONE_CHECK)
            await zk.set_acl("/c", UNREADABLE)
            await zk.set("/c", b"2")
            await zk.set_acl("/c", OPEN_ACL)
            await trio.sleep(ONE_CHECK)
            assert config.value == 2
