"""A transient semaphore applies its caller's limit, and keeps nothing but what a program has stored."""

from __future__ import annotations

import re
from contextlib import asynccontextmanager

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

import coord
from coord import ACL, CREATOR_ACL, Id, Perms
from coord.limits import CONTAINER_CHECK_INTERVAL_MS
from coord.recipes.base.implicit_parent import implicit_parent
from coord.state.writes import MISSING_PARENTS_MAX
from coord.testing import embedded_server
from coord.wire.records import Op
from recipes import CURATOR, Semaphore, SemaphoreMismatch, with_semaphore
from tests.support.full_servers import FULL, fillable_server
from tests.unit.recipes.faults import cancel_everywhere
from tests.unit.recipes.semaphore.callers import Callers

pytestmark = pytest.mark.usefixtures("autojump_clock")

PATH = "/tenants/ann/slots"
SCAN_MS = 1000


@asynccontextmanager
async def open_callers(**options):
    async with (
        embedded_server(container_check_interval_ms=SCAN_MS, tick_time=5) as server,
        coord.connect(server.connect_string, timeout=30, **options) as zk,
        trio.open_nursery() as nursery,
    ):
        yield Callers(server, zk, nursery)
        nursery.cancel_scope.cancel()


def transient(zk, limit, **options):
    return Semaphore(zk, PATH, limit, transient=True, **options)


async def after_scans():
    await trio.sleep(4 * SCAN_MS / 1000)


async def can_take(semaphore, permits=1):
    try:
        async with semaphore.acquire(permits, wait=False):
            return True
    except trio.WouldBlock:
        return False


# -- what stays ---------------------------------------------------------------------------------------


async def test_the_idle_znodes_vanish_after_each_use():
    async with open_callers() as callers:
        semaphore = transient(callers.zk, 2)
        for _ in range(2):
            async with semaphore:
                await after_scans()
                assert len(await semaphore.holders()) == 1
            await after_scans()
            assert await callers.zk.children("/tenants") == []


async def test_a_cancelled_call_leaves_nothing():
    async with open_callers() as callers:
        await callers.zk.create("/tenants")

        async def attempt():
            async with transient(callers.zk, 2):
                pass

        async def nothing_stays():
            await after_scans()
            assert await callers.zk.children("/tenants") == []

        assert await cancel_everywhere(attempt, nothing_stays) > 10


async def test_methods_that_only_read_create_nothing():
    async with open_callers() as callers:
        semaphore = transient(callers.zk, 2)
        assert await semaphore.holders() == ()
        assert await semaphore.contenders() == []
        async with semaphore.watch_holders() as states:
            assert await states.receive() == ()
        assert await callers.zk.exists("/tenants") is None


@pytest.mark.parametrize("is_in_use", [False, True])
@pytest.mark.parametrize("limit", [0, 1, 2])
async def test_a_stored_limit_stays(limit, is_in_use):
    async with open_callers() as callers:
        semaphore = transient(callers.zk, 2)
        if is_in_use:
            assert await can_take(semaphore)
        await semaphore.set_limit(limit)
        await after_scans()
        calls = [await callers.call(transient(callers.zk, None)) for _ in range(3)]
        assert sum(call.is_granted for call in calls) == limit


@pytest.mark.parametrize("path", [PATH, "/tenants/ann"])
async def test_a_programs_data_stays(path):
    async with open_callers() as callers:
        async with transient(callers.zk, 2):
            await callers.zk.set(path, b"plan")
        await after_scans()
        data, _ = await callers.zk.get(path)
        assert data == b"plan"


async def test_a_path_that_cannot_be_an_implicit_parent_keeps_its_stored_limit():
    async with open_callers() as callers:
        semaphore = Semaphore(callers.zk, "/a" * (MISSING_PARENTS_MAX + 1), 2, transient=True)
        assert await can_take(semaphore)
        await semaphore.set_limit(0)
        await after_scans()
        assert not await can_take(semaphore)


async def test_each_new_path_gets_the_acl_and_its_ancestors_get_the_default():
    acl = [ACL(Perms.ALL & ~Perms.ADMIN, Id("world", "anyone"))]
    async with open_callers(auth=[("digest", "ann:secret")], default_acl=CREATOR_ACL) as callers:
        zk = callers.zk
        semaphore = transient(zk, 2, acl=acl)
        for _ in range(2):
            async with semaphore as permit:
                for path in (PATH, f"{PATH}-__lock__", permit.path):
                    assert (await zk.get_acl(path))[0] == acl
                (entry,), _ = await zk.get_acl("/tenants/ann")
                assert entry.id.id.startswith("ann:")
            await after_scans()
            assert await zk.children("/tenants") == []


