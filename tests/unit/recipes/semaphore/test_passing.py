"""A contender passes those ahead of it if enough permits remain for all of them, and the head wakes those
that can. docs/design/semaphore.md has the rules."""

from __future__ import annotations

import sys
from functools import partial
from types import SimpleNamespace
from uuid import uuid4

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from coord import ACL, OPEN_ACL, Perms
from coord.recipes.semaphore.demand import Demand
from coord.recipes.semaphore.waking import FRONT_MAX
from coord.wire.records import Op
from recipes import CURATOR, KAZOO, Kind, LayoutConflict
from tests.support.ensemble.lag import lagging_for
from tests.support.waiting import until
from tests.unit.recipes.contenders import until_waiting
from tests.unit.recipes.kafka.partition_leader import on_a_follower
from tests.unit.recipes.request_costs import each_layout
from tests.unit.recipes.semaphore.callers import PERMITS, QUEUE, Call, open_callers, stored

pytestmark = pytest.mark.usefixtures("autojump_clock")


async def join_queue(zk, layout, guid):
    """Create the znode of a contender that never does anything."""
    path = f"{QUEUE[layout]}/{layout.prefix(guid, Kind.EXCLUSIVE)}"
    return await zk.create(path, ephemeral=True, sequential=True, make_parents=True)


def wanting(permits):
    return Demand(permits).in_guid(uuid4())


def granted(calls):
    return [call.is_granted for call in calls]


# -- passing --------------------------------------------------------------------------------------------


@each_layout
@pytest.mark.parametrize("options", [{}, {"wait": False}], ids=["waiting", "attempt"])
async def test_callers_pass_a_slow_head_and_leave_its_permits_free(layout, options):
    async with open_callers(10, layout) as callers:
        semaphore = stored(callers.zk, layout)
        await callers.call(semaphore, 2)
        zk = await callers.connect()
        callers.proxies[zk].hold(Op.MULTI)
        head = await callers.call(stored(zk, layout), 5, **options)
        calls = [await callers.call(semaphore, 2, **options), await callers.call(semaphore, 1, **options)]
        calls.append(await callers.call(semaphore))
        assert granted([head, *calls]) == [False, True, True, False]
        callers.proxies[zk].let_pass()
        await wait_all_tasks_blocked()
        assert granted([head, *calls]) == [True, True, True, False]


@each_layout
async def test_nobody_passes_a_contender_that_has_not_published_its_demand(layout):
    """It may be an attempt of 0.15.0 for all permits."""
    async with open_callers(10, layout) as callers:
        await join_queue(callers.zk, layout, wanting(1))
        unknown = await join_queue(callers.zk, layout, uuid4())
        await join_queue(callers.zk, layout, wanting(1))
        assert not (await callers.call(stored(callers.zk, layout))).is_granted
        await callers.zk.delete(unknown)
        assert (await callers.call(stored(callers.zk, layout))).is_granted


@pytest.mark.parametrize(("ahead", "passes"), [(11, True), (12, False), (30, False)])
async def test_every_contender_of_a_long_queue_counts(ahead, passes):
    async with open_callers(12) as callers:
        for _ in range(ahead):
            await join_queue(callers.zk, KAZOO, wanting(1))
        assert (await callers.call(stored(callers.zk))).is_granted == passes


@pytest.mark.parametrize(("ahead", "passes"), [(FRONT_MAX - 1, True), (FRONT_MAX, False)])
async def test_only_the_front_of_a_long_queue_is_listed_and_passes(ahead, passes):
    async with open_callers(10 * FRONT_MAX) as callers:
        for _ in range(ahead):
            await join_queue(callers.zk, KAZOO, wanting(1))
        zk = await callers.connect()
        assert (await callers.call(stored(zk))).is_granted == passes
        assert (callers.proxies[zk].reply_bytes > 40 * FRONT_MAX) == passes


async def test_a_caller_passes_a_dead_head_after_many_others():
    async with open_callers(10) as callers:
        await join_queue(callers.zk, KAZOO, wanting(1))
        for _ in range(FRONT_MAX):
            await callers.zk.delete(await join_queue(callers.zk, KAZOO, wanting(1)))
        assert (await callers.call(stored(callers.zk))).is_granted


async def test_the_highest_limit_allows_passing():
    async with open_callers(sys.maxsize) as callers:
        for _ in range(10):
            await join_queue(callers.zk, KAZOO, wanting(1))
        assert (await callers.call(stored(callers.zk))).is_granted


