"""`wait_for_release=False`: the block ends once the socket has accepted the delete."""

from __future__ import annotations

from contextlib import AsyncExitStack
from functools import partial

import pytest
import trio

import coord
from coord import ACL, Id, Perms
from coord.limits import PENDING_REQUESTS_MAX
from coord.recipes.base.release import PENDING_RELEASES_MAX, RELEASE_SECONDS
from coord.testing import embedded_ensemble
from coord.wire.records import Op
from recipes import Lock, LockLost, Once, ReadWriteLock, with_lock
from tests.support.ensemble.lag import lagging
from tests.support.proxy import open_proxy
from tests.unit.client.scripted import client_of, open_scripted

pytestmark = pytest.mark.usefixtures("autojump_clock")

PATH = "/order"
LOCKS = {
    "lock": lambda zk: Lock(zk, PATH, wait_for_release=False),
    "read": lambda zk: ReadWriteLock(zk, PATH, wait_for_release=False).read,
    "write": lambda zk: ReadWriteLock(zk, PATH, wait_for_release=False).write,
}
lock = LOCKS["lock"]


@pytest.mark.parametrize("make", LOCKS.values(), ids=LOCKS)
async def test_the_block_ends_at_once_and_its_client_can_take_the_lock_again(hosts, zk, make):
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts) as client:
        async with make(client) as grant:
            proxy.hold(Op.DELETE)
            began = trio.current_time()
        assert trio.current_time() == began
        with pytest.raises(LockLost, match="its block has ended"):
            grant.ensure()
        assert await zk.exists(grant.path)
        proxy.let_pass()
        for _ in range(5):
            async with lock(client).acquire(wait=False):
                pass
        await client.janitor.idle()
        assert proxy.requests.count(Op.DELETE) == 6


@pytest.mark.parametrize(("options", "pending"), [({}, 0), ({"wait_for_release": False}, 1)])
async def test_the_decorator_waits_only_by_default(zk, options, pending):
    @with_lock(zk, PATH, **options)
    async def pay():
        pass

    await pay()
    assert zk.janitor.pending == pending


async def test_a_lost_delete_is_repeated(hosts, zk):
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts) as client:
        async with lock(client) as grant:
            proxy.lose_request(Op.DELETE)
        await client.janitor.idle()
        assert proxy.lost.is_set()
        assert (await zk.exists(grant.path), client.session.generation) == (None, 1)


async def test_a_refused_delete_is_logged(zk, caplog):
    await zk.create(PATH, acl=[ACL(Perms.READ | Perms.CREATE, Id("world", "anyone"))])
    async with lock(zk) as grant:
        pass
    await zk.janitor.idle()
    assert caplog.text.count(f"could not delete the znode {grant.path}") == 1


@pytest.mark.parametrize("detaches", [False, True])
async def test_no_lock_outlasts_its_client(hosts, zk, detaches):
    async with coord.connect(hosts) as client:
        async with AsyncExitStack() as stack:
            for _ in range(10):
                await stack.enter_async_context(LOCKS["read"](client))
        if detaches:
            await client.detach()
    assert await lock(zk).contenders() == []


@pytest.mark.slow
@pytest.mark.parametrize("excess", [0, 1])
async def test_a_release_beyond_the_limit_waits(hosts, zk, excess):
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts) as client:
        async with AsyncExitStack() as stack:
            for _ in range(PENDING_RELEASES_MAX + excess):
                await stack.enter_async_context(LOCKS["read"](client))
            proxy.hold(Op.DELETE)
            began = trio.current_time()
        assert trio.current_time() - began == pytest.approx(excess * RELEASE_SECONDS)
        proxy.let_pass()
        await client.janitor.idle()
        assert await lock(zk).contenders() == []


@pytest.mark.slow
async def test_a_client_of_a_lagging_member_can_take_the_lock_again():
    async def take_again():
        async with lock(zk).acquire(wait=False) as second:
            assert second.token > first.token

    async with embedded_ensemble() as ensemble:
        leader = await ensemble.wait_leader()
        follower = next(member for member in ensemble.members if member is not leader)
        async with coord.connect(follower.connect_string) as zk, trio.open_nursery() as nursery:
            may_release = trio.Event()

            async def hold(task_status):
                async with lock(zk) as grant:
                    task_status.started(grant)
                    await may_release.wait()
                await take_again()

            first = await nursery.start(hold)
            async with lagging(follower):
                may_release.set()
                await trio.sleep(0.1)
                assert zk.janitor.pending == 1


async def test_constant_releases_do_not_delay_an_attempt_of_once(hosts, zk):
    async def keep_the_janitor_busy():
        while True:
            zk.janitor.defer(PATH, partial(trio.sleep, 0.02))
            await trio.sleep(0.01)

    async with (
        coord.connect(hosts) as other,
        Once(other, "/job").turn("today"),
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(keep_the_janitor_busy)
        with trio.fail_after(1), pytest.raises(trio.WouldBlock, match="busy with the requested turn"):
            async with Once(zk, "/job").turn("today", wait=False):
                pytest.fail("the turn is still running")
        nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_a_delete_behind_a_full_window_is_awaited_until_the_connection_ends():
    async with open_scripted() as server, client_of(server) as zk:
        server.unanswered.add(Op.DELETE)
        for _ in range(PENDING_REQUESTS_MAX + 1):
            sent = zk.janitor.send_delete(PATH)
        await trio.sleep(0.1)
        assert not sent.is_set()
        server.unanswered.clear()
        await server.drop()
        with trio.fail_after(0.1):
            await sent.wait()