async def test_a_full_server_creates_the_path_again():
    async with fillable_server() as server, coord.connect(server.hosts) as zk:
        semaphore = transient(zk, 2)
        assert await can_take(semaphore)
        await trio.sleep(4 * CONTAINER_CHECK_INTERVAL_MS / 1000)
        assert await zk.children("/tenants") == []
        server.use(FULL)
        assert await can_take(semaphore)
        assert await can_take(Semaphore(zk, "/tenants/bob/slots", 2, transient=True))


# -- which limit applies ------------------------------------------------------------------------------


async def test_each_caller_has_its_own_limit():
    async with open_callers() as callers:
        lower = transient(callers.zk, 2)
        higher = transient(callers.zk, 3)
        await callers.call(lower, 2)
        assert not await can_take(lower)
        assert await can_take(higher)
        assert not await can_take(higher, 2)


async def test_a_decorated_function_has_its_own_limit():
    async with open_callers() as callers:

        @with_semaphore(callers.zk, PATH, 2, transient=True)
        async def count_holders():
            return len(await transient(callers.zk, 1).holders())

        async with transient(callers.zk, 1):
            assert await count_holders() == 2


async def test_the_constructors_limit_applies_again_after_a_stored_one_is_deleted():
    async with open_callers() as callers:
        semaphore = transient(callers.zk, 1)
        await semaphore.set_limit(3)
        assert await can_take(semaphore, 3)
        await callers.zk.delete(PATH)
        async with semaphore:
            assert not await can_take(semaphore)


async def test_a_semaphore_without_a_limit_needs_a_stored_one():
    async with open_callers() as callers:
        semaphore = transient(callers.zk, None)
        with pytest.raises(SemaphoreMismatch, match="no limit is stored"):
            await can_take(semaphore)
        assert await callers.zk.exists("/tenants") is None
        await semaphore.set_limit(2)
        assert await can_take(semaphore, 2)
        await callers.zk.delete(PATH)
        with pytest.raises(SemaphoreMismatch, match="no limit is stored"):
            await can_take(semaphore)


async def test_the_limit_of_an_ordinary_semaphore_is_a_mismatch_only_on_the_first_call():
    async with open_callers() as callers:
        used = transient(callers.zk, 3)
        await callers.call(used)
        await callers.call(Semaphore(callers.zk, PATH, 2))
        assert not await can_take(used)
        with pytest.raises(SemaphoreMismatch, match="the stored limit is 2, but 3 was given"):
            await can_take(transient(callers.zk, 3))


async def test_a_permits_name_has_its_callers_limit():
    async with open_callers() as callers, transient(callers.zk, 26) as permit:
        assert re.fullmatch(f"{PATH}/c00d0000001a8[0-9a-f]{{19}}", permit.path)


async def test_other_layouts_are_refused():
    async with open_callers() as callers:
        with pytest.raises(ValueError, match=r"needs kazoo's layout, got .*: omit `layout` or `transient`"):
            transient(callers.zk, 2, layout=CURATOR)


# -- races with the creation and the deletion of the path -----------------------------------------------


@pytest.mark.parametrize("is_transient", [True, False])
async def test_the_temporary_child_of_another_client_is_not_a_permit(is_transient):
    async with open_callers() as callers, implicit_parent(await callers.connect(), PATH):
        semaphore = Semaphore(callers.zk, PATH, 1, transient=is_transient)
        assert await semaphore.holders() == ()
        assert await can_take(semaphore)


async def stalled_until_the_path_is_deleted(callers):
    """Return a call with the limit 1 whose transaction is held back, and its proxy."""
    call, proxy = await callers.stalled_call(lambda zk: transient(zk, 1))
    await after_scans()
    assert await callers.zk.exists(PATH) is None
    return call, proxy


async def test_a_slow_caller_keeps_its_place_across_a_deletion():
    async with open_callers() as callers:
        slow, proxy = await stalled_until_the_path_is_deleted(callers)
        later = await callers.call(transient(callers.zk, 1))
        proxy.let_pass()
        await after_scans()
        assert slow.is_granted
        assert not later.is_granted


@pytest.mark.parametrize("is_transient", [True, False])
async def test_a_slow_caller_obeys_a_pause_on_a_recreated_path(is_transient):
    async with open_callers() as callers:
        slow, proxy = await stalled_until_the_path_is_deleted(callers)
        semaphore = Semaphore(callers.zk, PATH, transient=is_transient)
        await semaphore.set_limit(0)
        proxy.let_pass()
        await after_scans()
        assert not slow.is_granted
        await semaphore.set_limit(1)
        await wait_all_tasks_blocked()
        assert slow.is_granted


async def test_a_slow_caller_recreates_the_path_although_a_reply_is_lost():
    async with open_callers() as callers:
        slow, proxy = await stalled_until_the_path_is_deleted(callers)
        proxy.swallow_reply(Op.CREATE)
        proxy.let_pass()
        await after_scans()
        assert proxy.lost.is_set()
        assert slow.is_granted
        await slow.release()
        await after_scans()
        assert await callers.zk.children("/tenants") == []