async def test_a_contender_that_passes_refuses_the_holders_of_another_layout():
    async with open_callers(5) as callers:
        await join_queue(callers.zk, KAZOO, wanting(1))
        permit = f"{PERMITS[CURATOR]}/{CURATOR.prefix(uuid4(), Kind.PERMIT)}"
        await callers.zk.create(permit, ephemeral=True, sequential=True, make_parents=True)
        with pytest.raises(LayoutConflict):
            async with stored(callers.zk).acquire(timeout=1):
                pass


async def test_a_nested_call_waits_for_an_attempt_that_needs_its_permit():
    """The attempt soon gives up, so this is no deadlock."""

    async def attempt():
        with pytest.raises(trio.WouldBlock):
            async with stored(zk).acquire(4, wait=False):
                pass

    async def leave_later(path):
        await trio.sleep(1)
        await callers.zk.delete(path)

    async with open_callers(4) as callers, trio.open_nursery() as nursery:
        zk = await callers.connect()
        is_joining = callers.proxies[zk].hold(Op.CREATE2)
        nursery.start_soon(attempt)
        await is_joining.wait()
        semaphore = stored(callers.zk)
        async with semaphore:
            head = await join_queue(callers.zk, KAZOO, uuid4())  # It keeps the attempt in the queue.
            callers.proxies[zk].let_pass()
            await until_waiting(callers.zk, QUEUE[KAZOO], 2)
            nursery.start_soon(leave_later, head)
            async with semaphore:
                pass


async def test_a_persistent_child_of_the_queue_does_not_prevent_passing():
    async with open_callers(3) as callers:
        await callers.zk.create(f"{QUEUE[KAZOO]}/note-", sequential=True, make_parents=True)
        await join_queue(callers.zk, KAZOO, wanting(1))
        assert (await callers.call(stored(callers.zk))).is_granted


@each_layout
@pytest.mark.parametrize("step", range(10))
async def test_a_contender_that_takes_its_permits_between_any_two_requests_is_counted(layout, step):
    async with open_callers(5, layout) as callers:
        await callers.zk.ensure_path(PERMITS[layout])
        await join_queue(callers.zk, layout, wanting(2))
        earlier, earlier_proxy = await callers.stalled_call(partial(stored, layout=layout), 2)
        zk = await callers.connect()
        callers.proxies[zk].hold_after(step)
        call = await callers.call(stored(zk, layout), 2)
        earlier_proxy.let_pass()
        await wait_all_tasks_blocked()
        callers.proxies[zk].let_pass()
        await wait_all_tasks_blocked()
        assert granted([earlier, call]) == [True, False]


@each_layout
@pytest.mark.parametrize("fault", ["swallow_reply", "lose_request"])
async def test_a_contender_that_passes_gets_its_permits_once_if_the_connection_is_lost(layout, fault):
    async with open_callers(10, layout) as callers:
        await join_queue(callers.zk, layout, wanting(1))
        zk = await callers.connect()
        getattr(callers.proxies[zk], fault)(Op.MULTI)
        call = await callers.call(stored(zk, layout), 2)
        await until(lambda: call.is_granted)
        assert callers.proxies[zk].lost.is_set()
        assert len(await callers.zk.children(PERMITS[layout])) == 2
        assert len(await callers.zk.children(QUEUE[layout])) == 1


async def test_a_contender_on_a_lagging_member_counts_the_permits_that_were_just_taken():
    async with on_a_follower() as (zk, follower, own), trio.open_nursery() as nursery:
        await stored(zk).set_limit(4)
        async with stored(own):
            pass
        calls = [Call(), Call(), Call()]
        async with lagging_for(follower, 1):
            await join_queue(zk, KAZOO, wanting(1))
            nursery.start_soon(calls[0].run, stored(zk), 2, {})
            await until(lambda: calls[0].is_granted)
            nursery.start_soon(calls[1].run, stored(own), 1, {})
            nursery.start_soon(calls[2].run, stored(own), 1, {})
        await trio.sleep(5)  # time in which a wrong contender would enter
        assert sum(granted(calls[1:])) == 1
        nursery.cancel_scope.cancel()


# -- a limit that changes -------------------------------------------------------------------------------


@each_layout
@pytest.mark.parametrize("step", range(9))
@pytest.mark.parametrize("is_head", [True, False], ids=["head", "passing"])
async def test_a_lowered_limit_applies_to_the_permits_of_those_that_have_passed(layout, step, is_head):
    async with open_callers(5, layout) as callers:
        zk = await callers.connect()
        slow = stored(zk, layout)
        async with slow:
            pass
        semaphore = stored(callers.zk, layout)
        await semaphore.set_limit(10)  # so that the slow contender reads the limit in either layout
        if not is_head:
            await join_queue(callers.zk, layout, wanting(1))
        callers.proxies[zk].hold_after(step)
        call = await callers.call(slow)
        was_granted = call.is_granted
        assert (await callers.call(semaphore, 4)).is_granted
        await semaphore.set_limit(4)
        callers.proxies[zk].let_pass()
        await trio.sleep(1)
        assert call.is_granted == was_granted


