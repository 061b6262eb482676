"""However an attempt on a new path ends, the server's next scan leaves no container of it."""

from __future__ import annotations

from contextlib import asynccontextmanager, suppress
from itertools import count

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

import coord
from coord import ACL, Id, NoAuth, Perms, QuotaExceeded
from coord.config import Config
from coord.errors import ErrorCode
from coord.state import writes
from coord.state.feature_levels import UNUSED_CONTAINERS
from coord.state.refused import Refused
from coord.testing import embedded_server
from coord.wire.records import Op
from recipes import (
    Lock,
)
from tests.support.leftovers import leftovers
from tests.unit.recipes.base.container_blocks import BLOCKS, NO_CHILDREN, use
from tests.unit.recipes.faults import cancel_everywhere, open_world

pytestmark = pytest.mark.usefixtures("autojump_clock")

SCAN_SECONDS = Config().container_check_interval_ms / 1000 + 1
SUPER_DIGEST = "super:D/InIHSb7yEEbrWz8b9l71RjZJU="  # the password is "test"
NO_ADMIN = [ACL(Perms.ALL & ~Perms.ADMIN, Id("world", "anyone"))]

every_recipe = pytest.mark.parametrize("block", BLOCKS.values(), ids=BLOCKS)


async def assert_nothing_is_left(server):
    await trio.sleep(SCAN_SECONDS)
    assert [left for left in leftovers(server.server.replica) if not left.startswith("watch")] == []


@pytest.mark.slow
@every_recipe
async def test_a_cancellation_at_any_step(block):
    numbers = count()
    async with open_world(1) as world:
        zk = world.members[0].zk
        await zk.create("/keys")
        assert await cancel_everywhere(lambda: use(block, zk, f"/keys/{next(numbers)}"), zk.janitor.idle) > 10
        await assert_nothing_is_left(world.server)


@pytest.mark.slow
@every_recipe
async def test_a_client_that_is_killed_before_any_of_its_requests(block):
    async with open_world(1) as world:
        await world.zk.create("/keys")
        await use(block, world.members[0].zk, "/keys/trial")
        for number in range(len(world.members[0].proxy.requests)):
            member = world.members[0]
            member.proxy.requests.clear()
            held = member.proxy.hold_after(number)
            member.start(use, block, member.zk, f"/keys/{number}")
            await wait_all_tasks_blocked()
            assert held.is_set()
            await world.crash(member)
        await world.heal()
        await assert_nothing_is_left(world.server)


@pytest.mark.sampled
@every_recipe
async def test_a_child_that_the_acl_refuses(block):
    async with (
        open_world(0) as world,
        coord.connect(world.server.connect_string, default_acl=coord.OPEN_ACL) as zk,
    ):
        await zk.create("/keys")
        with pytest.raises(NoAuth):
            await use(block, zk, "/keys/key", acl=NO_CHILDREN)
        await assert_nothing_is_left(world.server)


@asynccontextmanager
async def server_with_quota(znodes):
    """Yield a server and its superuser. `/keys` may have this many descendants."""
    settings = {"enforce_quota": True, "super_digest": SUPER_DIGEST}
    async with (
        embedded_server(tick_time=5, **settings) as server,
        coord.connect(server.connect_string) as zk,
    ):
        await zk.add_auth("digest", b"super:test")
        await zk.create("/keys")
        limits = f"count=-1,bytes=-1=;byteHardLimit=-1;countHardLimit={znodes + 1}"
        await zk.create("/zookeeper/quota/keys/zookeeper_limits", limits, make_parents=True)
        await zk.create("/zookeeper/quota/keys/zookeeper_stats")
        yield server, zk


@pytest.mark.sampled
@every_recipe
async def test_a_quota_that_refuses_any_of_its_znodes(block):
    for znodes in range(1, 10):
        async with server_with_quota(znodes) as (server, zk):
            is_granted = False
            with suppress(QuotaExceeded):
                await use(block, zk, "/keys/key")
                is_granted = True
            await assert_nothing_is_left(server)
        if is_granted:
            break
    assert is_granted
    assert znodes > 1


@every_recipe
async def test_two_clients_that_create_the_path_together(block):
    async with open_world(1) as world, trio.open_nursery() as nursery:
        (member,) = world.members
        await world.zk.create("/keys")
        held = member.proxy.hold(Op.CREATE_CONTAINER)
        nursery.start_soon(use, block, member.zk, "/keys/key")
        await held.wait()
        await use(block, world.zk, "/keys/key")
        member.proxy.let_pass()


@every_recipe
async def test_a_server_without_containers_gets_a_persistent_parent(block, monkeypatch):
    def refuse(*_):
        raise Refused(ErrorCode.UNIMPLEMENTED)

    monkeypatch.setitem(writes._MULTI_OPERATIONS, Op.CREATE_CONTAINER, refuse)  # imitates such a server
    async with open_world(0, max_feature_level=UNUSED_CONTAINERS) as world:
        await use(block, world.zk, "/keys/key")
        assert await world.zk.exists("/keys/key")
        assert not world.server.server.replica.machine.tree.lifetimes
        async with Lock(world.zk, "/locks/own", acl=NO_ADMIN):
            acl, _ = await world.zk.get_acl("/locks/own")
        assert list(acl) == NO_ADMIN


async def test_a_client_closes_its_session_although_its_janitor_cannot_finish():
    """After a burst of cancellations, the contenders would otherwise stay until the session expires."""
    async with open_world(0) as world:
        async with coord.connect(world.server.connect_string) as zk:
            await zk.create("/contender", ephemeral=True)
            zk.janitor.defer("/contender", trio.sleep_forever)
        assert await world.zk.exists("/contender") is None