@each_layout
async def test_a_head_that_reads_a_raised_limit_counts_those_that_have_passed_it(layout):
    async with open_callers(2, layout) as callers:
        semaphore = stored(callers.zk, layout)
        await callers.call(semaphore, 2)
        zk = await callers.connect()
        head = await callers.call(stored(zk, layout))
        await callers.proxies[zk].hold(Op.GET_DATA).wait()  # It reads the limit after its brief wait.
        await semaphore.set_limit(10)
        assert (await callers.call(semaphore, 3)).is_granted
        await semaphore.set_limit(4)
        callers.proxies[zk].let_pass()
        await trio.sleep(1)
        assert not head.is_granted


@each_layout
async def test_a_contender_keeps_its_place_if_the_limit_changes_as_it_passes(layout):
    async with open_callers(10, layout) as callers:
        await join_queue(callers.zk, layout, wanting(1))
        call, proxy = await callers.stalled_call(partial(stored, layout=layout))
        semaphore = stored(callers.zk, layout)
        queue = await semaphore.contenders()
        await semaphore.set_limit(1)
        proxy.let_pass()
        await trio.sleep(1)
        assert not call.is_granted
        assert await semaphore.contenders() == queue
        await callers.zk.delete(queue[0].path)
        await until(lambda: call.is_granted)


# -- waking ---------------------------------------------------------------------------------------------


async def backlog(callers, demands, layout=KAZOO, **options):
    """Start a call for each demand, each with its own client and data."""
    calls = []
    for number, permits in enumerate(demands):
        semaphore = stored(await callers.connect(), layout, data=str(number), **options)
        calls.append(await callers.call(semaphore, permits))
    return calls


def stall_transactions(callers):
    """Hold back each client's next transaction, so that no waiter is woken by a deletion. Return the events
    that show which clients have sent it."""
    return [proxy.hold(Op.MULTI) for proxy in callers.proxies.values()]


@each_layout
async def test_the_head_wakes_only_the_waiters_that_fit_and_keeps_their_data(layout):
    async with open_callers(7, layout) as callers:
        semaphore = stored(callers.zk, layout)
        holder = await callers.call(semaphore, 7)
        await backlog(callers, [2, 1, 2, 1, 2, 1, 1], layout)
        queue = await semaphore.contenders()
        callers.reset_counts()
        head, *others = callers.proxies.values()
        head.hold(Op.MULTI)
        stalled = [proxy.hold(Op.MULTI) for proxy in others]
        await holder.release()
        head.let_pass()
        await wait_all_tasks_blocked()
        assert [event.is_set() for event in stalled] == [True, True, True, False, False, False]
        assert [proxy.events for proxy in others] == [2, 2, 1, 0, 0, 0]  # Each also watches its own znode.
        assert [waiter.data for waiter in await semaphore.contenders()] == [w.data for w in queue[1:]]


@pytest.mark.slow
@pytest.mark.parametrize("has_selector", [True, False])
async def test_the_head_wakes_only_the_front_of_a_long_queue_and_only_if_the_server_selects_it(has_selector):
    """A server sends all children, like one without the selector, if they belong to too many series."""
    async with open_callers(10 * FRONT_MAX) as callers:
        holder = await callers.call(stored(callers.zk), 1)
        blocker = await join_queue(callers.zk, KAZOO, uuid4())
        (head,) = await backlog(callers, [1])
        for _ in range(2 * FRONT_MAX):
            await join_queue(callers.zk, KAZOO, wanting(1))
        for number in range(0 if has_selector else 2 * FRONT_MAX):
            await callers.zk.create(f"{QUEUE[KAZOO]}/{uuid4().hex}-x{number}x-9999999999")
        await callers.zk.delete(blocker)
        await wait_all_tasks_blocked()
        assert granted([holder, head]) == [True, True]
        assert callers.requests().count(Op.SET_DATA) == (FRONT_MAX - 2 if has_selector else 0)


@pytest.mark.slow
async def test_a_client_does_not_keep_listing_a_long_queue_that_the_server_sends_whole(monkeypatch):
    """The client sends a selector that this server does not know, as 0.15.0 does not know `FRONT`."""
    monkeypatch.setattr("coord.recipes.semaphore.passing.ChildSelector", SimpleNamespace(FRONT=99))
    async with open_callers(10) as callers:
        zk = await callers.connect()
        holder = await callers.call(stored(zk), 10)
        calls = [await callers.call(stored(zk)) for _ in range(10)]
        for _ in range(3 * FRONT_MAX):
            await join_queue(callers.zk, KAZOO, wanting(1))
        callers.reset_counts()
        await holder.release()
        assert all(granted(calls))
        assert 1 <= callers.proxies[zk].reply_bytes / (50 * 3 * FRONT_MAX) < 3


async def test_a_new_caller_with_a_timeout_wakes_the_waiters_that_no_head_has_woken():
    async with open_callers(4) as callers:
        holder = await callers.call(stored(callers.zk), 4)
        await join_queue(callers.zk, KAZOO, wanting(1))
        calls = await backlog(callers, [1] * 5)
        await holder.release()
        calls.append(await callers.call(stored(callers.zk), timeout=10))
        assert granted(calls) == [True, True, True, False, False, False]


async def test_a_waiter_is_woken_once_although_several_heads_see_that_it_fits():
    async with open_callers(8) as callers:
        holder = await callers.call(stored(callers.zk), 8)
        await backlog(callers, [1] * 3)
        sleepers = [await join_queue(callers.zk, KAZOO, wanting(1)) for _ in range(3)]
        stall_transactions(callers)
        await holder.release()
        for proxy in callers.proxies.values():
            proxy.let_pass()
            await wait_all_tasks_blocked()
        versions = [(await callers.zk.exists(path)).version for path in sleepers]
        assert versions == [1, 1, 0]
        assert callers.requests().count(Op.SET_DATA) == 4


async def test_a_waiter_notices_that_it_was_woken_before_it_set_its_watch():
    async with open_callers(8) as callers:
        holder = await callers.call(stored(callers.zk), 8)
        await backlog(callers, [1])
        await join_queue(callers.zk, KAZOO, wanting(1))
        zk = await callers.connect()
        semaphore = stored(zk)
        with pytest.raises(trio.WouldBlock):  # The object reads the limit.
            async with semaphore.acquire(wait=False):
                pass
        is_about_to_watch = callers.proxies[zk].hold(Op.GET_DATA)
        call = await callers.call(semaphore)
        assert is_about_to_watch.is_set()
        await holder.release()
        callers.proxies[zk].let_pass()
        await wait_all_tasks_blocked()
        assert call.is_granted


@each_layout
async def test_a_waiter_whose_predecessor_leaves_notices_that_a_pause_has_ended(layout):
    async with open_callers(0, layout) as callers:
        await join_queue(callers.zk, layout, wanting(1))
        predecessor = await join_queue(callers.zk, layout, wanting(1))
        (call,) = await backlog(callers, [1], layout)
        await stored(callers.zk, layout).set_limit(5)
        await callers.zk.delete(predecessor)
        await wait_all_tasks_blocked()
        assert call.is_granted


async def test_nobody_behind_a_contender_without_a_published_demand_is_woken():
    async with open_callers(8) as callers:
        holder = await callers.call(stored(callers.zk), 8)
        await backlog(callers, [1])
        for guid in (wanting(1), uuid4(), wanting(1), wanting(1)):
            await join_queue(callers.zk, KAZOO, guid)
        await holder.release()
        assert Op.SET_DATA not in callers.requests()


@each_layout
@pytest.mark.parametrize("old_limit", [0, 1, 2])
async def test_waiters_that_remember_a_low_limit_use_the_raised_one_together(layout, old_limit):
    async with open_callers(old_limit, layout) as callers:
        semaphore = stored(callers.zk, layout)
        if old_limit:
            await callers.call(semaphore, old_limit)
        await backlog(callers, [1] * 6, layout)
        await trio.sleep(1)  # The head now watches the limit.
        head, *_ = callers.proxies.values()
        stalled = stall_transactions(callers)
        await semaphore.set_limit(10)
        await wait_all_tasks_blocked()
        head.let_pass()
        await wait_all_tasks_blocked()
        assert all(event.is_set() for event in stalled)


async def test_waiters_whose_acl_forbids_waking_are_served_with_one_refused_write_for_each_head():
    (anyone,) = OPEN_ACL
    acl = [ACL(Perms.READ | Perms.CREATE | Perms.DELETE, anyone.id)]
    async with open_callers(10) as callers:
        holder = await callers.call(stored(callers.zk), 10)
        calls = await backlog(callers, [1] * 10, acl=acl)
        await holder.release()
        assert all(granted(calls))
        assert max(proxy.requests.count(Op.SET_DATA) for proxy in callers.proxies.values()) == 1
